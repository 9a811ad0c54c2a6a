//! Collects the assertions that the processes of a node make with an Antithesis SDK.
//!
//! All processes inherit one path in [`VARIABLE`], and the SDKs for Go, Rust and C++ truncate that file when they open
//! it. A named pipe would not help, because the Go SDK gives up on a file that it cannot truncate. So the file is renamed
//! as soon as it is created. Its process keeps writing to it, and the next process creates a new one.
//!
//! Not covered: processes that open the file at the same instant share it, and may overwrite each other's lines.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::thread;

use nix::fcntl::OFlag;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

/// Maximum number of files that are renamed. Later processes share one file.
const FILES_MAX: u32 = 10_000;

/// A directory in which the processes of a node write assertions. Dropping it removes the directory.
#[derive(Debug)]
pub struct AssertionInbox(PathBuf);

/// The environment variable from which an SDK takes the path of its output.
const VARIABLE: &str = "ANTITHESIS_SDK_LOCAL_OUTPUT";

/// The name of the file that the SDKs create.
const OUTPUT: &str = "output.jsonl";

impl AssertionInbox {
    /// Creates the directory, and starts the thread that renames new files.
    ///
    /// # Errors
    /// Returns an error if the directory or the thread cannot be created.
    pub fn create(directory: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&directory)?;
        // An entry point may switch to any user.
        fs::set_permissions(&directory, Permissions::from_mode(0o733))?;
        let inbox = Self(directory.clone());
        let watched = inotify::init(CreateFlags::CLOEXEC)
            .and_then(|events| inotify::add_watch(&events, &directory, WatchFlags::CREATE).map(|_| events));
        // A user may have only 128 inotify instances. Without one, the processes share a file.
        if let Ok(events) = watched {
            thread::Builder::new().spawn(move || rename_new_files(&events, &directory))?;
        }
        Ok(inbox)
    }

    /// Returns the environment variable for processes that see an inbox at `path`.
    pub fn variable(path: &Path) -> (&'static str, PathBuf) {
        (VARIABLE, path.join(OUTPUT))
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Appends all assertions to a file, which is created only if there are any. Call this once the processes have
    /// exited.
    ///
    /// # Errors
    /// Returns an error if a file cannot be read or written.
    pub fn append_to(self, file: &Path) -> io::Result<()> {
        self.collect(|bytes| File::options().create(true).append(true).open(file)?.write_all(bytes))
    }

    /// Passes the contents of all files to `append`, in pieces.
    pub(crate) fn collect(self, mut append: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        // The shared file comes first, so that it is not missed if it is being renamed.
        let numbered = (0..FILES_MAX).map(|number| self.0.join(number.to_string()));
        let paths = [self.0.join(OUTPUT)]
            .into_iter()
            .chain(numbered.take_while(|path| path.exists()));
        let mut buffer = vec![0; 1 << 16];
        for path in paths {
            // Any user can write here, so a link or a pipe must not be read.
            let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
            let mut file = match File::options().read(true).custom_flags(flags.bits()).open(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                opened => opened?,
            };
            if !file.metadata()?.is_file() {
                continue;
            }
            while let length @ 1.. = file.read(&mut buffer)? {
                append(&buffer[..length])?;
            }
            // A kill may have truncated the last line.
            append(b"\n")?;
        }
        Ok(())
    }
}

impl Drop for AssertionInbox {
    fn drop(&mut self) {
        // If it cannot be removed, it stays in the run directory and is listed with the other files.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Gives each new file the next number as its name. Returns when the directory is removed.
fn rename_new_files(events: &OwnedFd, directory: &Path) {
    let mut buffer = [MaybeUninit::uninit(); 1_024];
    let mut events = inotify::Reader::new(events, &mut buffer);
    let mut count = 0;
    while count < FILES_MAX {
        match events.next() {
            Ok(event) if !event.events().contains(ReadFlags::IGNORED) => {
                let renamed = fs::rename(directory.join(OUTPUT), directory.join(count.to_string()));
                count += u32::from(renamed.is_ok());
            }
            Err(rustix::io::Errno::INTR) => {}
            _ => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn truncating_output_keeps_assertions_of_other_processes() {
        let top = tempfile::tempdir().expect("a directory");
        let inbox = AssertionInbox::create(top.path().join("inbox")).expect("an inbox");
        let (_, path) = AssertionInbox::variable(inbox.path());
        let files = [(); 2].map(|()| {
            let file = File::create(&path).expect("created");
            let began = Instant::now();
            while path.exists() {
                assert!(began.elapsed() < Duration::from_secs(60), "the file is not renamed");
                thread::sleep(Duration::from_millis(1));
            }
            file
        });
        for (mut file, line) in files.iter().zip(["first", "second"]) {
            file.write_all(line.as_bytes()).expect("written");
        }
        let mut all = Vec::new();
        inbox.collect(|bytes| all.write_all(bytes)).expect("collected");
        assert_eq!(String::from_utf8_lossy(&all), "first\nsecond\n");
        assert!(!top.path().join("inbox").exists());
    }
}
