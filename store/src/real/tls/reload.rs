//! A TLS configuration that follows its files.
//!
//! A certificate and its key may not match while both are being replaced, so the last usable ones stay in use. An
//! unusable revocation list rejects all new connections instead, because it may name any of them.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::VerifierBuilderError;
use rustls::{Error, RootCertStore};

use super::files::{self, TlsError};
use super::revocation::Revocations;
use super::trusted::CaAcceptingVerifier;

/// The files of one configuration.
pub(super) struct Sources {
    /// The member's certificate and its key.
    pub own: Option<(PathBuf, PathBuf)>,
    pub authorities: Option<PathBuf>,
    pub revocations: Option<PathBuf>,
}

/// The content of the [`Sources`].
pub(super) struct Material {
    own: Option<OwnCertificate>,
    authorities: Option<(PathBuf, Vec<CertificateDer<'static>>)>,
    revocations: Revocations,
}

struct OwnCertificate {
    cert_file: PathBuf,
    key_file: PathBuf,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

type Builder<T> = Box<dyn Fn(&Material) -> Result<T, TlsError> + Send + Sync>;

/// A configuration that is built from files, and again when they have changed.
pub(super) struct Reloadable<T> {
    sources: Sources,
    build: Builder<T>,
    loaded: Mutex<Loaded<T>>,
}

struct Loaded<T> {
    versions: Vec<Option<FileVersion>>,
    material: Material,
    config: Arc<T>,
}

/// Distinguishes versions of a file: the time of its last change, its length and its inode number.
type FileVersion = (i64, i64, u64, u64);

impl<T> Reloadable<T> {
    pub(crate) fn new(
        sources: Sources,
        build: impl Fn(&Material) -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        // Taken before the files are read, so that a concurrent change is noticed later.
        let versions = sources.versions();
        let material = sources.read(sources.read_revocations()?)?;
        let config = Arc::new(build(&material)?);
        Ok(Self {
            sources,
            build: Box::new(build),
            loaded: Mutex::new(Loaded {
                versions,
                material,
                config,
            }),
        })
    }

    /// Returns the configuration for the next connection. The files are checked on each call, which costs a
    /// microsecond, little compared with the cryptography of a connection.
    pub(crate) fn get(&self) -> Result<Arc<T>, TlsError> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let versions = self.sources.versions();
        if versions == loaded.versions {
            return Ok(Arc::clone(&loaded.config));
        }

        let revocations = self.sources.read_revocations()?;
        let renewed = self.sources.read(revocations.clone());
        match renewed.and_then(|material| Ok(((self.build)(&material)?, material))) {
            Ok((config, material)) => {
                loaded.config = Arc::new(config);
                loaded.material = material;
                let names: Vec<_> = self.sources.paths().map(|path| path.display().to_string()).collect();
                tracing::info!("read again: {}", names.join(", "));
            }
            Err(error) => {
                loaded.material.revocations = revocations;
                loaded.config = Arc::new((self.build)(&loaded.material)?);
                tracing::warn!("the certificate before stays in use: {error}");
            }
        }
        loaded.versions = versions;
        Ok(Arc::clone(&loaded.config))
    }
}

impl Sources {
    fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        let own = self.own.iter().flat_map(|(cert, key)| [cert, key]);
        own.chain(&self.authorities).chain(&self.revocations)
    }

    fn versions(&self) -> Vec<Option<FileVersion>> {
        let version = |path| {
            let metadata = fs::metadata(path).ok()?;
            Some((metadata.ctime(), metadata.ctime_nsec(), metadata.len(), metadata.ino()))
        };
        self.paths().map(version).collect()
    }

    fn read_revocations(&self) -> Result<Revocations, TlsError> {
        self.revocations
            .as_deref()
            .map_or_else(|| Ok(Revocations::default()), Revocations::read)
    }

    fn read(&self, revocations: Revocations) -> Result<Material, TlsError> {
        let mut material = Material {
            own: None,
            authorities: None,
            revocations,
        };
        if let Some((cert_file, key_file)) = self.own.clone() {
            let (chain, key) = files::read_cert_and_key(&cert_file, &key_file)?;
            material.own = Some(OwnCertificate {
                cert_file,
                key_file,
                chain,
                key,
            });
        }
        if let Some(path) = &self.authorities {
            material.authorities = Some((path.clone(), files::read_certificates(path)?));
        }
        Ok(material)
    }
}

impl Material {
    /// Completes a configuration with the member's certificate and key, if it has them.
    pub(crate) fn with_certificate<T>(
        &self,
        complete: impl FnOnce(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) -> Result<T, Error>,
    ) -> Result<Option<T>, TlsError> {
        let Some(own) = &self.own else { return Ok(None) };
        let config = complete(own.chain.clone(), own.key.clone_key());
        config
            .map(Some)
            .map_err(|error| files::key_mismatch_error(&own.cert_file, &own.key_file, &error))
    }

    /// Returns the verifier of the other side's certificate, if there are authorities.
    pub(crate) fn verifier<V: ?Sized>(
        &self,
        build: impl FnOnce(Arc<RootCertStore>) -> Result<Arc<V>, VerifierBuilderError>,
    ) -> Result<Option<CaAcceptingVerifier<V>>, TlsError> {
        let Some((path, authorities)) = &self.authorities else {
            return Ok(None);
        };
        let authorities = self.revocations.remaining(authorities);
        if authorities.is_empty() {
            return Err(files::unusable_file_error(path, &"all of its authorities are revoked"));
        }

        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            roots
                .add(authority.clone())
                .map_err(|error| files::unusable_file_error(path, &error))?;
        }
        Ok(Some(CaAcceptingVerifier {
            verifier: build(Arc::new(roots)).map_err(|error| files::unusable_file_error(path, &error))?,
            authorities,
            revocations: self.revocations.clone(),
        }))
    }
}
