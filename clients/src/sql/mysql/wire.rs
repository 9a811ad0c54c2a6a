//! The text protocol of MySQL (<https://dev.mysql.com/doc/dev/mysql-server/latest/PAGE_PROTOCOL.html>).

use futures_util::future::BoxFuture;
use mysql_common::constants::Command;
use mysql_common::io::ParseBuf;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use crate::net::{Io, Stream, read_bytes};
use crate::sql::wire::{
    RESPONSE_BYTES_MAX, Rows, SqlConnection, SqlError, broken_connection_error, malformed_message_error,
    try_send_terminate,
};

/// A packet of this length is continued by the next one. No row of a workload is that long.
pub(super) const PACKET_BYTES_MAX: usize = 0xFF_FFFF;

/// The first bytes of packets.
pub(super) const OK: u8 = 0;
pub(super) const END: u8 = 0xFE;
const NULL: u8 = 0xFB;
const ERROR: u8 = 0xFF;

/// The numbered packets on a stream.
pub(super) struct PacketStream<S> {
    pub stream: S,
    /// The number of the next packet of the current exchange.
    sequence: u8,
}

impl<S: Io> PacketStream<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, sequence: 0 }
    }

    pub(crate) async fn send(&mut self, body: &[u8]) -> Result<(), SqlError> {
        let mut header = (body.len() as u32).to_le_bytes();
        header[3] = self.sequence;
        self.sequence = self.sequence.wrapping_add(1);
        self.stream.write_all(&[&header, body].concat()).await?;
        Ok(self.stream.flush().await?)
    }

    /// Reads a packet. An error packet becomes an error.
    pub(crate) async fn receive(&mut self) -> Result<Vec<u8>, SqlError> {
        let header = self.stream.read_u32_le().await?;
        self.sequence = ((header >> 24) as u8).wrapping_add(1);
        let length = Some(header as usize & PACKET_BYTES_MAX).filter(|length| *length < PACKET_BYTES_MAX);
        let body = read_bytes(&mut self.stream, length.ok_or_else(malformed_message_error)?).await?;
        match &body[..] {
            [ERROR, low, high, b'#', _, _, _, _, _, message @ ..] | [ERROR, low, high, message @ ..] => {
                Err(SqlError::from_server(u16::from_le_bytes([*low, *high]), message))
            }
            _ => Ok(body),
        }
    }

    /// Reads packets up to the one that ends a list of columns or rows.
    async fn receive_list(&mut self) -> Result<Vec<Vec<u8>>, SqlError> {
        let mut packets = Vec::new();
        let mut size = 0;
        while size <= RESPONSE_BYTES_MAX {
            let packet = self.receive().await?;
            if packet.first() == Some(&END) && packet.len() < 9 {
                return Ok(packets);
            }
            // A row takes more memory than its bytes.
            size += packet.len() + 64;
            packets.push(packet);
        }
        Err(broken_connection_error("the response is too large"))
    }

    async fn query(&mut self, sql: &str) -> Result<Rows, SqlError> {
        self.sequence = 0;
        self.send(&[&[Command::COM_QUERY as u8], sql.as_bytes()].concat())
            .await?;

        let mut rows = Rows::default();
        if let [OK, counts @ ..] = &self.receive().await?[..] {
            rows.affected = ParseBuf(counts)
                .checked_eat_lenenc_int()
                .ok_or_else(malformed_message_error)?;
            return Ok(rows);
        }

        let columns = self.receive_list().await?.len();
        for packet in self.receive_list().await? {
            let mut packet = ParseBuf(&packet);
            let values: Option<Vec<_>> = (0..columns).map(|_| next_value(&mut packet)).collect();
            rows.rows.push(values.ok_or_else(malformed_message_error)?);
        }
        Ok(rows)
    }
}

fn next_value(packet: &mut ParseBuf<'_>) -> Option<String> {
    match packet.0.first() {
        Some(&NULL) => packet.checked_eat_u8().map(|_| "NULL".to_owned()),
        _ => Some(String::from_utf8_lossy(packet.checked_eat_lenenc_str()?).into_owned()),
    }
}

/// A connection to a server, after its login.
pub(in crate::sql) struct MysqlConnection {
    packets: PacketStream<BufReader<Stream>>,
    /// True while the server waits for a statement.
    is_idle: bool,
}

impl MysqlConnection {
    pub(crate) fn new(stream: Stream) -> Self {
        Self {
            packets: PacketStream::new(BufReader::new(stream)),
            is_idle: true,
        }
    }
}

impl SqlConnection for MysqlConnection {
    fn query<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Rows, SqlError>> {
        Box::pin(async move {
            self.is_idle = false;
            let result = self.packets.query(sql).await;
            self.is_idle = !matches!(result, Err(SqlError::Connection(_)));
            result
        })
    }
}

impl Drop for MysqlConnection {
    fn drop(&mut self) {
        if self.is_idle {
            try_send_terminate(&mut self.packets.stream, &[1, 0, 0, 0, Command::COM_QUIT as u8]);
        }
    }
}
