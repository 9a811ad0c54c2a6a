//! Clients with several open requests, whose invocations and completions are paired by an ID.

use std::collections::{BTreeMap, BTreeSet};

use super::clients::ClientNumbering;
use super::rows::{ProcessKey, Rows};

/// The sessions of one client, numbered from 0. Each has at most one open request.
#[derive(Default)]
struct Sessions {
    by_request: BTreeMap<u64, usize>,
    idle: BTreeSet<usize>,
}

/// Moves each request that begins while its client is busy to another process. Changes nothing unless the IDs pair all
/// completions, since a field such as `id` may also number the rows.
pub(super) fn separate_overlapping_requests(rows: &mut Rows, clients: &mut ClientNumbering) {
    let mut ids = std::mem::take(&mut rows.request_ids);
    ids.retain(|(row, _)| rows.heads[*row].who != ProcessKey::Nemesis);
    if ids.is_empty() || ids.len() < rows.client_rows().count() {
        return;
    }
    ids.sort_by_key(|(row, _)| (rows.heads[*row].index(), rows.heads[*row].time_ns()));

    let mut processes = BTreeMap::new();
    for (row, session) in rows_of_further_sessions(rows, &ids).unwrap_or_default() {
        let head = &mut rows.heads[row];
        let process = processes.entry((head.who, session)).or_insert_with(|| match head.who {
            ProcessKey::Number(client) => clients.allocate_successor(client),
            _ => clients.allocate_number(),
        });
        head.who = ProcessKey::Number(*process);
        clients.overlaps += usize::from(head.ending.is_none());
    }
}

/// Returns the rows outside of their client's first session, each with its session; `None` if the IDs do not pair them.
fn rows_of_further_sessions(rows: &Rows, ids: &[(usize, u64)]) -> Option<Vec<(usize, usize)>> {
    let mut by_client: BTreeMap<ProcessKey, Sessions> = BTreeMap::new();
    let mut moved = Vec::new();
    for &(row, id) in ids {
        let head = &rows.heads[row];
        let Sessions { by_request, idle } = by_client.entry(head.who).or_default();
        let session = match (head.ending, by_request.remove(&id)) {
            (Some(_), Some(session)) => {
                idle.insert(session);
                session
            }
            (None, None) => {
                let session = idle.pop_first().unwrap_or(by_request.len());
                by_request.insert(id, session);
                session
            }
            _ => return None,
        };
        moved.extend((session > 0).then_some((row, session)));
    }
    Some(moved)
}
