//! TLS for clients, and between members.
//!
//! Each side has a certificate with its key, and optionally authorities that must have signed the other side's
//! certificate. The files are read again when they have changed, so a certificate is renewed without a restart.
//! A refused connection is logged with the reason.
//!
//! Source: etcd's documentation, "Transport security model"; `client/pkg/transport/listener.go`.

mod address;
mod auto_tls;
mod connection;
mod dial;
mod files;
mod incoming;
mod limits;
mod name;
mod rejection_log;
mod reload;
mod revocation;
mod trusted;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};

use name::host_of;
use reload::{Material, Reloadable, Sources};

pub(crate) use connection::Connection;
pub(crate) use dial::TlsDialer;
pub(crate) use files::TlsError;
pub(super) use incoming::accept_connections;
pub use limits::{TlsLimits, TlsPolicy};

/// The certificates of one side; the fields have the meaning of etcd's flags, which have the prefix `peer-` between
/// members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate and its chain, as PEM.
    pub cert_file: Option<PathBuf>,
    /// Its private key, as PEM. The member warns if all users can read the file.
    pub key_file: Option<PathBuf>,
    /// Authorities that sign the certificates of the other side, as PEM.
    pub trusted_ca_file: Option<PathBuf>,
    /// Certificates that these authorities have revoked, as PEM or DER.
    pub crl_file: Option<PathBuf>,
    /// True if clients need a certificate signed by these authorities.
    pub client_cert_auth: bool,
    /// True if a self-signed certificate is generated when no files are given.
    pub auto: bool,
    /// Restrictions on connections with valid certificates.
    pub limits: TlsLimits,
}

impl TlsFiles {
    /// Returns true if any certificates are configured.
    pub(super) fn has_certificates(&self) -> bool {
        self.auto || self.client_cert_auth || self.cert_file.is_some() || self.trusted_ca_file.is_some()
    }
}

/// The connections that certificates are for: those of clients or those of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// Connections of clients.
    Client,
    /// Connections between members.
    Peer,
}

impl Side {
    /// Returns the prefix of the flags' names.
    fn flag_prefix(self) -> &'static str {
        match self {
            Self::Client => "--",
            Self::Peer => "--peer-",
        }
    }
}

/// The TLS configuration of a listener.
#[derive(Clone)]
pub(crate) struct Acceptor {
    config: Arc<Reloadable<rustls::ServerConfig>>,
    limits: Arc<TlsLimits>,
    /// True if a certificate must name the address that its connection comes from.
    checks_address: bool,
}

/// Protocols that both servers support.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

impl Acceptor {
    /// Reads the files. A generated certificate is kept in `folder`, and is valid for the hosts of `urls`.
    ///
    /// # Errors
    /// A file is missing or unusable.
    pub(crate) fn open(
        side: Side,
        files: &TlsFiles,
        policy: TlsPolicy,
        folder: &Path,
        urls: &[String],
    ) -> Result<Self, TlsError> {
        let (cert, key) = match cert_and_key_paths(side, files)? {
            Some(own) => own,
            None if files.auto => {
                let hosts = urls.iter().filter_map(|url| host_of(url));
                auto_tls::ensure_certificate(folder, hosts)?
            }
            None => {
                return Err(TlsError::NoCertificate {
                    flags: side.flag_prefix(),
                });
            }
        };
        let sources = Sources {
            own: Some((cert.clone(), key)),
            authorities: files.trusted_ca_file.clone(),
            revocations: files.crl_file.clone(),
        };
        if (files.client_cert_auth || sources.revocations.is_some()) && sources.authorities.is_none() {
            return Err(TlsError::NoAuthority {
                flags: side.flag_prefix(),
            });
        }

        let limits = Arc::new(files.limits.clone());
        let provider = limits.provider()?;
        let versions = limits.versions(policy);
        let build = move |material: &Material| {
            let builder = rustls::ServerConfig::builder_with_provider(Arc::clone(&provider))
                .with_protocol_versions(versions)
                .map_err(|error| files::unusable_file_error(&cert, &error))?;
            let verifier = material
                .verifier(|roots| WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider)).build())?;
            // Authorities alone make a certificate mandatory, as in etcd.
            let builder = match verifier {
                None => builder.with_no_client_auth(),
                Some(verifier) => builder.with_client_cert_verifier(Arc::new(verifier)),
            };

            let config = material.with_certificate(|chain, key| builder.with_single_cert(chain, key))?;
            let mut config = config.ok_or(TlsError::NoCertificate {
                flags: side.flag_prefix(),
            })?;
            config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).into();
            // A resumed session would not check again whether the client's certificate is still valid.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            Ok(config)
        };
        Ok(Self {
            config: Arc::new(Reloadable::new(sources, build)?),
            limits,
            checks_address: side == Side::Peer && !policy.skips_address_check,
        })
    }

    /// Returns the configuration for the next connection.
    fn config(&self) -> io::Result<Arc<rustls::ServerConfig>> {
        self.config.get().map_err(io::Error::other)
    }
}

/// Returns certificate and key, or `None` if neither is given.
fn cert_and_key_paths(side: Side, files: &TlsFiles) -> Result<Option<(PathBuf, PathBuf)>, TlsError> {
    match (&files.cert_file, &files.key_file) {
        (Some(cert), Some(key)) => Ok(Some((cert.clone(), key.clone()))),
        (None, None) => Ok(None),
        _ => Err(TlsError::HalfCertificate {
            flags: side.flag_prefix(),
        }),
    }
}

#[expect(deprecated, reason = "the other provider needs a C++ compiler")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

#[cfg(test)]
mod tests;
