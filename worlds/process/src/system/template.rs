//! Commands and files with placeholders, as used in system files.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;

use tribunal_history::NodeId;

/// The words of a command, with placeholders. It is not run by a shell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template(Vec<String>);

/// The placeholders that are always available, with their meanings.
pub const PLACEHOLDERS: [(&str, &str); 16] = [
    ("name", "the node's name: n1, n2, …"),
    ("number", "its number: 1, 2, …"),
    ("data", "its data folder"),
    ("folder", "the folder of the system file"),
    ("host", "its address"),
    ("client_port", "its port for clients"),
    ("peer_port", "its port for other nodes, and that of every proxy"),
    (
        "peer_port_2",
        "another port for other nodes, and that of another proxy, for a node that needs two",
    ),
    ("client_url", "where clients find it: http://HOST:PORT"),
    ("client", "the same as HOST:PORT"),
    ("peer_url", "where it listens for other nodes: http://HOST:PORT"),
    ("peer", "the same as HOST:PORT"),
    ("link", "where the other nodes find it: a proxy of ours"),
    ("link_host", "the address of that"),
    (
        "direct",
        "where each node listens for the others: n1=HOST:PORT,n2=HOST:PORT,…",
    ),
    (
        "peers",
        "where nodes find each other, through our proxies: n1=HOST:PORT,n2=HOST:PORT,…",
    ),
];

/// Returns whether `name` is a placeholder: one of [`PLACEHOLDERS`], or that of a node, such as `n2` or `n2_host`.
fn is_known(name: &str) -> bool {
    let number = name.strip_suffix("_host").unwrap_or(name).strip_prefix('n');
    PLACEHOLDERS.iter().any(|(known, _)| *known == name)
        || number.is_some_and(|digits| !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit()))
}

/// Splits a template into texts (`Ok`) and placeholders (`Err`). Braces around anything but a word are text, as in many
/// configuration files.
fn parts(text: &str) -> Vec<Result<&str, &str>> {
    let is_word = |name: &str| {
        !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_')
    };
    let mut parts = Vec::new();
    let (mut rest, mut from) = (text, 0);
    while let Some(begin) = rest[from..].find('{').map(|index| from + index) {
        match rest[begin + 1..].split_once('}') {
            Some((name, after)) if is_word(name) => {
                parts.extend([Ok(&rest[..begin]), Err(name)]);
                (rest, from) = (after, 0);
            }
            _ => from = begin + 1,
        }
    }
    parts.push(Ok(rest));
    parts
}

/// Returns an error if `text` has an unknown placeholder.
pub(super) fn check(text: &str) -> Result<(), String> {
    match parts(text)
        .into_iter()
        .find_map(|part| part.err().filter(|name| !is_known(name)))
    {
        None => Ok(()),
        Some(name) => {
            let known: Vec<&str> = PLACEHOLDERS.iter().map(|(known, _)| *known).collect();
            Err(format!(
                "there is no placeholder {{{name}}}; there are {{{}}}, and {{n1}}, {{n1_host}} for where the others find a node",
                known.join("}, {")
            ))
        }
    }
}

impl Template {
    /// Creates a template from the words of a command.
    ///
    /// # Errors
    /// Returns an error if it is empty, or has an unknown placeholder.
    pub(super) fn new(words: Vec<String>) -> Result<Self, String> {
        if words.first().is_none_or(String::is_empty) {
            return Err("expected a command, such as \"python3 server.py --data {data}\"".to_owned());
        }
        words.iter().try_for_each(|word| check(word))?;
        Ok(Self(words))
    }

    /// Returns the first word.
    pub fn program(&self) -> &str {
        &self.0[0]
    }

    /// Returns the words with the placeholders filled in.
    pub fn render(&self, values: &Values) -> Vec<OsString> {
        self.0.iter().map(|word| values.fill(word).into()).collect()
    }
}

/// The addresses that other nodes use for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The node.
    pub node: NodeId,
    /// The address on which it listens for peers. The next port is also its own, with another proxy.
    pub peer: SocketAddr,
    /// The address of the proxy in front of it.
    pub link: SocketAddr,
}

/// The values of the placeholders for one node.
#[derive(Clone, Debug, Default)]
pub struct Values(BTreeMap<String, String>);

impl Values {
    /// Returns the values for a node that we start, which serves clients at `client`.
    pub fn of_node(node: NodeId, (folder, data): (&Path, &Path), client: SocketAddr, nodes: &[Place]) -> Self {
        let all = |of: fn(&Place) -> SocketAddr| {
            let pairs = nodes.iter().map(|place| format!("{}={}", place.node, of(place)));
            pairs.collect::<Vec<_>>().join(",")
        };
        let own = nodes.iter().find(|place| place.node == node);
        let Place { peer, link, .. } = own.unwrap_or_else(|| panic!("{node} is not in its own cluster"));
        let mut values = Self::of_endpoint(node, folder, &client.to_string());
        values.extend([
            ("data", data.display().to_string()),
            ("peer_port", peer.port().to_string()),
            ("peer_port_2", (peer.port() + 1).to_string()),
            ("peer_url", format!("http://{peer}")),
            ("peer", peer.to_string()),
            ("link", link.to_string()),
            ("link_host", link.ip().to_string()),
            ("direct", all(|place| place.peer)),
            ("peers", all(|place| place.link)),
        ]);
        for Place { node, link, .. } in nodes {
            values.0.insert(node.to_string(), link.to_string());
            values.0.insert(format!("{node}_host"), link.ip().to_string());
        }
        values
    }

    /// Returns the values for a running node that serves clients at `client`. It has no data folder and no proxy.
    pub fn of_endpoint(node: NodeId, folder: &Path, client: &str) -> Self {
        let (host, port) = client.rsplit_once(':').unwrap_or((client, ""));
        let mut values = Self::default();
        values.extend([
            ("name", node.to_string()),
            ("number", node.0.to_string()),
            ("folder", folder.display().to_string()),
            ("host", host.to_owned()),
            ("client_port", port.to_owned()),
            ("client_url", format!("http://{client}")),
            ("client", client.to_owned()),
        ]);
        values
    }

    fn extend<const N: usize>(&mut self, values: [(&str, String); N]) {
        self.0.extend(values.map(|(name, value)| (name.to_owned(), value)));
    }

    /// Fills in the placeholders of a text; those without a value become empty.
    pub fn fill(&self, text: &str) -> String {
        let value = |name: &str| self.0.get(name).cloned().unwrap_or_default();
        let filled = parts(text).into_iter();
        filled.map(|part| part.map_or_else(value, str::to_owned)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values() -> Values {
        let at = |last, port| SocketAddr::from(([127, 7, 8, last], port));
        let place = |node: u8| Place {
            node: NodeId(node.into()),
            peer: at(node, 2380),
            link: at(100 + node, 2380),
        };
        let folders = (Path::new("/s"), Path::new("/r/n2"));
        Values::of_node(NodeId(2), folders, at(2, 2379), &[place(1), place(2)])
    }

    #[test]
    fn placeholders_are_filled_in_and_other_braces_stay() {
        let filled = |text| values().fill(text);
        assert_eq!(filled("--name={name} {data}"), "--name=n2 /r/n2");
        assert_eq!(filled("{client_url} {peer}"), "http://127.7.8.2:2379 127.7.8.2:2380");
        assert_eq!(filled("{peers}"), "n1=127.7.8.101:2380,n2=127.7.8.102:2380");
        assert_eq!(filled("{n1_host} {client_port} {n3}"), "127.7.8.101 2379 ");
        assert_eq!(
            filled("jetstream { dir: \"{data}\" } {}{"),
            "jetstream { dir: \"/r/n2\" } {}{"
        );
    }

    #[test]
    fn every_placeholder_has_a_value_and_no_other_is_accepted() {
        for (name, _) in PLACEHOLDERS {
            assert!(!values().fill(&format!("{{{name}}}")).is_empty(), "{name}");
            assert_eq!(check(&format!("x{{{name}}}")), Ok(()));
        }
        let error = check("{name} {nmae}").expect_err("there is none");
        assert!(
            error.starts_with("there is no placeholder {nmae}; there are {name}, {number}"),
            "{error}"
        );
        assert!(Template::new(Vec::new()).is_err() && Template::new(vec![String::new()]).is_err());
    }
}
