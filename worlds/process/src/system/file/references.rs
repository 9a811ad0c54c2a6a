//! Checks that the roles and the client to which a file refers exist.

use super::error::{Mistake, unknown};
use super::{ClientKind, Details, SystemFile};
use crate::system::template::is_word;

pub(super) fn check(text: &str, file: &SystemFile, details: &Details) -> Result<(), Mistake> {
    let roles = || details.roles.iter().map(|(role, _)| role);
    for (start, prefix) in text.match_indices("{role.") {
        let line = text[..start].rsplit('\n').next().unwrap_or_default();
        let name = text[start + prefix.len()..]
            .split(['|', '}', '{'])
            .next()
            .unwrap_or_default();
        if is_word(name) && !line.trim_start().starts_with('#') && !roles().any(|role| role.name == name) {
            return Err((start..start, unknown("role", name, roles().map(|role| &*role.name))));
        }
    }
    // etcd's API names the leader.
    let leader = file
        .leader
        .clone()
        .filter(|_| !matches!(file.client, ClientKind::Etcd(_)));
    let probes = [&file.ready, &leader, &file.holds]
        .into_iter()
        .chain(roles().map(|role| &role.ready));
    let asks_client = probes
        .flatten()
        .chain(&details.setup)
        .any(|command| command.is_client());
    if asks_client && !matches!(file.client, ClientKind::Command(..)) {
        let start = text.find("@client").unwrap_or(0);
        return Err((
            start..start,
            "@client needs a `command` in [client]; add one, or name a program here".to_owned(),
        ));
    }
    Ok(())
}
