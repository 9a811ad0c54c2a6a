//! Connections to other members.

use std::io;
use std::path::Path;
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::files::{self, TlsError};
use super::name::host_of;
use super::rejection_log::RejectionLog;
use super::reload::{Material, Reloadable, Sources};
use super::trusted::AnyCertificateVerifier;
use super::{Side, TlsFiles, TlsLimits, TlsPolicy, cert_and_key_paths};

/// Opens connections to members with `https` URLs.
#[derive(Clone)]
pub struct TlsDialer {
    config: Arc<Reloadable<ClientConfig>>,
    limits: Arc<TlsLimits>,
    refusals: Arc<RejectionLog>,
}

impl TlsDialer {
    /// Reads the files, whose certificate is shown to the other members.
    ///
    /// # Errors
    /// A file is missing or unusable; no authority is given.
    pub(crate) fn open(files: &TlsFiles, policy: TlsPolicy) -> Result<Self, TlsError> {
        let own = cert_and_key_paths(Side::Peer, files)?;
        let authorities = files.trusted_ca_file.clone();
        // As in etcd: self-signed certificates protect against eavesdroppers, not against active attackers.
        let trusts_all = own.is_none() && files.auto;
        if authorities.is_none() && !trusts_all {
            return Err(TlsError::NoAuthority {
                flags: Side::Peer.flag_prefix(),
            });
        }
        let sources = Sources {
            own,
            authorities,
            revocations: files.crl_file.clone(),
        };
        let limits = Arc::new(files.limits.clone());
        let chosen = Arc::clone(&limits);
        let build = move |material: &Material| build_client_config(material, &chosen, policy);
        Ok(Self {
            limits,
            config: Arc::new(Reloadable::new(sources, build)?),
            refusals: Arc::new(RejectionLog::new(Side::Peer)),
        })
    }

    /// Connects to the host and port of a URL, and checks the certificate.
    ///
    /// # Errors
    /// The member cannot be reached, or either side refuses the certificate of the other.
    pub(crate) async fn connect(&self, url: &str) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
        let invalid = || {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{url} is no URL with host and port"),
            )
        };
        let (_, address) = url.split_once("://").ok_or_else(invalid)?;
        let name = ServerName::try_from(host_of(url).ok_or_else(invalid)?).map_err(|_| invalid())?;
        let config = self.config.get().map_err(io::Error::other)?;
        let tcp = TcpStream::connect(address.trim_end_matches('/')).await?;
        tcp.set_nodelay(true)?;
        let stream = TlsConnector::from(config).connect(name, tcp).await?;
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        self.limits.check_allowed_names(shown).map_err(io::Error::other)?;
        Ok(TokioIo::new(stream))
    }

    /// Logs why a connection to a member failed, if TLS is the reason.
    pub(crate) fn log_tls_failure(&self, url: &str, error: &(dyn std::error::Error + 'static)) {
        self.refusals.log_outgoing_failure(url, error);
    }
}

fn build_client_config(material: &Material, limits: &TlsLimits, policy: TlsPolicy) -> Result<ClientConfig, TlsError> {
    let provider = limits.provider()?;
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(limits.versions(policy))
        .map_err(|error| files::unusable_file_error(Path::new("TLS"), &error))?;
    let verifier = material.verifier::<dyn ServerCertVerifier>(|roots| {
        Ok(WebPkiServerVerifier::builder_with_provider(roots, provider).build()?)
    })?;
    let verifier: Arc<dyn ServerCertVerifier> = match verifier {
        Some(verifier) => Arc::new(verifier),
        None => Arc::new(AnyCertificateVerifier),
    };
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);

    let config = material.with_certificate(|chain, key| builder.clone().with_client_auth_cert(chain, key))?;
    let mut config = config.unwrap_or_else(|| builder.with_no_client_auth());
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}
