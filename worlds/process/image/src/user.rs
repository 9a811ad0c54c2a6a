//! Resolves an image's `USER` as an engine does.
//!
//! Source: `config.md` of <https://github.com/opencontainers/image-spec>, and `GetExecUser` in
//! <https://github.com/moby/sys>.

use std::io;

use crate::invalid_data_error;

/// An account of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct User {
    /// The user id.
    pub id: u32,
    /// The name, if `/etc/passwd` lists the user.
    pub name: Option<String>,
    /// The primary group, followed by the supplementary groups.
    pub groups: Vec<u32>,
    /// The home directory.
    pub home: String,
}

/// Resolves `USER` or `USER:GROUP`, by name or number, with the texts of `/etc/passwd` and `/etc/group`.
pub(crate) fn resolve(wanted: &str, passwd: &str, group_file: &str) -> io::Result<User> {
    let (user, group) = wanted.split_once(':').unwrap_or((wanted, ""));
    let user = if user.is_empty() || user == "root" { "0" } else { user };
    let account = find_row(passwd, user).unwrap_or_default();
    let id = parse_number_column(&account, 2).or(user.parse().ok()).ok_or_else(|| {
        invalid_data_error(format!(
            "the image has no user {user:?}; set `user` to one from its /etc/passwd"
        ))
    })?;
    let groups =
        if group.is_empty() {
            let has_member = |row: &Vec<&str>| {
                row.get(3)
                    .is_some_and(|all| all.split(',').any(|it| account.first() == Some(&it)))
            };
            let supplementary = parse_rows(group_file)
                .filter(has_member)
                .filter_map(|row| parse_number_column(&row, 2));
            // A user without an account is in the group 0.
            [parse_number_column(&account, 3).unwrap_or(0)]
                .into_iter()
                .chain(supplementary)
                .collect()
        } else {
            let found = find_row(group_file, group).and_then(|row| parse_number_column(&row, 2));
            let found = found.or(group.parse().ok()).or((group == "root").then_some(0));
            vec![found.ok_or_else(|| {
                invalid_data_error(format!("the image has no group {group:?}; set `user` to USER:GROUP"))
            })?]
        };
    let home = account.get(5).copied().filter(|home| !home.is_empty());
    let home = home.unwrap_or("/").to_owned();
    let name = account.first().map(|name| (*name).to_owned());
    Ok(User { id, name, groups, home })
}

fn parse_rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().map(|line| line.split(':').collect())
}

/// Both files have the name in their first column, and the id in their third.
fn find_row<'a>(text: &'a str, wanted: &str) -> Option<Vec<&'a str>> {
    parse_rows(text).find(|row| row[0] == wanted || row.get(2) == Some(&wanted))
}

fn parse_number_column(row: &[&str], column: usize) -> Option<u32> {
    row.get(column)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_groups_and_home_like_container_engine() {
        let passwd = "root:x:0:0::/root:/bin/sh\ndb:x:1000:999::/var/lib/db:/bin/sh\n\nbroken";
        let groups = "root:x:0:\ncerts:x:101:other,db\nwheel:x:10:other";
        for (wanted, expected) in [
            ("", "0 [0] /root"),
            ("db", "1000 [999, 101] /var/lib/db"),
            ("1000", "1000 [999, 101] /var/lib/db"),
            ("db:wheel", "1000 [10] /var/lib/db"),
            ("1000:0", "1000 [0] /var/lib/db"),
            ("1001", "1001 [0] /"),
        ] {
            let User { id, groups, home, .. } = resolve(wanted, passwd, groups).expect(wanted);
            assert_eq!(format!("{id} {groups:?} {home}"), expected);
        }
        for unknown in ["joe", "broken", "db:staff"] {
            assert!(resolve(unknown, passwd, groups).is_err(), "{unknown}");
        }
    }
}
