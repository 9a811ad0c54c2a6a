//! The names and the syntax with which a text says that a value is secret.

use std::ops::Range;
use std::path::Path;

use crate::search::Reach;

/// A name calls its value secret if it ends with one of these.
const SECRET_ENDINGS: &str = "password passwd pass passphrase pwd pw secret token cookie credential credentials apikey accesskey secretkey masterauth";

/// These end like the name of a secret, but their values are ordinary settings.
const PUBLIC_ENDINGS: [&str; 5] = ["bypass", "askpass", "nopassword", "clustertoken", "oldpwd"];

/// After these, a value is as often a mode or a file, so it must also look like a secret.
const AMBIGUOUS_ENDINGS: [&str; 3] = ["auth", "key", "encrypt"];

/// The values of a switch, such as `fencing_token=off`.
const SWITCH_VALUES: [&str; 9] = ["", "on", "off", "true", "false", "yes", "no", "0", "1"];

/// Maximum distance between the start of a label and its value, in bytes.
const LABEL_BYTES_MAX: usize = 48;

const QUOTES: [char; 2] = ['"', '\''];

/// Returns true if an option of a system file with this name and value is secret.
pub fn is_secret_option(name: &str, value: &str) -> bool {
    let is_name = name.chars().all(|c| c.is_alphanumeric() || "-_".contains(c));
    is_name && has_ending(name, SECRET_ENDINGS.split(' ')) && !SWITCH_VALUES.contains(&value)
}

fn has_ending<'a>(name: &str, endings: impl IntoIterator<Item = &'a str>) -> bool {
    let letters = name.replace(|c: char| !c.is_alphabetic(), "").to_lowercase();
    endings.into_iter().any(|ending| letters.ends_with(ending))
}

/// Returns true for a flag, a key, a variable, a header or Redis' command that a secret follows.
fn is_label(name: &str) -> bool {
    let is_public = has_ending(name, PUBLIC_ENDINGS) || name == "PWD";
    name == "AUTH" || has_ending(name, SECRET_ENDINGS.split(' ').chain(["authorization"])) && !is_public
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-_.".contains(character)
}

/// Returns true if a text ends with a label and a separator, such as `password=`.
pub(crate) fn follows_label(before: &[u8]) -> bool {
    let before = String::from_utf8_lossy(&before[before.len().saturating_sub(LABEL_BYTES_MAX)..]);
    let before = before.trim_end_matches("Bearer ").trim_end_matches("Basic ");
    let label = before
        .trim_end_matches(":-")
        .trim_end_matches([' ', '\t', '=', ':', '>', '"', '\'']);
    label.len() < before.len() && label.rsplit(|c| !is_name_character(c)).next().is_some_and(is_label)
}

/// Returns the secrets in the value of a variable or a header.
pub(crate) fn secrets_in_setting(name: &str, value: &str) -> Vec<(String, Reach)> {
    let mut secrets = secrets_in_text(value);
    if is_label(name) {
        let lines = without_scheme(value).lines().filter(|line| is_literal(line));
        // A store may print the value of a cookie without its name.
        let cookies = value
            .split(';')
            .filter_map(|cookie| Some(cookie.split_once('=')?.1.trim()));
        let all = lines.chain(cookies.filter(|cookie| is_literal(cookie) && looks_random(cookie)));
        secrets.extend(all.map(|secret| (secret.to_owned(), Reach::of(secret))));
    }
    secrets
}

/// Returns the values that a command or a configuration labels as secret.
pub(crate) fn secrets_in_text(text: &str) -> Vec<(String, Reach)> {
    let mut secrets = Vec::new();
    for password in url_passwords(text).map(|range| &text[range]) {
        let forms = [password.to_owned(), percent_decoded(password)];
        secrets.extend(forms.map(|form| {
            let reach = Reach::of(&form);
            (form, reach)
        }));
    }

    for name in text.split(|c| !is_name_character(c)).filter(|name| !name.is_empty()) {
        let start = name.as_ptr().addr() - text.as_ptr().addr();
        let before = &text[..start];
        let after = &text[start + name.len()..];

        let mut candidates = Vec::new();
        if is_label(name) {
            let values = values_after(before, name, after);
            secrets.extend(values.iter().map(|value| ((*value).to_owned(), Reach::AfterLabel)));
            candidates = values;
        } else if has_ending(name, AMBIGUOUS_ENDINGS) {
            candidates = values_after(before, name, after);
        } else if is_attached_password(name) {
            candidates = values_on_line(&text[start + 2..]);
        }

        // A label in free text may be a coincidence, so an ordinary word after it stays visible elsewhere.
        let random = candidates.into_iter().filter(|value| looks_random(value));
        secrets.extend(random.map(|value| (value.to_owned(), Reach::of(value))));
    }
    secrets
}

/// Returns true for MySQL's `-pPASSWORD`, but not for flags such as `-peerAddr` and `-p2pPort`.
fn is_attached_password(word: &str) -> bool {
    word.strip_prefix("-p").is_some_and(|rest| {
        let has_digit = rest.contains(|c: char| c.is_ascii_digit());
        rest.starts_with(char::is_uppercase) || has_digit && !rest.starts_with("2p") && !rest.contains('-')
    })
}

/// Returns the values that the text `after` a name assigns to it.
fn values_after<'a>(before: &str, name: &str, after: &'a str) -> Vec<&'a str> {
    let is_first_on_line = before.trim_end_matches([' ', '\t']).rsplit('\n').next() == Some("");
    let is_keyword = name.starts_with('-') || is_first_on_line || !name.contains(char::is_lowercase);

    // The default of a shell's variable, and the text of an XML element.
    let enclosed = [("${", ":-", '}'), ("<", ">", '<')]
        .into_iter()
        .find_map(|(opening, separator, closing)| {
            let (value, _) = after
                .strip_prefix(separator)
                .filter(|_| before.ends_with(opening))?
                .split_once(closing)?;
            Some(value).filter(|value| !value.contains(char::is_whitespace))
        });
    if let Some(value) = enclosed {
        return values_on_line(value);
    }

    let after = after.strip_prefix(QUOTES).unwrap_or(after);
    let rest = match after.trim_start_matches([' ', '\t']).strip_prefix(['=', ':']) {
        Some(rest) => rest,
        None if is_keyword && after.starts_with([' ', '\t']) => after,
        None => return Vec::new(),
    };

    // In YAML, the value may be a list or a block on the following lines.
    let mut lines = rest.lines().map(str::trim);
    let items: Vec<&str> = match lines.next().unwrap_or_default() {
        "" => lines.map_while(|line| line.strip_prefix("- ")).collect(),
        "|" | "|-" | ">" | ">-" => lines.take(1).collect(),
        line => match line.strip_prefix('[').and_then(|list| list.split_once(']')) {
            Some((list, _)) => list.split(',').map(str::trim).collect(),
            None => vec![line],
        },
    };
    items.into_iter().flat_map(values_on_line).collect()
}

/// Returns the value with which a text begins. Without quotes, it may end at punctuation or at white space, so both are
/// returned.
fn values_on_line(text: &str) -> Vec<&str> {
    let mut values = match text.strip_prefix(QUOTES) {
        Some(quoted) => Vec::from_iter(
            quoted
                .split([text.as_bytes()[0].into(), '\n'])
                .next()
                .map(without_scheme),
        ),
        None => {
            let word = without_scheme(text)
                .split(char::is_whitespace)
                .next()
                .unwrap_or_default();
            let word = word.trim_end_matches(['"', '\'', ',', ';']);
            vec![word, word.split(ends_value).next().unwrap_or_default()]
        }
    };
    values.retain(|value| is_literal(value));
    values
}

fn ends_value(character: char) -> bool {
    character.is_whitespace() || "\"'`,;&)".contains(character)
}

fn without_scheme(value: &str) -> &str {
    value.trim_start_matches("Bearer ").trim_start_matches("Basic ")
}

/// Returns false for a switch, the next flag, a shell's variable, a placeholder or a path.
fn is_literal(value: &str) -> bool {
    let has_placeholder = value.split_once('{').is_some_and(|(_, rest)| rest.contains('}'));
    // A key in Base64 may begin with a slash too.
    let is_path =
        value.starts_with("./") || value.starts_with('/') && (!looks_random(value) || Path::new(value).exists());
    !SWITCH_VALUES.contains(&value) && !value.starts_with(['-', '$']) && !has_placeholder && !is_path
}

/// Returns true for `hunter2` or `SECRET`, but not for `scram-sha-256`, `etcd-cluster-1` or `node1.pem`.
fn looks_random(value: &str) -> bool {
    let is_file = [".pem", ".key", ".crt", ".json"]
        .iter()
        .any(|suffix| value.ends_with(suffix));
    let is_mixed = |part: &str| {
        let has_digit = part.contains(|c: char| c.is_ascii_digit());
        part.len() > 5 && part.contains(char::is_alphabetic) && (has_digit || part.contains(char::is_uppercase))
    };
    !is_file && value.split(['-', '_', '.', '/', ' ']).any(is_mixed)
}

/// Returns the positions of the passwords in connection strings, which a program may have from anywhere.
pub(crate) fn connection_passwords(text: &str) -> Vec<Range<usize>> {
    const KEYWORD: &[u8] = b"password";

    let mut ranges = Vec::from_iter(url_passwords(text));
    for (equals_sign, _) in text.match_indices('=') {
        let name = &text.as_bytes()[equals_sign.saturating_sub(KEYWORD.len())..equals_sign];
        if !name.eq_ignore_ascii_case(KEYWORD) {
            continue;
        }

        let rest = &text[equals_sign + 1..];
        let (start, value) = match rest.strip_prefix(QUOTES) {
            Some(quoted) => (equals_sign + 2, quoted.split([rest.as_bytes()[0].into(), '\n']).next()),
            None => (equals_sign + 1, rest.split(ends_value).next()),
        };
        ranges.extend(
            value
                .filter(|value| is_literal(value))
                .map(|value| start..start + value.len()),
        );
    }
    ranges
}

fn url_passwords(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices("://").filter_map(|(scheme_end, separator)| {
        let start = scheme_end + separator.len();
        let ends_authority = |c: char| c.is_whitespace() || "/?\"'`,".contains(c);
        let (login, _) = text[start..].split(ends_authority).next()?.rsplit_once('@')?;
        let (user, password) = login.split_once(':')?;
        is_literal(password).then(|| start + user.len() + 1..start + login.len())
    })
}

fn percent_decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        match part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => bytes.extend([byte].into_iter().chain(part.bytes().skip(2))),
            None => bytes.extend(b"%".iter().copied().chain(part.bytes())),
        }
    }
    String::from_utf8_lossy_owned(bytes)
}
