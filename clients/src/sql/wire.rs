//! What the protocols of SQL databases have in common: a statement as text, and rows of text in response.

use std::fmt;
use std::io;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::io::AsyncWriteExt as _;

use crate::Endpoint;
use crate::net::Io;

/// Maximum size of the response to one statement.
pub(super) const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// Maximum length of a server's text in an error or a report.
const TEXT_CHARS_MAX: usize = 300;

/// The address and the credentials of a server.
pub(super) trait Login: Send + Sync {
    /// Returns its endpoint.
    fn endpoint(&self) -> &Endpoint;

    /// Returns lines for the user about the settings that have no effect.
    fn notices(&self) -> &[String];

    /// Returns the schema for the run's tables, if the user chose one.
    fn schema(&self) -> Option<&str> {
        None
    }

    /// Connects and authenticates, within a time limit.
    fn connect(&self) -> BoxFuture<'_, Result<Box<dyn SqlConnection>, SqlError>>;
}

/// An authenticated connection.
pub(super) trait SqlConnection: Send {
    /// Sends a statement once, and reads its whole response.
    fn query<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Rows, SqlError>>;
}

/// Sends a statement that the server may reject, in which case the result is `None`.
pub(super) async fn try_query(wire: &mut dyn SqlConnection, sql: &str) -> Result<Option<Rows>, SqlError> {
    match wire.query(sql).await {
        Ok(rows) => Ok(Some(rows)),
        Err(SqlError::Server { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The response to a statement.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Rows {
    /// The values of each row. NULL is the text `NULL`.
    pub rows: Vec<Vec<String>>,
    /// The number of rows that a write matched.
    pub affected: u64,
}

impl Rows {
    /// Returns the first value of the first row, or an empty text.
    pub(crate) fn first_value(&self) -> &str {
        self.rows.first().and_then(|row| row.first()).map_or("", String::as_str)
    }
}

/// The failure of a statement or a login.
#[derive(Debug, thiserror::Error)]
pub(super) enum SqlError {
    /// The server returned an error: an SQLSTATE of PostgreSQL, or an error number of MySQL.
    #[error("{message} ({code})")]
    Server { code: String, message: String },
    /// The connection cannot be used anymore.
    #[error(transparent)]
    Connection(#[from] io::Error),
}

impl SqlError {
    pub(crate) fn from_server(code: impl fmt::Display, message: &[u8]) -> Self {
        Self::Server {
            code: sanitize_server_text(&code.to_string()),
            message: sanitize_server_text(&String::from_utf8_lossy(message)),
        }
    }

    /// Returns true if the server returned one of these codes.
    pub(crate) fn is_one_of(&self, codes: &[&str]) -> bool {
        matches!(self, Self::Server { code, .. } if codes.contains(&code.as_str()))
    }
}

/// Returns the error for a connection that cannot continue.
pub(super) fn broken_connection_error(reason: impl Into<String>) -> SqlError {
    io::Error::other(reason.into()).into()
}

/// Returns the error for a message that the protocol does not allow.
pub(super) fn malformed_message_error() -> SqlError {
    broken_connection_error("the server sent an invalid message; does it use another protocol?")
}

/// Shortens a text from the server, and removes its control characters.
pub(super) fn sanitize_server_text(text: &str) -> String {
    let chars = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    chars.take(TEXT_CHARS_MAX).collect()
}

/// Returns the error for a server that does not have the TLS that the user requires.
pub(super) fn tls_unsupported_error() -> SqlError {
    broken_connection_error("the server does not offer TLS")
}

/// Sends the last message of a connection, if that is possible without waiting. A server logs an error for each
/// connection that ends without it.
pub(super) fn try_send_terminate(stream: &mut impl Io, message: &[u8]) {
    let sending = async {
        stream.write_all(message).await?;
        stream.flush().await
    };
    // The connection is closed either way.
    drop(sending.now_or_never());
}
