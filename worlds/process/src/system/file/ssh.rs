//! The key `hosts` and the table `[ssh]`.

use std::path::{Component, Path, PathBuf};

use schemars::JsonSchema;
use serde::Deserialize;

use super::Spanned;
use super::error::SpannedError;
use super::{Nodes, Roles};

/// Maximum number of hosts, as of nodes.
const HOSTS_MAX: usize = 9;

/// How Tribunal uses the SSH hosts in `hosts`.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SshTable {
    /// Glob patterns for the files and directories next to the system file that are copied to each host. Default: none.
    #[serde(default)]
    upload: Vec<Spanned<String>>,
    /// An SSH configuration file, relative to the system file, as for `ssh -F`. Default: your own configuration.
    config: Option<String>,
    /// Whether the agent runs through `sudo -n`, so that it has the privileges of root. Default: false.
    #[serde(default)]
    sudo: bool,
    /// The directory on each host under which a node gets its data directory. Default: `.cache/tribunal` in the
    /// user's home directory.
    directory: Option<Spanned<String>>,
    /// Whether the data of a node remains on its host after the run. Default: false.
    #[serde(default)]
    keep_data: bool,
    /// The agent program to copy to the hosts, relative to the system file. Default: `tribunal-agent-ARCH` next to the
    /// `tribunal` program, or else that program itself.
    agent: Option<String>,
    /// The directory on each host under which the agent is copied, if the home directory does not allow programs. Default:
    /// `.cache/tribunal` in the user's home directory.
    agent_directory: Option<Spanned<String>>,
}

/// The SSH hosts of a system, one for each node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SshHosts {
    pub(crate) destinations: Vec<String>,
    /// The directory of the system file.
    pub(crate) folder: PathBuf,
    pub(crate) upload: Vec<String>,
    pub(crate) config: Option<PathBuf>,
    pub(crate) uses_sudo: bool,
    pub(crate) directory: Option<PathBuf>,
    pub(crate) keeps_data: bool,
    pub(crate) agent: Option<PathBuf>,
    /// An absolute path that a shell takes literally.
    pub(crate) agent_directory: Option<String>,
}

/// Checks both keys, and makes the number of hosts the default number of nodes.
pub(super) fn validate_ssh_settings(
    hosts: Option<Spanned<Vec<Spanned<String>>>>,
    table: Option<Spanned<SshTable>>,
    (nodes, roles): (&mut Nodes, &Roles),
    folder: &Path,
) -> Result<Option<SshHosts>, SpannedError> {
    let Some(hosts) = hosts else {
        let alone = "[ssh] needs `hosts = [\"user@host\", ...]` before the first table";
        return table.map_or(Ok(None), |table| Err((table.span(), alone.to_owned())));
    };
    if !(1..=HOSTS_MAX).contains(&hosts.get_ref().len()) {
        return Err((
            hosts.span(),
            format!("expected 1 to {HOSTS_MAX} hosts, one for each node"),
        ));
    }
    let Nodes::Started(node) = nodes else {
        let both = "`hosts` applies to nodes that Tribunal starts; remove it, or replace `endpoints` with [node]";
        return Err((hosts.span(), both.to_owned()));
    };
    if roles.iter().any(|(role, _)| role.image.is_some()) {
        let both = "an `image` runs only on this machine; remove `hosts`, or install the store on the hosts";
        return Err((hosts.span(), both.to_owned()));
    }
    let count = *node.count.get_or_insert(hosts.get_ref().len() as u16);
    if usize::from(count) > hosts.get_ref().len() {
        let few = format!("there are {count} nodes, so {count} hosts are needed; a host may be listed more than once");
        return Err((hosts.span(), few));
    }
    if let Some(wrong) = hosts.get_ref().iter().find(|host| !is_safe_destination(host.get_ref())) {
        let expected = "expected \"host\", \"user@host\" or \"ssh://user@host:port\"; put other options in an SSH \
                        configuration file";
        return Err((wrong.span(), expected.to_owned()));
    }
    let table = table.map(Spanned::into_inner).unwrap_or_default();
    for pattern in &table.upload {
        let mut parts = Path::new(pattern.get_ref()).components();
        if pattern.get_ref().is_empty() || !parts.all(|part| matches!(part, Component::Normal(_))) {
            let expected = "expected a pattern for files in the system file's directory, such as \"bin/*\"";
            return Err((pattern.span(), expected.to_owned()));
        }
        glob::Pattern::new(pattern.get_ref()).map_err(|error| (pattern.span(), format!("invalid pattern: {error}")))?;
    }
    let is_plain =
        |path: &str| path.starts_with('/') && path.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    if let Some(wrong) = table.agent_directory.as_ref().filter(|path| !is_plain(path.get_ref())) {
        let expected = "expected an absolute path of letters, digits, `.`, `_` and `-`, such as \"/srv/ops\"";
        return Err((wrong.span(), expected.to_owned()));
    }
    Ok(Some(SshHosts {
        destinations: hosts.into_inner().into_iter().map(Spanned::into_inner).collect(),
        folder: folder.to_owned(),
        upload: table.upload.into_iter().map(Spanned::into_inner).collect(),
        config: table.config.map(|path| folder.join(path)),
        uses_sudo: table.sudo,
        directory: table
            .directory
            .map(|path| {
                let expected = "expected an absolute path, or one that starts with \"~/\"; no shell expands it";
                remote_directory(path.get_ref()).ok_or((path.span(), expected.to_owned()))
            })
            .transpose()?,
        keeps_data: table.keep_data,
        agent: table.agent.map(|path| folder.join(path)),
        agent_directory: table.agent_directory.map(Spanned::into_inner),
    }))
}

/// Converts `directory` to a path for the agent, which starts in the user's home directory. Returns `None` if the text
/// needs a shell, as `~ops` and `$HOME` do.
fn remote_directory(text: &str) -> Option<PathBuf> {
    let path = Path::new(text);
    match path.strip_prefix("~") {
        _ if text.contains('$') => None,
        Ok(in_home) => Some(in_home.to_owned()),
        Err(_) => (!text.starts_with('~')).then(|| path.to_owned()),
    }
}

/// Returns whether `ssh` can take a text only as a destination. It passes the user and the host to a shell in
/// `ProxyCommand`, so they must not contain anything that a shell interprets, or look like an option.
fn is_safe_destination(text: &str) -> bool {
    let text = text.trim_prefix("ssh://");
    let is_plain = |part: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-:[]".contains(&byte);
        !part.is_empty() && !part.starts_with('-') && part.bytes().all(is_allowed)
    };
    text.split('@').all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tilde_means_home_directory() {
        for (text, expected) in [
            ("~/data", Some("data")),
            ("~//data", Some("data")),
            ("~", Some("")),
            ("data", Some("data")),
            ("/srv/~", Some("/srv/~")),
            ("~ops/data", None),
            ("$HOME/data", None),
        ] {
            assert_eq!(remote_directory(text), expected.map(PathBuf::from), "{text}");
        }
    }

    #[test]
    fn ssh_destination_rejects_options_and_shell_syntax() {
        for good in [
            "db1",
            "ops@db-1.example.com",
            "ssh://ops@10.0.0.1:2222",
            "ssh://[::1]:22",
            "a@b@c",
        ] {
            assert!(is_safe_destination(good), "{good}");
        }
        for bad in [
            "", "-v", "ops@-v", "ssh://-v", "a b", "a;b", "$(a)", "`a`", "a\nb", "a'", "ops@", "a/b",
        ] {
            assert!(!is_safe_destination(bad), "{bad}");
        }
    }
}
