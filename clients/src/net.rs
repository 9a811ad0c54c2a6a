//! Connections with and without TLS.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::ClientError;

/// The files in which Linux distributions keep the certificates that they trust.
const SYSTEM_ROOTS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Maximum size of a file with credentials or certificates.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The operations of a connection.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A connection, which may be encrypted.
pub type Stream = Box<dyn Io>;

/// The checks of a server's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    /// Any certificate is accepted.
    None,
    /// A trusted authority must have signed it.
    Authority,
    /// It must also name the host.
    Full,
}

/// The TLS settings for a server.
#[derive(Clone)]
pub struct Tls(TlsConnector);

impl Tls {
    /// Reads the certificates in `roots`, or else those that the system trusts. `identity` has the files of the
    /// client's certificate and key.
    ///
    /// # Errors
    /// Returns an error if a file cannot be read, or is not in PEM format.
    pub fn new(
        verification: Verification,
        roots: Option<&Path>,
        identity: Option<(&Path, &Path)>,
    ) -> Result<Self, ClientError> {
        let invalid = |error: rustls::Error| ClientError::Setting(format!("invalid TLS settings: {error}"));
        #[expect(deprecated, reason = "the other provider needs a C++ compiler")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut verifier = Verifier {
            verification,
            roots: RootCertStore::empty(),
            algorithms: provider.signature_verification_algorithms,
        };
        if verification != Verification::None {
            let path = roots.map_or_else(system_roots, Path::to_owned);
            verifier.roots.add_parsable_certificates(certificates(&path)?);
        }
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.map_err(invalid)?.dangerous();
        let builder = builder.with_custom_certificate_verifier(Arc::new(verifier));
        let config = match identity {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => {
                let missing = |_| ClientError::Setting(format!("{} has no unencrypted PEM key", key.display()));
                let key = PrivateKeyDer::from_pem_slice(read_file(key)?.as_bytes()).map_err(missing)?;
                let config = builder.with_client_auth_cert(certificates(certificate)?, key);
                config.map_err(invalid)?
            }
        };
        Ok(Self(Arc::new(config).into()))
    }

    /// Performs the handshake.
    ///
    /// # Errors
    /// Returns an error if it fails.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Box::new(self.0.connect(name, stream).await?))
    }
}

fn system_roots() -> PathBuf {
    let found = SYSTEM_ROOTS.into_iter().find(|path| Path::new(path).exists());
    std::env::var_os("SSL_CERT_FILE").map_or_else(|| found.unwrap_or(SYSTEM_ROOTS[0]).into(), PathBuf::from)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, ClientError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(read_file(path)?.as_bytes()).collect();
    let found = found.ok().filter(|found| !found.is_empty());
    found.ok_or_else(|| ClientError::Setting(format!("{} has no PEM certificate", path.display())))
}

/// Reads a file with credentials or certificates, in bounded memory.
///
/// # Errors
/// Returns an error if it cannot be read, or is not text.
pub fn read_file(path: &Path) -> Result<String, ClientError> {
    let text = std::fs::File::open(path).and_then(|file| io::read_to_string(io::Read::take(file, FILE_BYTES_MAX)));
    text.map_err(|error| ClientError::Setting(format!("cannot read {}: {error}", path.display())))
}

/// Reads `length` bytes. Memory grows only with the bytes that arrive, so a wrong length allocates nothing.
///
/// # Errors
/// Returns an error if the connection ends before that.
pub async fn read_bytes(stream: &mut impl Io, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(length.min(1 << 12));
    match stream.take(length as u64).read_to_end(&mut bytes).await? == length {
        true => Ok(bytes),
        false => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Applies a [`Verification`]. The drivers of SQL databases encrypt without verifying by default.
#[derive(Debug)]
struct Verifier {
    verification: Verification,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.verification != Verification::None {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
            if self.verification == Verification::Full {
                verify_server_name(&parsed, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.verification {
            // A signature of an untrusted key proves nothing, and many servers have X.509 v1 certificates that rustls
            // cannot parse.
            Verification::None => Ok(HandshakeSignatureValid::assertion()),
            _ => verify_tls12_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.verification {
            Verification::None => Ok(HandshakeSignatureValid::assertion()),
            _ => verify_tls13_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
