//! Connections to other members.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::files::{self, Reloadable, TlsError};
use super::name::host_of;
use super::rejection_log::RejectionLog;
use super::trusted::{AnyCertificateVerifier, CaAcceptingVerifier};
use super::{Side, TlsFiles, TlsLimits, TlsPolicy, cert_and_key_paths, read_root_certificates};

/// Opens connections to members with `https` URLs.
#[derive(Clone)]
pub struct TlsDialer {
    config: Arc<Reloadable<Arc<ClientConfig>>>,
    limits: Arc<TlsLimits>,
    refusals: Arc<RejectionLog>,
}

impl TlsDialer {
    /// Reads the files, whose certificate is shown to the other members.
    ///
    /// # Errors
    /// A file is missing or unusable; no authority is given.
    pub fn open(files: &TlsFiles, policy: TlsPolicy) -> Result<Self, TlsError> {
        let own = cert_and_key_paths(Side::Peer, files)?;
        let authorities = files.trusted_ca_file.clone();
        // As in etcd: self-signed certificates protect against eavesdroppers, not against active attackers.
        let trusts_all = own.is_none() && files.auto;
        if authorities.is_none() && !trusts_all {
            return Err(TlsError::NoAuthority {
                flags: Side::Peer.flag_prefix(),
            });
        }
        let paths: Vec<PathBuf> = own
            .iter()
            .flat_map(|(cert, key)| [cert.clone(), key.clone()])
            .chain(authorities.clone())
            .collect();
        let limits = Arc::new(files.limits.clone());
        let chosen = Arc::clone(&limits);
        let read = move || build_client_config(own.as_ref(), authorities.as_deref(), &chosen, policy);
        Ok(Self {
            limits,
            config: Arc::new(Reloadable::new(paths, read)?),
            refusals: Arc::new(RejectionLog::new(Side::Peer)),
        })
    }

    /// Connects to the host and port of a URL, and checks the certificate.
    ///
    /// # Errors
    /// The member cannot be reached, or either side refuses the certificate of the other.
    pub async fn connect(&self, url: &str) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
        let invalid = || {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{url} is no URL with host and port"),
            )
        };
        let (_, address) = url.split_once("://").ok_or_else(invalid)?;
        let name = ServerName::try_from(host_of(url).ok_or_else(invalid)?).map_err(|_| invalid())?;
        let tcp = TcpStream::connect(address.trim_end_matches('/')).await?;
        tcp.set_nodelay(true)?;
        let stream = TlsConnector::from(self.config.get()).connect(name, tcp).await?;
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        self.limits.check_allowed_names(shown).map_err(io::Error::other)?;
        Ok(TokioIo::new(stream))
    }

    /// Logs why a connection to a member failed, if TLS is the reason.
    pub fn log_tls_failure(&self, url: &str, error: &(dyn std::error::Error + 'static)) {
        self.refusals.log_outgoing_failure(url, error);
    }
}

fn build_client_config(
    own: Option<&(PathBuf, PathBuf)>,
    authorities: Option<&Path>,
    limits: &TlsLimits,
    policy: TlsPolicy,
) -> Result<Arc<ClientConfig>, TlsError> {
    let builder = ClientConfig::builder_with_provider(limits.provider()?)
        .with_protocol_versions(limits.versions(policy))
        .map_err(|error| files::unusable_file_error(Path::new("TLS"), &error))?;
    let verifier: Arc<dyn ServerCertVerifier> = match authorities {
        Some(path) => {
            let verifier =
                WebPkiServerVerifier::builder_with_provider(read_root_certificates(path)?, limits.provider()?).build();
            let verifier: Arc<dyn ServerCertVerifier> =
                verifier.map_err(|error| files::unusable_file_error(path, &error))?;
            Arc::new(CaAcceptingVerifier {
                authorities: files::read_certificates(path)?,
                verifier,
            })
        }
        None => Arc::new(AnyCertificateVerifier),
    };
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let mut config = match own {
        None => builder.with_no_client_auth(),
        Some((cert, key)) => {
            let (chain, private) = files::read_cert_and_key(cert, key)?;
            builder
                .with_client_auth_cert(chain, private)
                .map_err(|error| files::key_mismatch_error(cert, key, &error))?
        }
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}
