//! Removes the secrets from Tribunal's own arguments, which are printed and recorded before anything has parsed them. Their
//! connection strings may be invalid, and of any scheme.

use tribunal_secrets::is_secret_option;

use crate::url::{Url, is_go_dsn, is_secret_parameter, split_keyword_value};

/// The keywords of passwords in libpq's and .NET's connection strings.
const SECRET_KEYWORDS: [&str; 3] = ["password", "sslpassword", "pwd"];

/// Returns true if the text has a connection string that may contain a password or a key.
pub fn has_secret(text: &str) -> bool {
    let mut urls = text.split("://").skip(1);
    urls.any(|rest| has_password(rest) || has_secret_parameter(rest))
        || find_secret_keyword(text).is_some()
        || has_dsn_password(text)
}

fn has_dsn_password(text: &str) -> bool {
    let login = text.rsplit_once('@').map_or("", |(login, _)| login);
    is_go_dsn(text) && login.contains([':', ';'])
}

/// Returns the position after the `=` of the first keyword that is followed by a password.
fn find_secret_keyword(text: &str) -> Option<usize> {
    text.match_indices('=').map(|(at, _)| at + 1).find(|after| {
        let before = text[..after - 1].trim_end();
        let separators = [' ', '\t', '\n', ';', '"', '\'', '`', '=', '.'];
        let keyword = before.rsplit(separators).next().unwrap_or_default();
        SECRET_KEYWORDS
            .iter()
            .any(|secret| keyword.eq_ignore_ascii_case(secret))
    })
}

fn has_password(after_scheme: &str) -> bool {
    // The `@` before the digest of an image ends no login.
    let text = after_scheme.split("@sha256:").next().unwrap_or_default();
    if let Some((login, _)) = text.rsplit_once('@') {
        return login.contains([':', ';']);
    }

    // In a URL that was truncated before its `@`, the password is in the place of the port.
    let address = text
        .split(['/', '?', ',', '[', '{', '$', ' '])
        .next()
        .unwrap_or_default();
    let port = address.split_once(':').map_or("", |(_, port)| port);
    port != "PORT" && port.contains(char::is_alphabetic)
}

/// Returns true if a secret parameter follows any of the separators that drivers use.
pub(crate) fn has_secret_parameter(text: &str) -> bool {
    let parameters = text.split(['?', '&', ';']).skip(1);
    parameters
        .filter_map(|pair| pair.split_once('='))
        .any(|(name, _)| is_secret_parameter(name))
}

/// Returns a word of a command line without the secrets of the connection string that it may end with, as `--url=URL`
/// does. Of an invalid one, only the start remains.
pub fn without_secrets(word: &str) -> String {
    if let Some(system) = redact_system_options(word) {
        return system;
    }
    if !word.contains("://") && !has_secret(word) {
        return word.to_owned();
    }

    let flag = word.split_inclusive('=').next().filter(|flag| is_flag(flag));
    let (flag, text) = word.split_at(flag.map_or(0, str::len));
    if let Ok(url) = text.parse::<Url>()
        && !is_assignment_of_url(text)
        && !url.to_string().ends_with("://")
    {
        return format!("{flag}{url}");
    }

    let Some((before, _)) = text.split_once("://").filter(|(before, _)| !has_secret(before)) else {
        let start = find_secret_keyword(text).filter(|_| !has_dsn_password(text));
        return format!("{flag}{}...", &text[..start.unwrap_or(0)]);
    };
    // The URL may be the end of a longer text, such as an option of a system.
    let lead = before.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || c == '+');
    match text[lead.len()..].parse::<Url>() {
        _ if has_dsn_password(text) && lead.contains(':') => format!("{flag}..."),
        Ok(url) => format!("{flag}{lead}{url}"),
        Err(_) => format!("{flag}{before}://..."),
    }
}

/// Returns `FILE.toml:NAME=VALUE,...` without the secrets in its options, or `None` for any other text.
fn redact_system_options(text: &str) -> Option<String> {
    const END: &str = ".toml:";

    let start = text.to_ascii_lowercase().find(END)?;
    if text[..start].contains("://") || has_secret(&text[..start]) {
        return None;
    }
    let (file, options) = text.split_at(start + END.len());

    let mut redacted = Vec::new();
    let mut follows_secret = false;
    for option in options.split(',') {
        let shown = match option.split_once('=') {
            Some((name, value)) if is_secret_option(name, value) => format!("{name}=..."),
            Some((name, value)) if !name.contains([':', ' ']) => format!("{name}={}", redact_argument(value)),
            // The rest of a password that has a comma.
            None if follows_secret => continue,
            _ => redact_argument(option),
        };
        follows_secret = shown != option;
        redacted.push(shown);
    }
    Some(format!("{file}{}", redacted.join(",")))
}

/// Returns true if redaction has left this value of a system's option unusable.
pub fn is_redacted_option(name: &str, value: &str) -> bool {
    value == "..." && is_secret_option(name, value) || value.ends_with("://...")
}

fn is_flag(text: &str) -> bool {
    let name = text.strip_circumfix('-', '=');
    name.is_some_and(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'))
}

/// Returns true for `name=URL`, which would also parse as a keyword and its value.
fn is_assignment_of_url(text: &str) -> bool {
    let before = text.split_once("://").map(|(before, _)| before);
    before.is_some_and(|before| before.contains('=') && !before.contains([' ', ':']) && !has_secret(before))
}

/// Returns one argument of a command without its secrets. An argument that has none stays exactly as it is.
pub fn redact_argument(argument: &str) -> String {
    match has_secret(argument) {
        true => without_secrets(argument),
        false => redact_system_options(argument).unwrap_or_else(|| argument.to_owned()),
    }
}

/// Returns a message without the secrets of the connection strings that it quotes. A URL ends at white space.
pub fn redact_message(mut message: &str) -> String {
    let mut redacted = String::new();
    while let Some(start) = find_secret_keyword(message) {
        let (before, value) = message.split_at(start);
        let (before, equals_sign) = before.split_at(start - 1);
        redacted.extend([&redact_words(before), equals_sign, "..."]);
        message = split_keyword_value(value).map_or("", |(_, rest)| rest);
    }
    redacted + &redact_words(message)
}

fn redact_words(message: &str) -> String {
    let words = message.split_inclusive(char::is_whitespace).map(|word| {
        let bare = word
            .trim_end()
            .trim_end_matches(['"', '\'', '`', ',', ';', ':', '.', ')']);
        redact_argument(bare) + &word[bare.len()..]
    });
    words.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_removed_from_valid_and_invalid_urls() {
        for url in [
            "postgres://app:QQ@host/db",
            "postgres://app:1/Q'Q#@@host/db",
            "postgres://app:QQ",
            "postgres://app:QQ@{client}/db",
            "postgresql+psycopg2://:QQ@host",
            "jdbc:mysql://host/db?user=app&Passwd=QQ",
            "mysql://host/db?%70assword=QQ",
            "mysql://host/db;password=QQ",
            "mysql://host/db?user=app;password=QQ",
            "mysql://host/db&password=QQ",
            "mysql://host/db?user=app?password=QQ",
            "postgres://app;QQ@host/db",
            "app:QQ@tcp(host:1)/db",
            "a.toml:url=postgres://app:QQ@host/db",
            "a.TOML:password=QQ",
            "s3://QQ:QQ@bucket",
            "s3://bucket?endpoint=http://app:QQ%40host",
        ] {
            let message = redact_message(&format!("cannot read \"{url}\": no such file"));
            assert!(
                !message.contains('Q') && message.ends_with(" no such file"),
                "{message}"
            );
        }
    }

    #[test]
    fn system_options_lose_only_their_secrets() {
        for (options, expected) in [
            ("password=QQ", "password=..."),
            ("a=1,DB_Password2=Q Q=@:,b=2", "a=1,DB_Password2=...,b=2"),
            ("api-key=Q,Q,requirepass=Q", "api-key=...,requirepass=..."),
            ("url=postgres://app:QQ@host/db,b=2", "url=postgres://app@host/db,b=2"),
            ("url=redis://:QQ@host,token=Q", "url=redis://host,token=..."),
            ("password_hash=md5,token=off", "password_hash=md5,token=off"),
        ] {
            let expected = format!("--system=a.toml:{expected}");
            for redact in [redact_argument, without_secrets] {
                assert_eq!(redact(&format!("--system=a.toml:{options}")), expected);
                assert_eq!(redact(&expected), expected);
            }
        }
    }

    #[test]
    fn text_without_secrets_is_unchanged() {
        for text in [
            "postgres://app@host:5432/db?sslmode=require",
            "n1=http://a:2380,n2=http://[fe80::a]:2380",
            "docker://localhost:5000/etcd@sha256:ab",
            "ssh://me@a:22,ssh://me@b:22",
            "use http://HOST:PORT, http://HOST[:PORT] or http://{host}:{port}",
        ] {
            assert_eq!(redact_argument(text), text);
            assert_eq!(redact_message(text), text);
        }
    }
}
