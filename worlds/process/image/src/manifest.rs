//! The JSON files that describe an image, in Docker's and in the OCI format.

use std::collections::BTreeMap;
use std::io;

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use sha2::{Digest as _, Sha256};

use crate::archive::{Archive, NOT_AN_IMAGE};
use crate::{invalid_data_error, read_bounded, with_context};

/// Maximum depth of OCI indexes within indexes.
const INDEX_DEPTH_MAX: usize = 4;

/// The parts of one image in an archive.
pub(crate) struct Manifest {
    /// The SHA-256 of the configuration. It identifies the image, because the configuration has the layers' digests.
    pub(crate) id: String,
    /// The configuration, as JSON.
    pub(crate) config: Vec<u8>,
    /// The name of each layer in the archive and the digest of its uncompressed bytes, lowest layer first.
    pub(crate) layers: Vec<(String, String)>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: String,
    layers: Vec<String>,
}

/// An OCI index, which has `manifests`, or an OCI manifest, which has `config` and `layers`.
#[derive(Deserialize)]
struct OciManifest {
    #[serde(default)]
    manifests: Vec<Descriptor>,
    config: Option<Descriptor>,
    #[serde(default)]
    layers: Vec<Descriptor>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    platform: Option<Platform>,
}

#[derive(Clone, Debug, Deserialize)]
struct Platform {
    os: String,
    architecture: String,
}

/// The configuration of an image.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Config {
    #[serde(flatten)]
    platform: Platform,
    config: Option<ContainerDefaults>,
    rootfs: RootFs,
}

/// The settings of a container that its user can override.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ContainerDefaults {
    env: Option<Vec<String>>,
    pub(crate) user: Option<String>,
    pub(crate) entrypoint: Option<Vec<String>>,
    pub(crate) cmd: Option<Vec<String>>,
    pub(crate) working_dir: Option<String>,
    pub(crate) volumes: Option<BTreeMap<String, IgnoredAny>>,
    pub(crate) stop_signal: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
struct RootFs {
    diff_ids: Vec<String>,
}

/// Returns this machine's architecture by the name that images use.
pub(crate) fn native_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

impl Platform {
    fn is_native(&self) -> bool {
        self.os == "linux" && self.architecture == native_architecture()
    }
}

impl Descriptor {
    fn path(&self) -> String {
        format!("blobs/{}", self.digest.replacen(':', "/", 1))
    }
}

impl Config {
    pub(crate) fn parse(bytes: &[u8]) -> io::Result<Self> {
        serde_json::from_slice(bytes).map_err(with_context("the configuration is invalid".to_owned()))
    }

    pub(crate) fn environment(&self) -> impl Iterator<Item = &String> {
        self.config.iter().flat_map(|defaults| &defaults.env).flatten()
    }

    pub(crate) fn defaults(&self) -> Option<&ContainerDefaults> {
        self.config.as_ref()
    }
}

impl Manifest {
    pub(crate) fn read(archive: &Archive) -> io::Result<Self> {
        let DockerManifest { config, layers } = if archive.open_file("manifest.json").is_ok() {
            single_image(read_json(archive, "manifest.json")?)?
        } else if archive.open_file("index.json").is_ok() {
            read_oci_manifest(archive)?
        } else {
            return Err(invalid_data_error(NOT_AN_IMAGE));
        };
        let config = read_bounded(archive.open_file(&config)?)?;
        let Config { platform, rootfs, .. } = Config::parse(&config)?;
        if !platform.is_native() {
            let theirs = format!("{}/{}", platform.os, platform.architecture);
            let ours = native_architecture();
            return Err(invalid_data_error(format!(
                "it is built for {theirs:?}; build or pull it with `--platform linux/{ours}`"
            )));
        }
        if layers.len() != rootfs.diff_ids.len() {
            return Err(invalid_data_error(
                "its manifest and its configuration list different layers",
            ));
        }
        Ok(Self {
            id: hex::encode(Sha256::digest(&config)),
            config,
            layers: layers.into_iter().zip(rootfs.diff_ids).collect(),
        })
    }
}

fn read_oci_manifest(archive: &Archive) -> io::Result<DockerManifest> {
    let mut name = "index.json".to_owned();
    for _ in 0..INDEX_DEPTH_MAX {
        let mut found: OciManifest = read_json(archive, &name)?;
        if let Some(config) = found.config {
            return Ok(DockerManifest {
                config: config.path(),
                layers: found.layers.iter().map(Descriptor::path).collect(),
            });
        }
        let is_native = |image: &Descriptor| image.platform.as_ref().is_none_or(Platform::is_native);
        found.manifests.retain(is_native);
        // Of several entries for this platform, such as variants of the CPU, the specification says to take the first.
        found.manifests.dedup_by(|later, first| {
            later.digest == first.digest || later.platform.is_some() && first.platform.is_some()
        });
        name = single_image(found.manifests)?.path();
    }
    Err(invalid_data_error("its indexes are nested too deeply"))
}

fn single_image<T>(images: Vec<T>) -> io::Result<T> {
    let count = images.len();
    let ours = native_architecture();
    let found = <[T; 1]>::try_from(images).map(|[image]| image);
    found.map_err(|_| invalid_data_error(format!("it contains {count} images for linux/{ours}; save exactly one")))
}

fn read_json<T: DeserializeOwned>(archive: &Archive, name: &str) -> io::Result<T> {
    serde_json::from_slice(&read_bounded(archive.open_file(name)?)?)
        .map_err(with_context(format!("{name:?} is invalid")))
}
