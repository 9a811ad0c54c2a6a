//! Certificates and keys in files, which may change while the member runs.

use std::fmt::Display;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::rejection_log::{VERSION_1, is_x509_v1_error};

/// An error in the TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// An `https` URL needs a certificate.
    #[error("an https URL needs a certificate: give {flags}cert-file and {flags}key-file, or {flags}auto-tls")]
    NoCertificate {
        /// The prefix of the flags' names.
        flags: &'static str,
    },
    /// Certificate or key is missing.
    #[error("{flags}cert-file and {flags}key-file belong together: give both")]
    HalfCertificate {
        /// The prefix of the flags' names.
        flags: &'static str,
    },
    /// Certificates are required, but no authority is given.
    #[error("certificates cannot be checked: name their authorities with {flags}trusted-ca-file")]
    NoAuthority {
        /// The prefix of the flags' names.
        flags: &'static str,
    },
    /// None of the cipher suites is supported.
    #[error("--cipher-suites names none that there is: {known}")]
    CipherSuites {
        /// The supported ones.
        known: String,
    },
    /// A file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// All users can read a private key. This is logged as a warning.
    #[error(
        "the key in {} can be read by all users (mode {mode:o}): chmod o-r {}",
        path.display(),
        path.display()
    )]
    OpenToOthers {
        /// The file.
        path: PathBuf,
        /// The permissions of the file.
        mode: u32,
    },
    /// A file does not hold the expected content.
    #[error("cannot use {}: {why}", path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// The cause.
        why: String,
    },
}

pub(super) fn unusable_file_error(path: &Path, why: &dyn Display) -> TlsError {
    TlsError::Unusable {
        path: path.to_owned(),
        why: why.to_string(),
    }
}

/// The error for a certificate and key that do not fit.
pub(super) fn key_mismatch_error(cert: &Path, key: &Path, error: &rustls::Error) -> TlsError {
    match error {
        rustls::Error::InconsistentKeys(_) => unusable_file_error(
            key,
            &format_args!("it is not the key of the certificate in {}", cert.display()),
        ),
        error if is_x509_v1_error(error) => unusable_file_error(cert, &format_args!("it is {VERSION_1}")),
        error => unusable_file_error(cert, error),
    }
}

/// Reads the certificates in a file, at least one.
pub(super) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = read(path)?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    match certificates {
        Ok(certificates) if certificates.is_empty() => {
            Err(unusable_file_error(path, &"it holds no certificate in PEM"))
        }
        Ok(certificates) => Ok(certificates),
        Err(error) => Err(unusable_file_error(path, &error)),
    }
}

/// Reads a certificate with its chain, and its key.
pub(super) fn read_cert_and_key(
    cert: &Path,
    key: &Path,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
    let chain = read_certificates(cert)?;
    if let Some(warning) = readable_key_warning(key) {
        tracing::warn!("{warning}");
    }
    let private = PrivateKeyDer::from_pem_slice(&read(key)?).map_err(|error| unusable_file_error(key, &error))?;
    Ok((chain, private))
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    fs::read(path).map_err(|source| read_error(path, source))
}

pub(super) fn read_error(path: &Path, source: io::Error) -> TlsError {
    TlsError::Read {
        path: path.to_owned(),
        source,
    }
}

/// Returns a warning if every user can read a key. Its group may: Kubernetes mounts secrets that way.
pub(super) fn readable_key_warning(key: &Path) -> Option<TlsError> {
    let mode = fs::metadata(key).ok()?.mode() & 0o777;
    (mode & 0o004 != 0).then(|| TlsError::OpenToOthers {
        path: key.to_owned(),
        mode,
    })
}
