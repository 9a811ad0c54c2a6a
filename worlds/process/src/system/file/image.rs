//! The key `image` of a role: its nodes run in the file system of a container image.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use tribunal_image::Image;

use crate::error::WorldError;
use crate::helper;
use crate::host::Job;
use crate::system::versions::{NO_HOME, Versions};

/// The image of a role. Clones share the unpacked image.
#[derive(Clone, Debug)]
pub(crate) struct RoleImage {
    /// A path or the name of an image, as written in the file.
    name: String,
    user: Option<String>,
    /// The image, and the id of the user in it.
    unpacked: Arc<OnceLock<(Image, u32)>>,
}

impl RoleImage {
    pub(super) fn new(name: String, user: Option<String>) -> Self {
        let unpacked = Arc::default();
        Self { name, user, unpacked }
    }

    /// Finds and unpacks the image, which may take minutes. `directory` is that of the system file.
    pub(crate) async fn unpack(&self, directory: &Path, helper: &Path) -> Result<(), WorldError> {
        let (this, directory, helper) = (self.clone(), directory.to_owned(), helper.to_owned());
        // The runtime would wait for a blocking task at its shutdown, so that Ctrl-C could not end a download.
        let (sender, receiver) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || drop(sender.send(this.open(&directory, &helper))));
        let opened = receiver.await.map_err(std::io::Error::other).flatten();
        let opened = opened.map_err(|error| WorldError::ProgramUnusable {
            program: self.name.clone().into(),
            reason: error.to_string(),
        })?;
        self.unpacked.get_or_init(|| opened);
        Ok(())
    }

    fn open(&self, directory: &Path, helper: &Path) -> std::io::Result<(Image, u32)> {
        let versions = Versions::of_user();
        let cache = versions.folder().ok_or_else(|| std::io::Error::other(NO_HOME))?;
        let (cache, path) = (cache.join("images"), directory.join(&self.name));
        let is_archive = [".tar", ".gz", ".tgz"].iter().any(|suffix| self.name.ends_with(suffix));
        // A program or a source directory may have the name of the image that is built from it.
        let image = if is_archive || self.name.starts_with(['.', '/']) || path.join("index.json").is_file() {
            Image::open(&path, &cache)?
        } else {
            Image::fetch(&self.name, &cache, &|program| {
                let mut command = helper::command(helper, None);
                command.arg(program);
                command
            })?
        };
        let user = image.user_id(self.user.as_deref())?;
        Ok((image, user))
    }

    /// Moves a job into the image. Unless the job starts the node, it stays on this machine if the image lacks its
    /// program.
    pub(crate) fn enter(&self, job: Job, starts_node: bool) -> Job {
        match self.unpacked.get() {
            Some((image, user)) if starts_node || image.has_program(job.program()) => {
                let job = job.image(image.root(), image.environment());
                job.user(Some(user.to_string()))
            }
            // The role's user belongs to the image, and may not exist on this machine.
            _ => job.user(None),
        }
    }
}
