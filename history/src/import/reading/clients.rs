//! The clients of a history.
//!
//! Jepsen numbers its clients, and a client whose operation was indeterminate gets a new number. Other tools use names:
//! these clients get free numbers. A process that never begins an operation and only reports `:info` is not a client
//! but a part of the test, like Jepsen's nemesis.

use std::collections::BTreeMap;

use super::super::edn::Edn;
use super::rows::{ProcessKey, Rows};
use crate::event::Ending;
use crate::text::grouped;

/// The process that a row belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Who {
    /// The client with this number.
    Number(u32),
    /// A process with another name.
    Name(Box<str>),
    /// The row names no process.
    Nobody,
    /// The nemesis or another part of the test.
    Nemesis,
}

impl Who {
    /// Reads `:process`; `None` if the value cannot be a name.
    pub(crate) fn of(process: &Edn) -> Option<Self> {
        Some(match process {
            Edn::Int(number) => match u32::try_from(*number) {
                Ok(number) => Self::Number(number),
                Err(_) => Self::Name(number.to_string().into()),
            },
            Edn::Text(name) | Edn::Keyword(name) if name.trim_start_matches(':') == "nemesis" => Self::Nemesis,
            Edn::Text(name) => match name.parse() {
                Ok(number) => Self::Number(number),
                Err(_) => Self::Name(name.as_str().into()),
            },
            Edn::Keyword(_) | Edn::Other(_) => Self::Name(process.to_string().into()),
            Edn::Nil => Self::Nobody,
            Edn::Bool(_) | Edn::List(_) | Edn::Set(_) | Edn::Map(_) => return None,
        })
    }
}

/// The clients of a history.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct ClientNumbering {
    /// The first number that is not used.
    pub free: u32,
    /// Clients with names, and their numbers.
    pub named: Vec<(u32, Box<str>)>,
    /// Numbers under which clients of the file continued, each with the client's own number.
    pub origins: BTreeMap<u32, u32>,
    /// Numbers that continue a session, each with the number under which that session began.
    pub sessions: BTreeMap<u32, u32>,
    /// Number of operations that began while their client's previous one was still running.
    pub overlaps: usize,
}

impl ClientNumbering {
    /// Returns an unused number.
    pub(crate) fn allocate_number(&mut self) -> u32 {
        let number = self.free;
        self.free = self.free.saturating_add(1);
        number
    }

    /// Returns an unused number under which `client` continues.
    pub(crate) fn allocate_successor(&mut self, client: u32) -> u32 {
        let number = self.allocate_number();
        let origin = self.origins.get(&client).copied();
        self.origins.insert(number, origin.unwrap_or(client));
        number
    }

    /// Like [`allocate_successor`](Self::allocate_successor), for operations that follow those of `client` in its session.
    pub(crate) fn allocate_session_successor(&mut self, client: u32) -> u32 {
        let number = self.allocate_successor(client);
        let session = self.sessions.get(&client).copied().unwrap_or(client);
        self.sessions.insert(number, session);
        number
    }

    /// Returns a note that gives the numbers of named clients.
    pub(super) fn numbering_note(&self) -> Option<String> {
        const SHOWN_MAX: usize = 10;
        let shown: Vec<String> = self
            .named
            .iter()
            .take(SHOWN_MAX)
            .map(|(number, name)| format!("client {number} is {}", name.escape_debug()))
            .collect();
        let more = match self.named.len().saturating_sub(SHOWN_MAX) {
            0 => String::new(),
            more => format!(", and {more} more", more = grouped(more)),
        };
        (!shown.is_empty()).then(|| format!("{}{more}", shown.join(", ")))
    }
}

/// Numbers the clients that have names, and distinguishes them from the nemesis.
pub(super) fn assign_client_numbers(rows: &mut Rows) -> ClientNumbering {
    let numbers = rows.heads.iter().filter_map(|head| match head.who {
        ProcessKey::Number(number) => Some(number),
        _ => None,
    });
    let mut clients = ClientNumbering {
        free: numbers.max().map_or(0, |last| last.saturating_add(1)),
        sessions: rows.sessions.clone(),
        ..ClientNumbering::default()
    };
    // Processes with names: true for those that acted like a client, and their numbers.
    let mut known: BTreeMap<u32, (bool, Option<u32>)> = BTreeMap::new();
    for head in &rows.heads {
        if let ProcessKey::Name(name) = head.who {
            let (is_client, _) = known.entry(name).or_default();
            *is_client =
                *is_client || head.ending != Some(Ending::Info) || super::values::is_transaction(&rows.value(head));
        }
    }
    if known.is_empty() {
        return clients;
    }
    let mut heads = std::mem::take(&mut rows.heads);
    for head in &mut heads {
        let ProcessKey::Name(name) = head.who else { continue };
        let Some((is_client, number)) = known.get_mut(&name) else {
            continue;
        };
        head.who = match is_client {
            false => ProcessKey::Nemesis,
            true => ProcessKey::Number(*number.get_or_insert_with(|| {
                let number = clients.allocate_number();
                clients.named.push((number, rows.interned_name(name).into()));
                number
            })),
        };
    }
    rows.heads = heads;
    clients
}
