//! The connection strings of servers. Neither their text nor their errors contain a secret.

mod parse;
#[cfg(all(test, feature = "postgres", feature = "mysql"))]
mod tests;

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tribunal_secrets::Secret;

pub(crate) use self::parse::{is_go_dsn, split_keyword_value};
use crate::redact::has_secret;

/// A parameter is secret if its name contains one of these words.
const SECRET_WORDS: [&str; 6] = ["pass", "pwd", "secret", "token", "access", "scram"];

/// The parameters that have such a word, but are settings that a repeated run needs.
const PUBLIC_NAMES: [&str; 2] = ["passfile", "allowcleartextpasswords"];

/// The characters that are encoded in a user name.
const IN_USER: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The characters that are encoded in a path or a parameter.
const IN_PATH: &AsciiSet = &IN_USER.remove(b'/').remove(b':').remove(b',');

/// A connection string as `scheme://user:password@host:port/path?name=value`, with every part decoded.
///
/// An address that is not one host and one port, such as a list or a Unix socket, is in the parameters `host` and `port`.
#[derive(Clone, PartialEq, Eq)]
pub struct Url {
    /// The scheme, in lowercase and without the name of a driver.
    pub scheme: String,
    /// The user name.
    pub user: Option<String>,
    /// The password.
    pub password: Option<Secret>,
    /// The host, without the brackets of an IPv6 address. It may be empty.
    pub host: String,
    /// The port.
    pub port: Option<u16>,
    /// The path, without its first slash.
    pub path: String,
    /// The whole scheme, such as `jdbc:postgresql`. Some parameters mean different things to different drivers.
    pub(crate) full_scheme: String,
    /// The names and the values of the parameters, any of which may be a password.
    parameters: Vec<(String, Secret)>,
}

/// A mistake in a URL. It quotes no part that could be a piece of a badly encoded password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The scheme is missing or unknown.
    #[error("the URL must start with {}", format_supported_schemes())]
    Scheme,
    /// The host or the port is invalid.
    #[error("the URL must have a host name or an IP address, and a port from 1 to 65535")]
    Address,
    /// A reserved character is not encoded, or an encoded one is not UTF-8.
    #[error(
        "the URL is not encoded correctly; write user:password@host and ?a=1&b=2, and inside each part, \
         write @ / ? # ; % as %40 %2F %3F %23 %3B %25"
    )]
    Encoding,
    /// The client does not know a parameter. The text names it, if that is safe, and gives the remedy.
    #[error("the URL has an unknown parameter {0}")]
    Parameter(String),
}

fn format_supported_schemes() -> String {
    let schemes: Vec<String> = crate::APIS.iter().map(|api| format!("{}://", api.schemes[0])).collect();
    schemes.join(" or ")
}

impl Url {
    /// Returns the last value of a parameter. Names match in any case, and with or without `-` and `_`.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        let found = self.parameters().filter(|(own, _)| is_same_name(own, name)).last();
        found.map(|(_, value)| value)
    }

    /// Returns the names and the values of all parameters, in order.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = (&str, &str)> {
        self.parameters.iter().map(|(name, value)| (&**name, value.expose()))
    }

    /// Checks that the URL has no other parameters than these.
    ///
    /// # Errors
    /// Returns an error that lists them.
    pub(crate) fn accept_only(&self, names: &[&str]) -> Result<(), UrlError> {
        let is_known = |own: &str| names.iter().any(|name| is_same_name(own, name));
        match self.parameters().position(|(own, _)| !is_known(own)) {
            Some(index) => {
                Err(self.unknown_parameter_error(index, &format!("the known ones are {}", names.join(", "))))
            }
            None => Ok(()),
        }
    }

    /// Returns the error for the parameter at `index`.
    pub(crate) fn unknown_parameter_error(&self, index: usize, remedy: &str) -> UrlError {
        // A password with an unencoded `&` or space looks like two parameters.
        let follows_secret = index > 0 && is_secret_parameter(&self.parameters[index - 1].0);
        UrlError::Parameter(match follows_secret {
            true => format!("right after its password; encode or quote the password, or else {remedy}"),
            false => format!("{:?}; {remedy}", self.parameters[index].0),
        })
    }
}

/// Returns true if the parameter with this name, which may be encoded, holds a secret.
pub(crate) fn is_secret_parameter(name: &str) -> bool {
    let name = percent_decode_str(name).decode_utf8_lossy().to_lowercase();
    SECRET_WORDS.iter().any(|word| name.contains(word)) && !PUBLIC_NAMES.contains(&name.as_str())
}

/// Returns true if two names differ only in their case, or in `-` and `_`. Drivers spell one setting in all these ways.
pub(crate) fn is_same_name(one: &str, other: &str) -> bool {
    let letters = |name: &str| name.replace(['-', '_'], "");
    letters(one).eq_ignore_ascii_case(&letters(other))
}

/// Writes the URL without its secrets.
impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://", self.full_scheme)?;
        // The user of an object store is its access key.
        if let Some(user) = self.user.as_ref().filter(|_| self.scheme != "s3") {
            write!(f, "{}@", utf8_percent_encode(user, IN_USER))?;
        }
        match self.host.contains(':') {
            true => write!(f, "[{}]", self.host)?,
            false => f.write_str(&self.host)?,
        }
        if let Some(port) = self.port {
            write!(f, ":{port}")?;
        }
        if !self.path.is_empty() {
            write!(f, "/{}", utf8_percent_encode(&self.path, IN_PATH))?;
        }

        let is_public = |(name, value): &(&str, &str)| !is_secret_parameter(name) && !has_secret(value);
        for (index, (name, value)) in self.parameters().filter(is_public).enumerate() {
            let [name, value] = [name, value].map(|text| utf8_percent_encode(text, IN_PATH));
            write!(f, "{}{name}={value}", if index == 0 { '?' } else { '&' })?;
        }
        Ok(())
    }
}

impl fmt::Debug for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
