//! Removes the secrets from a copy of a user's file, which no program may ever have printed.
//!
//! Nothing is marked here. A label in a whole file is often a coincidence, and must not change the logs of later runs.

use std::borrow::Cow;

use crate::labels::{secrets_in_setting, secrets_in_text};
use crate::search::{Reach, SecretSet, replace};

const QUOTES: [char; 2] = ['"', '\''];

/// Returns a configuration file or a shell script without the marked secrets, and without those that it labels itself.
pub fn hide_in_configuration(text: &str) -> Cow<'_, str> {
    let labeled = secrets_in_text(text).into_iter().chain(secrets_in_literals(text));
    hide_with(text, labeled)
}

/// Like [`hide_in_configuration`], for a language that quotes its strings. `token = nextToken()` is no secret there.
pub fn hide_in_source(text: &str) -> Cow<'_, str> {
    // A line without punctuation may be a setting in a string of several lines.
    let comments = text.lines().filter_map(|line| {
        let line = line.trim_start();
        let plain =
            Some(line).filter(|line| !line.contains(['=', ':', '(', ',', ';', '{']) && line.split(' ').count() == 2);
        line.strip_prefix('#').or_else(|| line.strip_prefix("//")).or(plain)
    });
    hide_with(
        text,
        comments.flat_map(secrets_in_text).chain(secrets_in_literals(text)),
    )
}

fn hide_with(text: &str, labeled: impl Iterator<Item = (String, Reach)>) -> Cow<'_, str> {
    let mut secrets = crate::marked().map_or_else(SecretSet::default, |marked| (*marked).clone());
    for (secret, reach) in labeled.filter(|(secret, _)| !secret.trim().is_empty() && secret != crate::HIDDEN) {
        secrets.insert(&secret, reach);
    }
    replace(text, secrets.find(text.as_bytes(), Reach::AfterLabel))
}

/// Returns the secrets in quoted strings. Their label is in the string, or is the name or the flag before it.
fn secrets_in_literals(text: &str) -> Vec<(String, Reach)> {
    let mut secrets = Vec::new();
    for line in text.lines() {
        let mut position = 0;
        while let Some(start) = line[position..].find(QUOTES).map(|offset| position + offset) {
            let Some((literal, _)) = line[start + 1..].split_once(&line[start..=start]) else {
                break;
            };
            let before = without_string_prefix(&line[..start]);
            for label in [label_at_end(before), label_before_type(before)] {
                secrets.extend(secrets_in_setting(label, literal));
            }
            position = start + literal.len() + 2;
        }
    }
    secrets
}

/// Removes the `b` of `b"…"`, and the like.
fn without_string_prefix(text: &str) -> &str {
    let before = text.trim_end_matches(['b', 'f', 'r', 'u']);
    if before.ends_with([' ', '=', ':']) {
        before
    } else {
        text
    }
}

/// Returns the name in `name: Type = `.
fn label_before_type(text: &str) -> &str {
    let colon = text
        .trim_end()
        .strip_suffix('=')
        .and_then(|declaration| declaration.rfind(':'));
    colon.map_or("", |colon| label_at_end(&text[..=colon]))
}

/// Returns the name in `name = `, `"name": ` or `"--name", `.
fn label_at_end(text: &str) -> &str {
    let before = text.trim_end_matches([' ', '\t', '=', ':', ',', '"', '\'', ']']);
    let name = before
        .rsplit(|c: char| !c.is_ascii_alphanumeric() && !"-_".contains(c))
        .next()
        .unwrap_or_default();

    // In `getenv("DB_PASSWORD", "default")`, the name is a string too.
    let separator = &text[before.len()..];
    match separator.contains(['=', ':']) || separator.starts_with(QUOTES) && !name.starts_with(char::is_lowercase) {
        true => name,
        false => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_loses_its_secrets_and_keeps_its_code() {
        for (line, expected) in [
            ("PASSWORD = 'Kx81-copy'", "PASSWORD = '...'"),
            (r#"{"api_key": "Kx82-copy"}"#, r#"{"api_key": "..."}"#),
            (r#"run(["--password", "Kx83copy"])"#, r#"run(["--password", "..."])"#),
            ("url = 'redis://app:Kx84copy@host'", "url = 'redis://app:...@host'"),
            ("PASSWORD: str = 'Kx87-copy'", "PASSWORD: str = '...'"),
            ("PASSWORD = b'Kx88-copy'", "PASSWORD = b'...'"),
            ("requirepass Kx89copy", "requirepass ..."),
            ("# password: Kx85copy", "# password: ..."),
        ] {
            assert_eq!(hide_in_source(line), expected);
        }
        for code in [
            "connect(password=options.dbPassword)",
            "token = self.nextToken()",
            "env.TOKEN = '{option.token}'",
            "fields = ['token', 'expiry']",
        ] {
            assert_eq!(hide_in_source(code), code);
        }
    }

    #[test]
    fn configuration_loses_unquoted_secrets_without_marking_them() {
        assert_eq!(
            hide_in_configuration("port 1\nrequirepass Kx86copy\n"),
            "port 1\nrequirepass ...\n"
        );
        assert_eq!(crate::hide("Kx86copy"), "Kx86copy");
        assert_eq!(hide_in_configuration("${DB_PASSWORD:-Kx90copy}"), "${DB_PASSWORD:-...}");
        assert_eq!(
            hide_in_configuration("<password>Kx91copy</password>"),
            "<password>...</password>"
        );
    }
}
