//! Files in run directories and campaign directories.
//!
//! Such a directory may come from somebody else, so links never lead out of it: files are created anew, and read only if
//! they are regular files inside. Created files are private to their owner, except in a CI job, which may upload them
//! as another user.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// Variables that CI services set: all of them the first one, GitHub Actions both.
const CI: [&str; 2] = ["CI", "GITHUB_ACTIONS"];

/// Returns true if others may read results, as far as the umask permits.
fn are_results_shared() -> bool {
    CI.iter()
        .filter_map(std::env::var_os)
        .any(|value| !value.is_empty() && value != "false")
}

/// Creates a file for results. An existing file at `path` is removed, not overwritten, since it may be a link.
///
/// # Errors
/// If the file system reports an error.
pub fn create(path: &Path) -> io::Result<File> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    create_new(path)
}

fn create_new(path: &Path) -> io::Result<File> {
    let mode = if are_results_shared() { 0o666 } else { 0o600 };
    OpenOptions::new().write(true).create_new(true).mode(mode).open(path)
}

/// Opens the file `name` in the directory `dir` for reading and appending, and creates it if it does not exist.
///
/// # Errors
/// If the file system reports an error, and as for [`within`].
pub fn append(dir: &Path, name: &str) -> io::Result<File> {
    match create_new(&dir.join(name)) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let path = within(dir, name)?.ok_or_else(|| io::Error::other("it is a broken symbolic link"))?;
    OpenOptions::new().read(true).append(true).open(path)
}

/// Creates a directory for results.
///
/// # Errors
/// If the file system reports an error, or something exists at `path`.
pub fn create_dir(path: &Path) -> io::Result<()> {
    let mode = if are_results_shared() { 0o777 } else { 0o700 };
    DirBuilder::new().mode(mode).create(path)
}

/// Replaces a file atomically: writes `bytes` to a temporary file, syncs it and renames it. The permissions stay the
/// same.
///
/// # Errors
/// If the file system reports an error.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut beside = path.as_os_str().to_owned();
    beside.push(".partial");
    let beside = PathBuf::from(beside);
    let written = create(&beside).and_then(|mut file| {
        if let Ok(earlier) = fs::symlink_metadata(path)
            && earlier.is_file()
        {
            file.set_permissions(earlier.permissions())?;
        }
        file.write_all(bytes)?;
        file.sync_data()
    });
    written.and_then(|()| fs::rename(&beside, path)).inspect_err(|_| {
        // The first error is reported; a leftover is removed if possible.
        let _ = fs::remove_file(&beside);
    })
}

/// Makes a file executable for everybody who can read it.
///
/// # Errors
/// If the file system reports an error.
pub fn make_executable(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    fs::set_permissions(path, Permissions::from_mode(mode | (mode & 0o444) >> 2))
}

/// Returns the path of the file `name` in the directory `dir`; `None` if it does not exist.
///
/// # Errors
/// If it is a link out of the directory, or not a regular file.
pub fn within(dir: &Path, name: impl AsRef<Path>) -> io::Result<Option<PathBuf>> {
    let path = dir.join(name);
    let found = match path.canonicalize() {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
        found => found?,
    };
    // The parent of a bare file name is empty.
    let dir = if dir.as_os_str().is_empty() {
        Path::new(".")
    } else {
        dir
    };
    if !found.starts_with(dir.canonicalize()?) {
        let to = found.display();
        return Err(io::Error::other(format!(
            "it is a symbolic link to {to}, outside the directory; if you trust that file, replace the link with \
             a copy"
        )));
    }
    if !found.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    Ok(Some(path))
}

/// Returns true if `name` in the directory `dir` is a link, or is inside one.
pub fn is_linked(dir: &Path, name: &Path) -> bool {
    name.ancestors()
        .filter(|part| !part.as_os_str().is_empty())
        .any(|part| dir.join(part).is_symlink())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn writes_do_not_follow_symlinks() {
        let folder = tempfile::tempdir().expect("a folder");
        let [outside, inside] = ["outside", "inside"].map(|name| folder.path().join(name));
        fs::write(&outside, "mine").expect("writes");
        for link in ["inside", "inside.partial"] {
            symlink(&outside, folder.path().join(link)).expect("links");
            replace(&inside, b"new").expect("writes");
            assert_eq!(fs::read(&inside).expect("reads"), b"new", "{link}");
            assert!(fs::symlink_metadata(&inside).expect("a file").is_file(), "{link}");
            assert_eq!(fs::read(&outside).expect("reads"), b"mine", "{link}");
        }
        for (to, link) in [("outside", "log"), ("nosuch", "dangling")] {
            let dir = folder.path().join(link);
            fs::create_dir(&dir).expect("makes a folder");
            symlink(folder.path().join(to), dir.join("runs.jsonl")).expect("links");
            assert!(append(&dir, "runs.jsonl").is_err(), "{link}");
            assert!(is_linked(&dir, Path::new("runs.jsonl/x")) && !is_linked(&dir, Path::new("x/y")));
        }
        assert!(!folder.path().join("nosuch").exists());
    }

    #[test]
    fn replaced_file_keeps_permissions() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("repro.sh");
        for (mode, executable) in [(0o640, 0o750), (0o600, 0o700), (0o604, 0o705)] {
            fs::write(&path, "old").expect("writes");
            fs::set_permissions(&path, Permissions::from_mode(mode)).expect("changes");
            replace(&path, b"new").expect("writes");
            make_executable(&path).expect("changes");
            let found = fs::metadata(&path).expect("a file").permissions().mode();
            assert_eq!(found & 0o777, executable);
        }
    }

    #[test]
    fn finds_only_regular_files_within_directory() {
        let folder = tempfile::tempdir().expect("a folder");
        let dir = folder.path().join("run");
        fs::create_dir_all(dir.join("findings")).expect("makes folders");
        fs::write(folder.path().join("outside"), "x").expect("writes");
        fs::write(dir.join("file"), "x").expect("writes");
        for (to, link) in [
            ("../outside", "out"),
            ("file", "link"),
            ("..", "up"),
            ("nosuch", "dangling"),
        ] {
            symlink(to, dir.join(link)).expect("links");
        }
        let found = |name: &str| {
            within(&dir, name)
                .map(|path| path.is_some())
                .map_err(|error| error.to_string())
        };
        assert_eq!((found("file"), found("link")), (Ok(true), Ok(true)));
        assert_eq!((found("dangling"), found("file/x")), (Ok(false), Ok(false)));
        for outside in ["out", "up/outside", "../outside"] {
            assert!(
                found(outside).is_err_and(|error| error.contains("outside the directory")),
                "{outside}"
            );
        }
        assert!(found("findings").is_err_and(|error| error.contains("not a regular file")));
        // The directory itself may be a link, such as `latest`.
        symlink("run", folder.path().join("latest")).expect("links");
        assert!(within(&folder.path().join("latest"), "file").is_ok_and(|path| path.is_some()));
    }
}
