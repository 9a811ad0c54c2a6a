//! The start of a connection to MySQL: TLS, and the login methods of `mysql_common`.

use mysql_common::auth::plugins::{AuthProc, ChallengeResponsePlugin as _, Context};
use mysql_common::constants::CapabilityFlags;
use mysql_common::io::ParseBuf;
use mysql_common::packets::{AuthPlugin, AuthSwitchRequest, HandshakePacket, HandshakeResponse, SslRequest};
use mysql_common::proto::MySerialize;

use super::login::MysqlLogin;
use super::wire::{END, MysqlConnection, OK, PACKET_BYTES_MAX, PacketStream};
use crate::Secret;
use crate::net::Tls;
use crate::sql::address::Address;
use crate::sql::settings::TlsMode;
use crate::sql::wire::{
    SqlError, broken_connection_error, malformed_message_error, sanitize_server_text, tls_unsupported_error,
};

/// With `CLIENT_FOUND_ROWS`, an update counts the rows that it matched, instead of those that it changed.
const CAPABILITIES: CapabilityFlags = CapabilityFlags::CLIENT_LONG_PASSWORD
    .union(CapabilityFlags::CLIENT_FOUND_ROWS)
    .union(CapabilityFlags::CLIENT_PROTOCOL_41)
    .union(CapabilityFlags::CLIENT_TRANSACTIONS)
    .union(CapabilityFlags::CLIENT_SECURE_CONNECTION)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH);

const PROTOCOL_VERSION: u8 = 10;
const UTF8MB4: u8 = 45;

/// The first byte of a packet that continues the exchange of a login method.
const MORE_DATA: u8 = 1;

/// Maximum number of the server's packets in a login: a switch of the method, two challenges, and the result.
const STEPS_MAX: usize = 4;

/// The user's requirements for a connection.
pub(in crate::sql) struct SecurityOptions {
    pub mode: TlsMode,
    /// `None` if TLS is disabled.
    pub tls: Option<Tls>,
    /// True if the user has allowed `mysql_clear_password`.
    pub allows_cleartext: bool,
    /// The server's RSA key, with which the password is encrypted if there is no TLS.
    pub server_key: Option<String>,
    pub may_request_key: bool,
}

pub(super) async fn connect(login: &MysqlLogin, address: &Address) -> Result<MysqlConnection, SqlError> {
    let mut packets = PacketStream::new(address.dial(&login.endpoint).await?);
    let greeting = packets.receive().await?;
    let greeting = parse_greeting(&greeting).ok_or_else(malformed_message_error)?;

    let security = &login.security;
    let is_offered = greeting.capabilities().contains(CapabilityFlags::CLIENT_SSL);
    let is_required = security.mode >= TlsMode::Require;
    if is_required && !is_offered {
        return Err(tls_unsupported_error());
    }
    let tls = security
        .tls
        .as_ref()
        .filter(|_| is_required || is_offered && !address.is_socket());

    let mut capabilities = CAPABILITIES;
    capabilities.set(CapabilityFlags::CLIENT_SSL, tls.is_some());
    capabilities.set(CapabilityFlags::CLIENT_CONNECT_WITH_DB, login.database.is_some());
    if let Some(tls) = tls {
        let request = SslRequest::new(capabilities, PACKET_BYTES_MAX as u32, UTF8MB4);
        packets.send(&encode_packet(&request)).await?;
        packets.stream = tls.handshake(address.host(), packets.stream).await?.stream;
    }

    let mut credentials = Credentials {
        login,
        nonce: greeting.nonce(),
        is_encrypted: tls.is_some(),
        is_socket: address.is_socket(),
    };
    // The server switches to the user's method if it is another one.
    let plugin = greeting
        .auth_plugin()
        .filter(|plugin| *plugin == AuthPlugin::CachingSha2Password);
    let plugin = plugin.unwrap_or(AuthPlugin::MysqlNativePassword);
    let mut method = credentials.select_auth_method(&plugin)?;
    let response = HandshakeResponse::new(
        credentials.respond_to_challenge(&mut method, &credentials.nonce)?,
        // Any version since this one selects utf8mb4.
        (5, 5, 3),
        Some(login.user.as_bytes()),
        login.database.as_ref().map(String::as_bytes),
        Some(plugin),
        capabilities,
        None,
        PACKET_BYTES_MAX as u32,
    );
    packets.send(&encode_packet(&response)).await?;

    for _ in 0..STEPS_MAX {
        let packet = packets.receive().await?;
        let response = match &packet[..] {
            [OK, ..] => return Ok(MysqlConnection::new(packets.stream)),
            [END, ..] => {
                let switch: AuthSwitchRequest<'_> =
                    ParseBuf(&packet).parse(()).map_err(|_| malformed_message_error())?;
                method = credentials.select_auth_method(&switch.auth_plugin())?;
                credentials.nonce = switch.plugin_data().to_vec();
                credentials.respond_to_challenge(&mut method, &credentials.nonce)?
            }
            [MORE_DATA, challenge @ ..] => credentials.respond_to_challenge(&mut method, challenge)?,
            _ => break,
        };
        if let Some(response) = response {
            packets.send(&response).await?;
        }
    }
    Err(malformed_message_error())
}

fn parse_greeting(packet: &[u8]) -> Option<HandshakePacket<'_>> {
    let version_length = packet.iter().position(|byte| *byte == 0)?;
    // The library's arithmetic overflows on some lengths of the nonce that no server sends.
    let nonce_length = *packet.get(version_length + 21)?;
    let is_plausible = packet[0] == PROTOCOL_VERSION && nonce_length < 0x80;
    is_plausible.then(|| ParseBuf(packet).parse(()).ok()).flatten()
}

fn encode_packet(packet: &impl MySerialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    packet.serialize(&mut bytes);
    bytes
}

/// The inputs of a login method.
struct Credentials<'a> {
    login: &'a MysqlLogin,
    nonce: Vec<u8>,
    is_encrypted: bool,
    is_socket: bool,
}

impl Credentials<'_> {
    /// Returns the method that the server asks for, unless it would expose the password.
    fn select_auth_method(&self, plugin: &AuthPlugin<'_>) -> Result<AuthProc, SqlError> {
        let security = &self.login.security;
        let is_server_known = self.is_socket || security.mode >= TlsMode::VerifyCa;
        if *plugin == AuthPlugin::MysqlClearPassword && !security.allows_cleartext && !is_server_known {
            return Err(broken_connection_error(
                "the server requests the password in clear text; verify the server with ssl-mode=verify-ca, or add \
                 enable-cleartext-plugin=on",
            ));
        }

        let is_usable = !matches!(plugin, AuthPlugin::MysqlOldPassword | AuthPlugin::Parsec);
        AuthProc::init(plugin).ok().filter(|_| is_usable).ok_or_else(|| {
            let name = sanitize_server_text(&String::from_utf8_lossy(plugin.as_bytes()));
            broken_connection_error(format!(
                "the login plugin {name} is not supported; use an account with another one"
            ))
        })
    }

    /// Returns the next packet of a method, if it has one.
    fn respond_to_challenge(&self, method: &mut AuthProc, challenge: &[u8]) -> Result<Option<Vec<u8>>, SqlError> {
        let response = method.run(self, challenge);
        let response =
            response.map_err(|error| broken_connection_error(format!("the login method failed: {error}")))?;

        let requests_key = matches!(
            (&*method, response.data()),
            (AuthProc::CachingSha2Password(_), Some([2])) | (AuthProc::Sha256Password(_), Some([1]))
        );
        if requests_key && !self.login.security.may_request_key {
            return Err(broken_connection_error(
                "the login needs TLS, the server's public key, or get-server-public-key=true",
            ));
        }
        Ok(response.data().map(Vec::from))
    }
}

impl Context for &Credentials<'_> {
    fn pass(&self) -> &[u8] {
        self.login.password.as_ref().map_or("", Secret::expose).as_bytes()
    }

    fn is_ipc_transport(&self) -> bool {
        self.is_socket
    }

    fn is_tls_transport(&self) -> bool {
        self.is_encrypted
    }

    fn scramble(&self) -> &[u8] {
        &self.nonce
    }

    fn server_key_pem(&self) -> Option<&[u8]> {
        self.login.security.server_key.as_ref().map(String::as_bytes)
    }
}
