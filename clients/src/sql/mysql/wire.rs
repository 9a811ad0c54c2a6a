//! The text protocol of MySQL (<https://dev.mysql.com/doc/dev/mysql-server/latest/PAGE_PROTOCOL.html>).

use bytes::BufMut as _;
use futures_util::future::BoxFuture;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use super::login::MysqlLogin;
use crate::Secret;
use crate::net::{Io, Stream, read_bytes};
use crate::sql::wire::{RESPONSE_BYTES_MAX, Reader, Rows, SqlError, Wire, broken, malformed, printable};

/// The capability flags that the client uses.
mod capability {
    pub const LONG_PASSWORD: u32 = 1;
    /// An update counts the rows that it matched, instead of those that it changed.
    pub const FOUND_ROWS: u32 = 1 << 1;
    pub const CONNECT_WITH_DB: u32 = 1 << 3;
    pub const PROTOCOL_41: u32 = 1 << 9;
    pub const SSL: u32 = 1 << 11;
    pub const TRANSACTIONS: u32 = 1 << 13;
    pub const SECURE_CONNECTION: u32 = 1 << 15;
    pub const PLUGIN_AUTH: u32 = 1 << 19;
}

/// A packet of this length is continued by the next one. No row of a workload is that long.
const PACKET_BYTES_MAX: usize = 0xFF_FFFF;
const UTF8MB4: u8 = 45;
const COM_QUERY: u8 = 3;
const NATIVE_PASSWORD: &str = "mysql_native_password";
const CACHING_SHA2_PASSWORD: &str = "caching_sha2_password";

/// The first bytes of packets.
const OK: u8 = 0;
const MORE_DATA: u8 = 1;
const NULL: u8 = 0xFB;
const END: u8 = 0xFE;
const ERROR: u8 = 0xFF;

/// A connection to a server.
pub(in crate::sql) struct MysqlWire<S = BufReader<Stream>> {
    pub stream: S,
    /// The number of the next packet of the current exchange.
    pub sequence: u8,
}

impl MysqlWire {
    pub(super) async fn connect(login: &MysqlLogin) -> Result<Self, SqlError> {
        use capability::*;
        let stream = login.endpoint.dial(&login.host, login.port).await?;
        let mut plain = MysqlWire { stream, sequence: 0 };
        let greeting = Greeting::parse(&plain.receive().await?)?;
        let tls = login.encryption.negotiate(greeting.capabilities & SSL != 0)?;
        let mut flags = LONG_PASSWORD | FOUND_ROWS | PROTOCOL_41 | TRANSACTIONS | SECURE_CONNECTION | PLUGIN_AUTH;
        flags |= if tls.is_some() { SSL } else { 0 };
        flags |= if login.database.is_some() { CONNECT_WITH_DB } else { 0 };
        let mut response = Vec::new();
        response.put_u32_le(flags);
        response.put_u32_le(PACKET_BYTES_MAX as u32);
        response.put_u8(UTF8MB4);
        response.put_bytes(0, 23);
        if tls.is_some() {
            plain.send(&response).await?;
        }
        let MysqlWire { stream, sequence } = plain;
        let stream = BufReader::new(match tls {
            Some(tls) => tls.connect(&login.host, stream).await?,
            None => Box::new(stream),
        });
        let mut wire = Self { stream, sequence };

        let credentials = Credentials {
            password: login.password.as_ref().map_or("", Secret::expose),
            is_encrypted: tls.is_some(),
        };
        // The server switches to the user's plugin if it is another one.
        let plugin = if greeting.plugin == CACHING_SHA2_PASSWORD {
            CACHING_SHA2_PASSWORD
        } else {
            NATIVE_PASSWORD
        };
        let proof = credentials.proof(plugin, &greeting.nonce)?;
        response.put_slice(format!("{}\0", login.user).as_bytes());
        response.put_u8(proof.len() as u8);
        response.put_slice(&proof);
        for text in login.database.as_deref().into_iter().chain([plugin]) {
            response.put_slice(format!("{text}\0").as_bytes());
        }
        wire.send(&response).await?;
        wire.authenticate(&credentials).await?;
        Ok(wire)
    }

    async fn authenticate(&mut self, credentials: &Credentials<'_>) -> Result<(), SqlError> {
        // At most a switch of the plugin, its request for the password, and the result.
        for _ in 0..3 {
            match &self.receive().await?[..] {
                [OK, ..] => return Ok(()),
                [END, switch @ ..] => {
                    let mut switch = Reader(switch);
                    let plugin = String::from_utf8_lossy(switch.until_zero());
                    let nonce = switch.0.strip_suffix(&[0]).unwrap_or(switch.0);
                    self.send(&credentials.proof(&plugin, nonce)?).await?;
                }
                // The server's cache has confirmed the proof.
                [MORE_DATA, 3] => {}
                [MORE_DATA, 4] => self.send(&credentials.cleartext()?).await?,
                _ => break,
            }
        }
        Err(malformed())
    }
}

impl<S: Io> MysqlWire<S> {
    async fn send(&mut self, body: &[u8]) -> Result<(), SqlError> {
        let mut header = (body.len() as u32).to_le_bytes();
        header[3] = self.sequence;
        self.sequence = self.sequence.wrapping_add(1);
        self.stream.write_all(&[&header, body].concat()).await?;
        Ok(self.stream.flush().await?)
    }

    /// Reads a packet. An error packet becomes an error.
    async fn receive(&mut self) -> Result<Vec<u8>, SqlError> {
        let header = self.stream.read_u32_le().await?;
        self.sequence = ((header >> 24) as u8).wrapping_add(1);
        let length = Some(header as usize & PACKET_BYTES_MAX).filter(|length| *length < PACKET_BYTES_MAX);
        let body = read_bytes(&mut self.stream, length.ok_or_else(malformed)?).await?;
        match &body[..] {
            [ERROR, low, high, b'#', _, _, _, _, _, message @ ..] | [ERROR, low, high, message @ ..] => {
                Err(SqlError::server(u16::from_le_bytes([*low, *high]), message))
            }
            _ => Ok(body),
        }
    }

    /// Reads packets up to the one that ends a list of columns or rows.
    async fn receive_list(&mut self) -> Result<Vec<Vec<u8>>, SqlError> {
        let (mut packets, mut size) = (Vec::new(), 0);
        while size <= RESPONSE_BYTES_MAX {
            let packet = self.receive().await?;
            if packet.first() == Some(&END) && packet.len() < 9 {
                return Ok(packets);
            }
            // A row takes more memory than its bytes.
            size += packet.len() + 64;
            packets.push(packet);
        }
        Err(broken("the response is too large"))
    }
}

impl Wire for MysqlWire {
    fn query<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Rows, SqlError>> {
        Box::pin(async move {
            self.sequence = 0;
            self.send(&[&[COM_QUERY], sql.as_bytes()].concat()).await?;
            let mut rows = Rows::default();
            if let [OK, counts @ ..] = &self.receive().await?[..] {
                rows.affected = integer(&mut Reader(counts))?.ok_or_else(malformed)?;
                return Ok(rows);
            }
            let columns = self.receive_list().await?.len();
            for packet in self.receive_list().await? {
                let mut packet = Reader(&packet);
                let values = (0..columns).map(|_| match integer(&mut packet)? {
                    Some(length) => Ok(String::from_utf8_lossy(packet.take(length as usize)?).into_owned()),
                    None => Ok("NULL".to_owned()),
                });
                rows.rows.push(values.collect::<Result<_, SqlError>>()?);
            }
            Ok(rows)
        })
    }
}

/// Reads a length-encoded integer, or NULL.
fn integer(reader: &mut Reader<'_>) -> Result<Option<u64>, SqlError> {
    let width = match reader.array()? {
        [NULL] => return Ok(None),
        [0xFC] => 2,
        [0xFD] => 3,
        [0xFE] => 8,
        [small] => return Ok(Some(small.into())),
    };
    let bytes = reader.take(width)?.iter().rev();
    Ok(Some(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte))))
}

/// The first packet of a server.
struct Greeting {
    /// The lower half of its capability flags.
    capabilities: u32,
    nonce: Vec<u8>,
    plugin: String,
}

impl Greeting {
    fn parse(packet: &[u8]) -> Result<Self, SqlError> {
        let mut packet = Reader(packet);
        if packet.array()? != [10] {
            return Err(malformed());
        }
        let (_version, _connection) = (packet.until_zero(), packet.take(4)?);
        let (start, _filler) = (packet.take(8)?, packet.take(1)?);
        let capabilities = u16::from_le_bytes(packet.array()?).into();
        let (_other, [length], _reserved) = (packet.take(5)?, packet.array()?, packet.take(10)?);
        let end = packet.take(usize::from(length).saturating_sub(8).max(13))?;
        Ok(Self {
            capabilities,
            nonce: [start, &end[..12]].concat(),
            plugin: String::from_utf8_lossy(packet.until_zero()).into_owned(),
        })
    }
}

struct Credentials<'a> {
    password: &'a str,
    is_encrypted: bool,
}

impl Credentials<'_> {
    /// Returns the response of an authentication plugin to the server's nonce.
    fn proof(&self, plugin: &str, nonce: &[u8]) -> Result<Vec<u8>, SqlError> {
        let algorithm = match plugin {
            _ if self.password.is_empty() => return Ok(Vec::new()),
            NATIVE_PASSWORD => &SHA1_FOR_LEGACY_USE_ONLY,
            CACHING_SHA2_PASSWORD => &SHA256,
            "sha256_password" | "mysql_clear_password" => return self.cleartext(),
            _ => {
                return Err(broken(format!(
                    "the login plugin {} is not supported",
                    printable(plugin)
                )));
            }
        };
        let hash = digest(algorithm, self.password.as_bytes());
        let stored = digest(algorithm, hash.as_ref());
        let salted = match plugin {
            NATIVE_PASSWORD => [nonce, stored.as_ref()],
            _ => [stored.as_ref(), nonce],
        };
        let mask = digest(algorithm, &salted.concat());
        Ok(hash.as_ref().iter().zip(mask.as_ref()).map(|(a, b)| a ^ b).collect())
    }

    fn cleartext(&self) -> Result<Vec<u8>, SqlError> {
        match self.is_encrypted {
            true => Ok(format!("{}\0", self.password).into_bytes()),
            false => Err(broken(
                "the server requests the password itself, which needs TLS; set ssl-mode=required",
            )),
        }
    }
}
