//! MySQL's option files (<https://dev.mysql.com/doc/refman/8.4/en/option-files.html>).

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::ClientError;
use crate::net::read_file;

/// The groups that the `mysql` and `mariadb` programs read.
const GROUPS: [&str; 5] = ["client", "mysql", "client-server", "client-mariadb", "mariadb-client"];

/// Maximum number of files, which ends a cycle of `!include`.
const FILES_MAX: usize = 200;

/// An option in a file.
pub(super) struct FileOption {
    pub name: String,
    /// `None` for a name without `=`.
    pub value: Option<String>,
    /// The file and the line.
    pub place: String,
}

/// The options for clients, in the order of their files. A later one overrides an earlier one.
#[derive(Default)]
pub(super) struct OptionFiles {
    pub options: Vec<FileOption>,
    pub notices: Vec<String>,
    /// The suffix of further groups to read, from `MYSQL_GROUP_SUFFIX`.
    pub suffix: String,
    pub files_read: usize,
}

impl OptionFiles {
    /// Reads a file if it exists and the user may open it. The system's files are often only for the server.
    pub(crate) fn read_if_present(&mut self, path: &Path) -> Result<(), ClientError> {
        match path.is_file() && std::fs::File::open(path).is_ok() {
            true => self.read(path),
            false => Ok(()),
        }
    }

    pub(crate) fn read(&mut self, path: &Path) -> Result<(), ClientError> {
        let name = path.display();
        self.files_read += 1;
        if self.files_read > FILES_MAX {
            return Err(ClientError::Setting(format!(
                "{name} includes itself; remove that !include"
            )));
        }
        if path.metadata().is_ok_and(|file| file.permissions().mode() & 0o002 != 0) {
            self.notices
                .push(format!("ignoring {name}, because everyone can write to it"));
            return Ok(());
        }

        let text = read_file(path)?;
        let mut is_for_clients = false;
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            let place = format!("{name}:{number}");
            if let Some(directory) = line.strip_prefix("!includedir") {
                self.read_directory(directory.trim().as_ref())?;
            } else if let Some(file) = line.strip_prefix("!include") {
                self.read_if_present(file.trim().as_ref())?;
            } else if let Some(header) = line.strip_prefix('[') {
                let unclosed = || ClientError::Setting(format!("{place}: the name of the group needs a closing ]"));
                let group = header.split_once(']').ok_or_else(unclosed)?.0.trim();
                let groups = [Some(group), group.strip_suffix(&self.suffix)].into_iter().flatten();
                is_for_clients = groups.into_iter().any(|group| GROUPS.contains(&&*group.to_lowercase()));
            } else if is_for_clients && !line.is_empty() && !line.starts_with(['#', ';']) {
                self.options.push(parse_option(line, place));
            }
        }
        Ok(())
    }

    fn read_directory(&mut self, directory: &Path) -> Result<(), ClientError> {
        let entries = directory.read_dir().into_iter().flatten().flatten();
        let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        files.retain(|path| path.extension().is_some_and(|extension| extension == "cnf"));
        files.sort();
        files.iter().try_for_each(|path| self.read_if_present(path))
    }
}

fn parse_option(line: &str, place: String) -> FileOption {
    let line = without_comment(line);
    let (name, value) = line
        .split_once('=')
        .map_or((line, None), |(name, value)| (name, Some(value.trim())));
    let name = name.trim().replace('_', "-");
    FileOption {
        name: name.trim_prefix("loose-").to_owned(),
        value: value.map(unescape),
        place,
    }
}

/// Removes a comment, which starts at a `#` outside of quotes.
fn without_comment(line: &str) -> &str {
    let mut quote = None;
    let mut is_escaped = false;
    for (at, c) in line.char_indices() {
        match c {
            '"' | '\'' if !is_escaped && quote.is_none() => quote = Some(c),
            '"' | '\'' if !is_escaped && quote == Some(c) => quote = None,
            '#' if quote.is_none() => return &line[..at],
            _ => {}
        }
        is_escaped = quote.is_some() && c == '\\' && !is_escaped;
    }
    line
}

fn unescape(value: &str) -> String {
    let unquoted = ['"', '\'']
        .into_iter()
        .find_map(|quote| value.strip_circumfix(quote, quote));
    let mut chars = unquoted.unwrap_or(value).chars();
    let mut text = String::new();
    while let Some(c) = chars.next() {
        match (c == '\\').then(|| chars.next()).flatten() {
            None => text.push(c),
            Some('n') => text.push('\n'),
            Some('t') => text.push('\t'),
            Some('r') => text.push('\r'),
            Some('b') => text.push('\u{8}'),
            Some('s') => text.push(' '),
            Some(escaped @ ('"' | '\'' | '\\')) => text.push(escaped),
            Some(other) => text.extend([c, other]),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn quoted_value_survives_escaping() {
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        let alphabet = ['a', 's', 'é', ' ', '#', '=', '"', '\'', '\\'];
        for _ in 0..2_000 {
            let value = String::from_iter((0..rng.random_range(0..6)).map(|_| alphabet[rng.random_range(0..9)]));
            let escaped = value.replace('\\', r"\\").replace('"', "\\\"");
            let option = parse_option(&format!("loose_a_b = \"{escaped}\" # comment"), String::new());
            assert_eq!((&*option.name, option.value), ("a-b", Some(value.clone())));

            // Any line is an option.
            parse_option(&value, String::new());
        }
    }
}
