//! The simple query protocol of PostgreSQL (<https://www.postgresql.org/docs/current/protocol.html>).

use bytes::BufMut as _;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use super::login::PostgresLogin;
use super::scram::Scram;
use crate::Secret;
use crate::net::{Stream, read_bytes};
use crate::sql::wire::{Encryption, RESPONSE_BYTES_MAX, Reader, Rows, SqlError, Wire, broken, malformed};

const PROTOCOL_VERSION: u32 = 3 << 16;
const TLS_REQUEST: u32 = 80_877_103;

/// The requests of a server during authentication.
mod authentication {
    pub const OK: u32 = 0;
    pub const CLEARTEXT: u32 = 3;
    pub const MD5: u32 = 5;
    pub const SASL: u32 = 10;
    pub const SASL_CONTINUE: u32 = 11;
    pub const SASL_FINAL: u32 = 12;
}

/// A connection to a server.
pub(in crate::sql) struct PostgresWire(pub BufReader<Stream>);

impl PostgresWire {
    pub(super) async fn connect(login: &PostgresLogin) -> Result<Self, SqlError> {
        let mut tcp = login.endpoint.dial(&login.host, login.port).await?;
        let mut is_offered = false;
        if !matches!(login.encryption, Encryption::Disabled) {
            tcp.write_all(&message(None, &TLS_REQUEST.to_be_bytes())).await?;
            is_offered = match tcp.read_u8().await? {
                b'S' => true,
                b'N' => false,
                _ => return Err(malformed()),
            };
        }
        let mut wire = Self(BufReader::new(match login.encryption.negotiate(is_offered)? {
            Some(tls) => tls.connect(&login.host, tcp).await?,
            None => Box::new(tcp),
        }));
        let mut startup = PROTOCOL_VERSION.to_be_bytes().to_vec();
        for (name, value) in &login.parameters {
            startup.put_slice(format!("{name}\0{value}\0").as_bytes());
        }
        startup.put_u8(0);
        wire.send(None, &startup).await?;
        wire.authenticate(login).await?;
        wire.response().await?;
        Ok(wire)
    }

    async fn authenticate(&mut self, login: &PostgresLogin) -> Result<(), SqlError> {
        let missing = || broken("the server requires a password; set PGPASSWORD, or add it to ~/.pgpass");
        let password = || login.password.as_ref().map(Secret::expose).ok_or_else(missing);
        let (request, data) = self.authentication_request().await?;
        match request {
            authentication::OK => return Ok(()),
            authentication::CLEARTEXT => self.send(Some(b'p'), format!("{}\0", password()?).as_bytes()).await?,
            authentication::MD5 => {
                let stored = format!("{:x}", md5::compute(format!("{}{}", password()?, login.user)));
                let salted = md5::compute([stored.as_bytes(), &data].concat());
                self.send(Some(b'p'), format!("md5{salted:x}\0").as_bytes()).await?;
            }
            authentication::SASL => {
                let (password, scram) = (password()?, Scram::new()?);
                let first = scram.first_message();
                let length = (first.len() as u32).to_be_bytes();
                let initial = [b"SCRAM-SHA-256\0", &length[..], first.as_bytes()].concat();
                self.send(Some(b'p'), &initial).await?;
                let challenge = self.expect(authentication::SASL_CONTINUE).await?;
                let (proof, signature) = scram.respond(password, &String::from_utf8_lossy(&challenge))?;
                self.send(Some(b'p'), proof.as_bytes()).await?;
                if self.expect(authentication::SASL_FINAL).await? != signature.as_bytes() {
                    return Err(broken("the server did not prove that it knows the password"));
                }
            }
            _ => {
                return Err(broken(
                    "the server requires an authentication method other than a password",
                ));
            }
        }
        self.expect(authentication::OK).await.map(drop)
    }

    async fn expect(&mut self, request: u32) -> Result<Vec<u8>, SqlError> {
        let (received, data) = self.authentication_request().await?;
        (received == request).then_some(data).ok_or_else(malformed)
    }

    async fn authentication_request(&mut self) -> Result<(u32, Vec<u8>), SqlError> {
        let (kind, body) = self.receive().await?;
        let mut body = Reader(&body);
        match kind {
            b'R' => Ok((u32::from_be_bytes(body.array()?), body.0.to_vec())),
            b'E' => Err(server_error(body)),
            _ => Err(malformed()),
        }
    }

    async fn send(&mut self, kind: Option<u8>, body: &[u8]) -> Result<(), SqlError> {
        self.0.write_all(&message(kind, body)).await?;
        Ok(self.0.flush().await?)
    }

    async fn receive(&mut self) -> Result<(u8, Vec<u8>), SqlError> {
        let kind = self.0.read_u8().await?;
        let length = (self.0.read_u32().await? as usize).checked_sub(4);
        let length = length.filter(|length| *length <= RESPONSE_BYTES_MAX);
        Ok((kind, read_bytes(&mut self.0, length.ok_or_else(malformed)?).await?))
    }

    /// Reads until the server is ready for the next statement. Returns the rows and the last command tag.
    async fn response(&mut self) -> Result<(Rows, String), SqlError> {
        let (mut rows, mut tag, mut error, mut size) = (Rows::default(), String::new(), None, 0);
        while size <= RESPONSE_BYTES_MAX {
            let (kind, body) = match self.receive().await {
                Ok(message) => message,
                // After a fatal error, the server closes the connection.
                Err(lost) => return Err(error.map_or(lost, |error: SqlError| broken(error.to_string()))),
            };
            // A row takes more memory than its bytes.
            size += body.len() + 64;
            let mut body = Reader(&body);
            match kind {
                b'D' => rows.rows.push(row(body)?),
                b'C' => tag = String::from_utf8_lossy(body.until_zero()).into_owned(),
                b'E' => error = Some(server_error(body)),
                b'Z' => {
                    rows.affected = tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
                    return error.map_or(Ok((rows, tag)), Err);
                }
                _ => {}
            }
        }
        Err(broken("the response is too large"))
    }
}

impl Wire for PostgresWire {
    fn query<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Rows, SqlError>> {
        Box::pin(async move {
            self.send(Some(b'Q'), format!("{sql}\0").as_bytes()).await?;
            match self.response().await? {
                // The commit of a failed transaction is not an error in the protocol. Only its tag shows the outcome.
                (_, tag) if sql == "COMMIT" && tag == "ROLLBACK" => {
                    Err(SqlError::server("25P02", b"the transaction was rolled back"))
                }
                (rows, _) => Ok(rows),
            }
        })
    }
}

fn message(kind: Option<u8>, body: &[u8]) -> Vec<u8> {
    [kind.as_slice(), &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

fn row(mut body: Reader<'_>) -> Result<Vec<String>, SqlError> {
    let values = (0..u16::from_be_bytes(body.array()?)).map(|_| {
        Ok(match usize::try_from(i32::from_be_bytes(body.array()?)) {
            Ok(length) => String::from_utf8_lossy(body.take(length)?).into_owned(),
            Err(_) => "NULL".to_owned(),
        })
    });
    values.collect()
}

fn server_error(mut body: Reader<'_>) -> SqlError {
    let (mut code, mut message) = (&[][..], &[][..]);
    while let Some((field, text)) = body.until_zero().split_first() {
        match field {
            b'C' => code = text,
            b'M' => message = text,
            _ => {}
        }
    }
    SqlError::server(String::from_utf8_lossy(code), message)
}
