//! `tribunal init --api`: a system file that declares its client, with a toy store to replace.

use clap::ValueEnum;

use super::NAME;

/// The protocol of a declared client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Api {
    Http,
    Resp,
    Line,
}

impl Api {
    /// Returns the table `[client]`.
    pub(super) fn client_table(self) -> &'static str {
        match self {
            Self::Http => include_str!("declared/http.toml"),
            Self::Resp => include_str!("declared/resp.toml"),
            Self::Line => include_str!("declared/line.toml"),
        }
    }

    /// Returns the names and contents of the files, the system file first.
    pub(super) fn template_files(self, name: &str) -> Vec<(String, String)> {
        let protocol = self.to_possible_value().expect("no variant is skipped");
        let nodes = include_str!("declared/store.toml")
            .replace("PROTOCOL", protocol.get_name())
            .replace(NAME, name);
        vec![
            ("store.toml".to_owned(), format!("{nodes}\n{}", self.client_table())),
            ("server.py".to_owned(), include_str!("declared/server.py").to_owned()),
        ]
    }
}
