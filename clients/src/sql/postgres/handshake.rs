//! The start of a connection to PostgreSQL: TLS, and the authentication methods of `postgres-protocol`.

use bytes::BytesMut;
use fallible_iterator::FallibleIterator as _;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use postgres_protocol::message::backend::{AuthenticationSaslBody, Message};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::login::PostgresLogin;
use super::wire::{PostgresConnection, server_error};
use crate::net::{Stream, Tls};
use crate::sql::settings::TlsMode;
use crate::sql::wire::{Login as _, SqlError, broken_connection_error, malformed_message_error, tls_unsupported_error};
use crate::{ClientError, Secret};

/// The user's requirements for a connection.
pub(in crate::sql) struct SecurityOptions {
    pub mode: TlsMode,
    /// `None` if TLS is disabled.
    pub tls: Option<Tls>,
    #[cfg(test)]
    pub tls_options: crate::net::TlsOptions,
    /// True if the TLS handshake starts without a request for it.
    pub is_direct: bool,
    pub binding: ChannelBindingMode,
    pub methods: Vec<AuthMethod>,
}

/// The values of `channel_binding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sql) enum ChannelBindingMode {
    Disable,
    Prefer,
    Require,
}

/// An authentication method, under its name in `require_auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sql) struct AuthMethod(&'static str);

impl AuthMethod {
    const NONE: Self = Self("none");
    const PASSWORD: Self = Self("password");
    const MD5: Self = Self("md5");
    const SCRAM: Self = Self("scram-sha-256");
    const ALL: [Self; 7] = [
        Self::NONE,
        Self::PASSWORD,
        Self::MD5,
        Self::SCRAM,
        Self("gss"),
        Self("sspi"),
        Self("oauth"),
    ];

    /// Returns the methods in a list, or the other ones if each entry starts with `!`.
    pub(crate) fn parse_allowed_list(list: Option<&str>) -> Result<Vec<Self>, ClientError> {
        let Some(list) = list else { return Ok(Self::ALL.into()) };
        let negation = if list.starts_with('!') { "!" } else { "" };
        let named = |entry: &str| {
            Self::ALL
                .into_iter()
                .find(|one| entry.strip_prefix(negation) == Some(one.0))
        };
        let listed: Option<Vec<Self>> = list.split(',').map(named).collect();
        let listed = listed.ok_or_else(|| {
            ClientError::Setting(
                "`require_auth` must list methods such as scram-sha-256, or negate all with !".to_owned(),
            )
        })?;
        Ok(Vec::from_iter(
            Self::ALL
                .into_iter()
                .filter(|one| listed.contains(one) == negation.is_empty()),
        ))
    }
}

/// Logs in at one address. Like libpq, the modes `allow` and `prefer` try the other kind of connection after a failure.
pub(super) async fn connect(login: &PostgresLogin, index: usize) -> Result<PostgresConnection, SqlError> {
    let security = &login.security;
    let tls = security
        .tls
        .as_ref()
        .filter(|_| !login.candidates.addresses[index].is_socket());
    let (first, second) = match security.mode {
        TlsMode::Allow => (None, tls),
        _ => (tls, None),
    };

    let mut handshake = Handshake::new(login, index);
    let error = match handshake.run(first).await {
        Ok(wire) => return Ok(wire),
        Err(error) => error,
    };
    let has_alternative = match security.mode {
        TlsMode::Allow => second.is_some() && matches!(error, SqlError::Server { .. }),
        TlsMode::Prefer => handshake.has_started_tls,
        _ => false,
    };
    // A wrong password is not sent twice, and never without TLS after it was sent with it.
    if !has_alternative || error.is_one_of(&["28P01"]) {
        return Err(error);
    }

    Handshake::new(login, index)
        .run(second)
        .await
        .map_err(|again| match again.to_string() == error.to_string() {
            true => error,
            false => broken_connection_error(format!(
                "{error}; {} TLS: {again}",
                if second.is_some() { "with" } else { "without" }
            )),
        })
}

/// One attempt to log in.
struct Handshake<'a> {
    login: &'a PostgresLogin,
    /// The index of the address.
    index: usize,
    has_started_tls: bool,
    /// The value for channel binding, if the connection and the settings allow it.
    certificate_hash: Option<Vec<u8>>,
}

impl<'a> Handshake<'a> {
    fn new(login: &'a PostgresLogin, index: usize) -> Self {
        Self {
            login,
            index,
            has_started_tls: false,
            certificate_hash: None,
        }
    }

    async fn run(&mut self, tls: Option<&Tls>) -> Result<PostgresConnection, SqlError> {
        let login = self.login;
        let address = &login.candidates.addresses[self.index];
        let mut stream = address.dial(&login.endpoint).await?;
        if let Some(tls) = tls {
            self.has_started_tls = login.security.is_direct || request_tls(&mut stream).await?;
            if self.has_started_tls {
                let encrypted = tls.handshake(address.host(), stream).await?;
                self.certificate_hash = encrypted
                    .certificate_hash
                    .filter(|_| login.security.binding != ChannelBindingMode::Disable);
                stream = encrypted.stream;
            } else if login.security.mode >= TlsMode::Require {
                return Err(tls_unsupported_error());
            }
        }

        let mut wire = PostgresConnection::new(stream);
        let parameters = Vec::from_iter(login.parameters.iter().map(|(name, value)| (*name, value.as_str())));
        wire.send(|buffer| frontend::startup_message(parameters, buffer))
            .await?;
        self.authenticate(&mut wire).await?;
        wire.read_response().await?;
        Ok(wire)
    }

    async fn authenticate(&mut self, wire: &mut PostgresConnection) -> Result<(), SqlError> {
        match next_auth_request(wire).await? {
            Message::AuthenticationOk => return self.check_method_allowed(AuthMethod::NONE, false),
            Message::AuthenticationCleartextPassword => {
                self.check_method_allowed(AuthMethod::PASSWORD, false)?;
                let password = self.password()?;
                wire.send(|buffer| frontend::password_message(password, buffer)).await?;
            }
            Message::AuthenticationMd5Password(request) => {
                self.check_method_allowed(AuthMethod::MD5, false)?;
                let hash = md5_hash(self.login.user.as_bytes(), self.password()?, request.salt());
                wire.send(|buffer| frontend::password_message(hash.as_bytes(), buffer))
                    .await?;
            }
            Message::AuthenticationSasl(request) => self.authenticate_with_scram(wire, &request).await?,
            Message::AuthenticationGss | Message::AuthenticationSspi => return Err(unsupported_method_error()),
            _ => return Err(malformed_message_error()),
        }

        match next_auth_request(wire).await? {
            Message::AuthenticationOk => Ok(()),
            _ => Err(malformed_message_error()),
        }
    }

    async fn authenticate_with_scram(
        &mut self,
        wire: &mut PostgresConnection,
        request: &AuthenticationSaslBody,
    ) -> Result<(), SqlError> {
        let offered: Vec<&str> = request.mechanisms().collect()?;
        let (mechanism, binding) = match self.certificate_hash.take() {
            Some(hash) if offered.contains(&SCRAM_SHA_256_PLUS) => {
                (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash))
            }
            _ if !offered.contains(&SCRAM_SHA_256) => return Err(unsupported_method_error()),
            // This lets the server detect that someone has removed its offer.
            Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
            None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
        };
        self.check_method_allowed(AuthMethod::SCRAM, mechanism == SCRAM_SHA_256_PLUS)?;

        let mut scram = ScramSha256::new(self.password()?, binding);
        wire.send(|buffer| frontend::sasl_initial_response(mechanism, scram.message(), buffer))
            .await?;
        let Message::AuthenticationSaslContinue(challenge) = next_auth_request(wire).await? else {
            return Err(malformed_message_error());
        };

        scram.update(challenge.data())?;
        wire.send(|buffer| frontend::sasl_response(scram.message(), buffer))
            .await?;
        let Message::AuthenticationSaslFinal(proof) = next_auth_request(wire).await? else {
            return Err(malformed_message_error());
        };
        Ok(scram.finish(proof.data())?)
    }

    /// Checks a method against the user's requirements. It must precede every use of the password.
    fn check_method_allowed(&self, method: AuthMethod, is_bound: bool) -> Result<(), SqlError> {
        let security = &self.login.security;
        if security.binding == ChannelBindingMode::Require && !is_bound {
            return Err(broken_connection_error(
                "channel_binding=require needs a SCRAM login over TLS, which this connection does not have",
            ));
        }
        match security.methods.contains(&method) {
            true => Ok(()),
            false => Err(broken_connection_error(format!(
                "require_auth does not allow the server's method, {}",
                method.0
            ))),
        }
    }

    fn password(&self) -> Result<&'a [u8], SqlError> {
        let password = self.login.passwords[self.index].as_ref().map(Secret::expose);
        password.map(str::as_bytes).ok_or_else(|| {
            let notices = self.login.notices().iter().map(|notice| format!(" ({notice})"));
            let notices: String = notices.collect();
            broken_connection_error(format!(
                "the server requires a password; set PGPASSWORD, or add it to ~/.pgpass{notices}"
            ))
        })
    }
}

fn unsupported_method_error() -> SqlError {
    broken_connection_error(
        "the server requires GSSAPI, SSPI or OAuth; use an account with a password or a certificate",
    )
}

/// Returns true if the server agrees to start TLS.
async fn request_tls(stream: &mut Stream) -> Result<bool, SqlError> {
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    stream.write_all(&request).await?;
    match stream.read_u8().await? {
        b'S' => Ok(true),
        b'N' => Ok(false),
        // The text is not shown, since the sender is not authenticated yet.
        b'E' => Err(broken_connection_error(
            "the server responded to the TLS request with an error; see its log",
        )),
        _ => Err(malformed_message_error()),
    }
}

async fn next_auth_request(wire: &mut PostgresConnection) -> Result<Message, SqlError> {
    loop {
        match wire.receive().await?.0 {
            Message::ErrorResponse(error) => return Err(server_error(&error)),
            Message::NoticeResponse(_) => {}
            message => return Ok(message),
        }
    }
}
