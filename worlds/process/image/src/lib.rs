//! Unpacks container images into a cache, so that a node can run from one without a container engine.
//!
//! An image comes from a `docker save` archive, an OCI archive or an OCI layout directory. For the name of an image,
//! the user's Docker, Podman or skopeo produces such an archive. This crate never contacts a registry itself.
#![doc(hidden)]

mod archive;
mod fetch;
mod layer;
mod manifest;
#[cfg(test)]
mod tests;
mod user;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use archive::Archive;
use manifest::{Config, Manifest};
pub use user::User;

/// Maximum size of a file that is read into memory: a manifest, a configuration or `/etc/passwd`.
const SMALL_FILE_MAX: u64 = 16 << 20;

/// An unpacked image.
#[derive(Clone, Debug)]
pub struct Image {
    directory: PathBuf,
    config: Config,
}

impl Image {
    /// Unpacks the archive or layout directory at `path` into `cache`, unless it is already there.
    ///
    /// # Errors
    /// Returns an error if the image is malformed, corrupt or for another architecture, or if it cannot be written.
    pub fn open(path: &Path, cache: &Path) -> io::Result<Self> {
        create_cache(cache)?;
        let archive = Archive::open(path, cache)?;
        let manifest = Manifest::read(&archive)?;
        let directory = cache.join(&manifest.id);
        if !directory.exists() {
            let partial = tempfile::tempdir_in(cache)?;
            let root = partial.path().join("root");
            DirBuilder::new().mode(0o755).create(&root)?;
            for (name, digest) in &manifest.layers {
                layer::apply(archive.open_file(name)?, digest, &root)
                    .map_err(with_context(format!("layer {name:?}")))?;
            }
            fs::write(partial.path().join("config.json"), &manifest.config)?;
            // Another run may have unpacked the same image in the meantime.
            if let Err(error) = fs::rename(partial.path(), &directory)
                && !directory.exists()
            {
                return Err(error);
            }
        }
        Self::from_cache(&directory)
    }

    /// Gets the image with this name, such as `redis:7`, through Docker, Podman or skopeo. `command` returns a command
    /// for the program with the given name.
    ///
    /// # Errors
    /// Returns an error with the message of each program that was tried, or the errors of [`Image::open`].
    pub fn fetch(name: &str, cache: &Path, command: &dyn Fn(&str) -> std::process::Command) -> io::Result<Self> {
        create_cache(cache)?;
        fetch::fetch(name, cache, command)
    }

    fn from_cache(directory: &Path) -> io::Result<Self> {
        Ok(Self {
            config: Config::parse(&fs::read(directory.join("config.json"))?)?,
            directory: directory.canonicalize()?,
        })
    }

    /// Returns the directory with the image's files. It is shared between runs and must not be changed.
    pub fn root(&self) -> PathBuf {
        self.directory.join("root")
    }

    /// Returns the image's environment variables. They always include `PATH`.
    pub fn environment(&self) -> impl Iterator<Item = (&str, &str)> {
        let own = self.config.environment().filter_map(|entry| entry.split_once('='));
        let path = ("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        std::iter::once(path).chain(own)
    }

    /// Returns true if `program` is an absolute path in the image, or a name in the image's `PATH`.
    pub fn has_program(&self, program: &Path) -> bool {
        let exists = |path: &Path| layer::resolve_in_root(&self.root(), path).is_ok_and(|path| path.is_file());
        if program.components().count() > 1 {
            return program.is_absolute() && exists(program);
        }
        let path = self.environment().filter(|(name, _)| *name == "PATH").last();
        std::env::split_paths(path.unwrap_or_default().1).any(|directory| exists(&directory.join(program)))
    }

    /// Returns a user of the image, or the image's own `USER` if `user` is `None`. `user` may have the form `USER:GROUP`.
    ///
    /// # Errors
    /// Returns an error if the image has no such user or group.
    pub fn user(&self, user: Option<&str>) -> io::Result<User> {
        // An image with only numeric users needs neither file.
        let [passwd, groups] = ["/etc/passwd", "/etc/group"].map(|path| {
            let file = layer::resolve_in_root(&self.root(), Path::new(path)).and_then(File::open);
            String::from_utf8_lossy_owned(file.and_then(read_bounded).unwrap_or_default())
        });
        let own = self.config.defaults().and_then(|defaults| defaults.user.as_deref());
        user::resolve(user.or(own).unwrap_or_default(), &passwd, &groups)
    }

    /// Returns the image's `ENTRYPOINT`, followed by `arguments`, or by its `CMD` if there are none.
    pub fn command(&self, arguments: &[OsString]) -> Vec<OsString> {
        let defaults = self.config.defaults().cloned().unwrap_or_default();
        let default_arguments = defaults.cmd.filter(|_| arguments.is_empty());
        let words = [defaults.entrypoint, default_arguments].into_iter().flatten().flatten();
        words.map(OsString::from).chain(arguments.iter().cloned()).collect()
    }

    /// Returns the image's `WORKDIR`.
    pub fn working_directory(&self) -> PathBuf {
        let directory = self.config.defaults().and_then(|it| it.working_dir.as_deref());
        Path::new("/").join(directory.unwrap_or_default())
    }

    /// Returns the image's `VOLUME`s as absolute paths without links, parents first.
    pub fn volumes(&self) -> BTreeSet<PathBuf> {
        let volumes = self.config.defaults().and_then(|it| it.volumes.as_ref());
        let resolve = |path: &String| {
            let resolved = layer::resolve_in_root(&self.root(), Path::new(path)).ok()?;
            Some(Path::new("/").join(resolved.strip_prefix(self.root()).ok()?))
        };
        let paths = volumes
            .into_iter()
            .flat_map(|volumes| volumes.keys())
            .filter_map(resolve);
        paths.filter(|path| path.parent().is_some()).collect()
    }

    /// Returns the image's `STOPSIGNAL`, which is a name or a number.
    pub fn stop_signal(&self) -> Option<&str> {
        self.config.defaults()?.stop_signal.as_deref()
    }
}

/// Creates the cache with mode 0700, because images contain directories that every user can write to.
fn create_cache(cache: &Path) -> io::Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(cache);
    created.map_err(with_context(format!("cannot create {cache:?}")))
}

fn read_bounded(reader: impl io::Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if reader.take(SMALL_FILE_MAX + 1).read_to_end(&mut bytes)? as u64 > SMALL_FILE_MAX {
        return Err(invalid_data_error("the file is larger than 16 MiB"));
    }
    Ok(bytes)
}

fn invalid_data_error(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

/// Returns a function that puts `subject` before an error's message.
fn with_context<E: Into<io::Error>>(subject: String) -> impl FnOnce(E) -> io::Error {
    move |error| {
        let error = error.into();
        io::Error::new(error.kind(), format!("{subject}: {error}"))
    }
}
