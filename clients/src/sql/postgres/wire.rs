//! The simple query protocol of PostgreSQL (<https://www.postgresql.org/docs/current/protocol.html>).

use std::io;

use bytes::BytesMut;
use fallible_iterator::FallibleIterator as _;
use futures_util::future::BoxFuture;
use postgres_protocol::message::backend::{DataRowBody, ErrorResponseBody, Header, Message};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use crate::net::{Stream, read_bytes};
use crate::sql::wire::{
    RESPONSE_BYTES_MAX, Rows, SqlConnection, SqlError, broken_connection_error, malformed_message_error,
    try_send_terminate,
};

/// A connection to a server.
pub(in crate::sql) struct PostgresConnection {
    stream: BufReader<Stream>,
    /// True while the server waits for a statement.
    is_idle: bool,
}

impl PostgresConnection {
    pub(crate) fn new(stream: Stream) -> Self {
        Self {
            stream: BufReader::new(stream),
            is_idle: false,
        }
    }

    pub(super) async fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<(), SqlError> {
        let mut message = BytesMut::new();
        encode(&mut message)?;
        self.is_idle = false;
        self.stream.write_all(&message).await?;
        Ok(self.stream.flush().await?)
    }

    /// Returns the next message and its size. The library's own buffering would allocate whatever length it is told.
    pub(super) async fn receive(&mut self) -> Result<(Message, usize), SqlError> {
        let mut header = [0; 5];
        self.stream.read_exact(&mut header).await?;
        let length = Header::parse(&header)
            .ok()
            .flatten()
            .map(|header| header.len() as usize);
        let length = length
            .filter(|length| *length <= RESPONSE_BYTES_MAX)
            .ok_or_else(malformed_message_error)?;

        let mut bytes = BytesMut::from(&header[..]);
        bytes.extend_from_slice(&read_bytes(&mut self.stream, length - 4).await?);
        Ok((
            Message::parse(&mut bytes)
                .ok()
                .flatten()
                .ok_or_else(malformed_message_error)?,
            length,
        ))
    }

    /// Reads until the server is ready for the next statement. Returns the rows and the last command tag.
    pub(super) async fn read_response(&mut self) -> Result<(Rows, String), SqlError> {
        let mut rows = Rows::default();
        let mut tag = String::new();
        let mut error: Option<SqlError> = None;
        let mut size = 0;
        while size <= RESPONSE_BYTES_MAX {
            let (message, length) = match self.receive().await {
                Ok(received) => received,
                // After a fatal error, the server closes the connection.
                Err(lost) => return Err(error.map_or(lost, |error| broken_connection_error(error.to_string()))),
            };
            // A row takes more memory than its bytes.
            size += length + 64;

            match message {
                Message::DataRow(row) => rows.rows.push(decode_row(&row)?),
                Message::CommandComplete(complete) => complete.tag()?.clone_into(&mut tag),
                Message::ErrorResponse(fields) => error = Some(server_error(&fields)),
                Message::ReadyForQuery(_) => {
                    self.is_idle = true;
                    rows.affected = tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
                    return error.map_or(Ok((rows, tag)), Err);
                }
                _ => {}
            }
        }
        Err(broken_connection_error("the response is too large"))
    }
}

impl SqlConnection for PostgresConnection {
    fn query<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Rows, SqlError>> {
        Box::pin(async move {
            self.send(|buffer| frontend::query(sql, buffer)).await?;
            match self.read_response().await? {
                // The commit of a failed transaction is not an error in the protocol. Only its tag shows the outcome.
                (_, tag) if sql == "COMMIT" && tag == "ROLLBACK" => {
                    Err(SqlError::from_server("25P02", b"the transaction was rolled back"))
                }
                (rows, _) => Ok(rows),
            }
        })
    }
}

impl Drop for PostgresConnection {
    fn drop(&mut self) {
        if self.is_idle {
            let mut message = BytesMut::new();
            frontend::terminate(&mut message);
            try_send_terminate(&mut self.stream, &message);
        }
    }
}

fn decode_row(row: &DataRowBody) -> io::Result<Vec<String>> {
    let text = |range| String::from_utf8_lossy(&row.buffer()[range]).into_owned();
    let values = row
        .ranges()
        .map(|range| Ok(range.map_or_else(|| "NULL".to_owned(), text)));
    values.collect()
}

pub(super) fn server_error(error: &ErrorResponseBody) -> SqlError {
    let field = |kind| {
        let found = error.fields().find(|field| Ok(field.type_() == kind));
        found
            .ok()
            .flatten()
            .map_or(Vec::new(), |field| field.value_bytes().to_vec())
    };
    SqlError::from_server(String::from_utf8_lossy(&field(b'C')), &field(b'M'))
}
