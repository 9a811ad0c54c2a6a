//! Certificates and keys in files, which may change while the member runs.

use std::fmt::Display;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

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

/// Reads the certificate revocation lists in a file; a file without PEM is one list, as in etcd.
pub(super) fn read_revocation_lists(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    let text = read(path)?;
    let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(&text).collect();
    match lists {
        Ok(lists) if lists.is_empty() => Ok(vec![text.into()]),
        Ok(lists) => Ok(lists),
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

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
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

/// A value that is read from files, and again when they have changed.
pub(super) struct Reloadable<T> {
    paths: Vec<PathBuf>,
    read: Box<dyn Fn() -> Result<T, TlsError> + Send + Sync>,
    present: Mutex<(Vec<Option<FileVersion>>, T)>,
}

/// Distinguishes versions of a file: its modification time, length and inode number.
type FileVersion = (i64, i64, u64, u64);

impl<T: Clone> Reloadable<T> {
    pub fn new(
        paths: Vec<PathBuf>,
        read: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        // Taken before the files are read, so that a concurrent change is noticed later.
        let stamps = file_versions(&paths);
        let value = read()?;
        Ok(Self {
            paths,
            read: Box::new(read),
            present: Mutex::new((stamps, value)),
        })
    }

    /// Returns the current value, or the last usable one. The files are checked on each call, which costs a
    /// microsecond, little compared with the cryptography of a connection.
    pub fn get(&self) -> T {
        let mut present = self.present.lock().unwrap_or_else(PoisonError::into_inner);
        let stamps = file_versions(&self.paths);
        if stamps != present.0 {
            match (self.read)() {
                Ok(value) => {
                    present.1 = value;
                    tracing::info!("read again: {}", self.format_paths());
                }
                // They may not match while both are being replaced.
                Err(error) => tracing::warn!("the certificate before stays in use: {error}"),
            }
            present.0 = stamps;
        }
        present.1.clone()
    }

    fn format_paths(&self) -> String {
        let names = self.paths.iter().map(|path| path.display().to_string());
        names.collect::<Vec<_>>().join(", ")
    }
}

fn file_versions(paths: &[PathBuf]) -> Vec<Option<FileVersion>> {
    let stamp = |path: &PathBuf| {
        let metadata = fs::metadata(path).ok()?;
        Some((metadata.mtime(), metadata.mtime_nsec(), metadata.len(), metadata.ino()))
    };
    paths.iter().map(stamp).collect()
}
