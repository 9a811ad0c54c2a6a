//! Output files whose path the user chose.
//!
//! The output goes to a temporary file next to the target, which replaces the target only when it is complete. A
//! command that fails therefore leaves an existing file as it was. Devices and pipes cannot be replaced, so they are
//! written directly. Symbolic links are followed here, unlike in run directories (see [`crate::file`]).

use std::fs::{self, File, Metadata};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

/// Maximum length of a chain of symbolic links, as in Linux.
const LINKS_MAX: usize = 40;

/// An output file that is being written. Dropping it without [`OutputFile::commit`] discards the output.
#[derive(Debug)]
pub struct OutputFile {
    file: File,
    /// The temporary path and the target; `None` if the target is written directly.
    pending_rename: Option<(PathBuf, PathBuf)>,
}

impl OutputFile {
    /// Starts to write the file at `path`. `inputs` are the files and directories that the command reads.
    ///
    /// # Errors
    /// Returns an error if `path` is one of the inputs, or an existing file inside one, or if it cannot be written.
    pub fn create(path: &Path, inputs: &[&Path]) -> io::Result<Self> {
        let existing = match fs::metadata(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            found => Some(found?),
        };
        if let Some(existing) = existing.as_ref().filter(|existing| existing.is_file()) {
            reject_overwriting_input(path, existing, inputs)?;
        }
        let is_replaceable = existing.as_ref().is_none_or(Metadata::is_file);
        let Some(target) = follow_links(path)?.filter(|_| is_replaceable) else {
            return Ok(Self {
                file: File::options().append(true).open(path)?,
                pending_rename: None,
            });
        };
        if existing.is_some() {
            // A rename ignores the permissions of the file that it replaces.
            File::options().write(true).open(&target)?;
        }
        let temporary = target.with_file_name(format!(".tribunal-{:016x}", RandomState::new().hash_one(path)));
        let output = Self {
            file: File::create_new(&temporary)?,
            pending_rename: Some((temporary, target)),
        };
        if let Some(existing) = existing {
            // Only root can give a file away. For other users, the new file is their own.
            let _ = fchown(&output.file, Some(existing.uid()), Some(existing.gid()));
            output.file.set_permissions(existing.permissions())?;
        }
        Ok(output)
    }

    /// Replaces the target with what has been written.
    ///
    /// # Errors
    /// Returns an error if the file system reports one. The target is then unchanged.
    pub fn commit(mut self) -> io::Result<()> {
        if let Some((temporary, target)) = &self.pending_rename {
            self.file.sync_data()?;
            fs::rename(temporary, target)?;
        }
        self.pending_rename = None;
        Ok(())
    }
}

impl Write for OutputFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for OutputFile {
    fn drop(&mut self) {
        if let Some((temporary, _)) = &self.pending_rename {
            // The caller is already reporting the error that kept it from committing.
            let _ = fs::remove_file(temporary);
        }
    }
}

/// Writes a whole output file.
///
/// # Errors
/// Returns the errors of [`OutputFile::create`] and [`OutputFile::commit`].
pub fn write(path: &Path, inputs: &[&Path], bytes: &[u8]) -> io::Result<()> {
    let mut output = OutputFile::create(path, inputs)?;
    output.write_all(bytes)?;
    output.commit()
}

fn reject_overwriting_input(path: &Path, existing: &Metadata, inputs: &[&Path]) -> io::Result<()> {
    let is_overwritten = |input: &Path| match fs::metadata(input) {
        Ok(found) if found.is_dir() => {
            matches!((path.canonicalize(), input.canonicalize()), (Ok(path), Ok(input)) if path.starts_with(&input))
        }
        found => found.is_ok_and(|found| (found.dev(), found.ino()) == (existing.dev(), existing.ino())),
    };
    match inputs.iter().find(|input| is_overwritten(input)) {
        Some(input) => Err(io::Error::new(
            ErrorKind::InvalidInput,
            format!(
                "that would overwrite the input {}; choose another file",
                input.display()
            ),
        )),
        None => Ok(()),
    }
}

/// Returns the path at the end of a chain of symbolic links, which need not exist. Returns `None` for an open
/// descriptor such as `/dev/stdout`, because its owner would keep writing to the replaced file.
fn follow_links(path: &Path) -> io::Result<Option<PathBuf>> {
    let mut path = std::path::absolute(path)?;
    for _ in 0..LINKS_MAX {
        let (Ok(next), Some(parent)) = (fs::read_link(&path), path.parent()) else {
            return Ok(Some(path));
        };
        if parent.canonicalize()?.starts_with("/proc") {
            return Ok(None);
        }
        path = parent.join(next);
    }
    Err(io::Error::other("too many levels of symbolic links"))
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn rejects_output_path_that_aliases_input() {
        let directory = tempfile::tempdir().expect("a directory");
        let [input, soft, hard, new] = ["input", "soft", "hard", "new"].map(|name| directory.path().join(name));
        fs::write(&input, "mine").expect("written");
        symlink("input", &soft).expect("linked");
        fs::hard_link(&input, &hard).expect("linked");
        for (path, input) in [
            (&input, &*input),
            (&soft, &input),
            (&hard, &soft),
            (&input, directory.path()),
        ] {
            let error = write(path, &[input], b"new").expect_err("it is the input");
            assert!(error.to_string().contains("overwrite the input"), "{error}");
        }
        write(&new, &[&input, directory.path()], b"new").expect("it is no input");
        assert_eq!(fs::read(&input).expect("read"), b"mine");
    }

    #[test]
    fn commit_replaces_target_and_keeps_mode_and_symlinks() {
        let directory = tempfile::tempdir().expect("a directory");
        let [target, link] = ["target", "link"].map(|name| directory.path().join(name));
        symlink("target", &link).expect("linked");
        write(&link, &[], b"old").expect("written");
        fs::set_permissions(&target, Permissions::from_mode(0o640)).expect("changed");

        let mut abandoned = OutputFile::create(&link, &[]).expect("created");
        abandoned.write_all(b"half").expect("written");
        drop(abandoned);
        assert_eq!(fs::read(&target).expect("read"), b"old");

        write(&link, &[], b"new").expect("written");
        assert_eq!(fs::read(&target).expect("read"), b"new");
        assert_eq!(fs::metadata(&target).expect("a file").mode() & 0o777, 0o640);
        assert!(link.is_symlink());
        assert_eq!(fs::read_dir(directory.path()).expect("listed").count(), 2);
    }

    #[test]
    fn devices_and_open_descriptors_are_written_directly() {
        let directory = tempfile::tempdir().expect("a directory");
        let output = OutputFile::create(Path::new("/dev/null"), &[]).expect("opened");
        assert!(output.file.metadata().expect("a device").file_type().is_char_device());

        let path = directory.path().join("log");
        let mut log = File::create(&path).expect("created");
        log.write_all(b"first ").expect("written");
        write(Path::new(&format!("/dev/fd/{}", log.as_raw_fd())), &[], b"second").expect("written");
        assert_eq!(fs::read(&path).expect("read"), b"first second");
    }
}
