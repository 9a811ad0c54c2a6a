//! Gets an image by name, through the user's own programs and with their credentials.

use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use sha2::{Digest as _, Sha256};

use crate::{Image, invalid_data_error};

const ENGINES: [&str; 2] = ["docker", "podman"];

/// Looks for the image in each engine, then lets an engine pull it, and finally tries skopeo.
pub(crate) fn fetch(name: &str, cache: &Path, command: &dyn Fn(&str) -> Command) -> io::Result<Image> {
    if !name.starts_with(|first: char| first.is_ascii_alphanumeric()) {
        return Err(invalid_data_error("expected the name of an image, such as \"redis:7\""));
    }
    let run = |program: &str, arguments: &[&str]| run_for_output(program, command(program).args(arguments));
    let id_in = |engine: &str| run(engine, &["image", "inspect", "--format", "{{.Id}}", name]);
    // An engine's image is cached under its id, so a rebuilt image is unpacked again.
    let from_engine = |engine: &str, id: &str| {
        cached_or_unpack(id, cache, |archive| run(engine, &["save", "--output", archive, name]))
    };

    if let Some((engine, id)) = ENGINES.iter().find_map(|engine| Some((engine, id_in(engine).ok()?))) {
        return from_engine(engine, &id);
    }
    if let Ok(image) = Image::from_cache(&alias_path(name, cache)) {
        return Ok(image);
    }
    let mut failures = String::new();
    for engine in ENGINES {
        match run(engine, &["pull", name]).and_then(|_| id_in(engine)) {
            Ok(id) => return from_engine(engine, &id),
            Err(error) => failures += &format!("\n  {error}"),
        }
    }
    let source = format!("docker://{name}");
    let copy = |archive: &str| run("skopeo", &["copy", &source, &format!("docker-archive:{archive}")]);
    cached_or_unpack(name, cache, copy).map_err(|error| {
        io::Error::other(format!(
            "there is no such file, and no program could get an image with this name. Check the name, or save the \
             image to a file with `docker save`.{failures}\n  {error}"
        ))
    })
}

/// Returns the image that is cached under `key`, or else unpacks the archive that `save` writes to the given path.
fn cached_or_unpack(key: &str, cache: &Path, save: impl FnOnce(&str) -> io::Result<String>) -> io::Result<Image> {
    let alias = alias_path(key, cache);
    if let Ok(image) = Image::from_cache(&alias) {
        return Ok(image);
    }
    let scratch = tempfile::tempdir_in(cache)?;
    let archive = scratch.path().join("image.tar");
    save(&archive.to_string_lossy())?;
    let image = Image::open(&archive, cache)?;
    let link = scratch.path().join("link");
    symlink(&image.directory, &link)?;
    std::fs::rename(link, alias)?;
    Ok(image)
}

fn alias_path(key: &str, cache: &Path) -> std::path::PathBuf {
    cache.join(format!("alias-{}", hex::encode(Sha256::digest(key))))
}

/// Runs a command and returns its output. The error has the last line that the command printed.
fn run_for_output(program: &str, command: &mut Command) -> io::Result<String> {
    let failed = |reason: &str| io::Error::other(format!("{program}: {}", reason.escape_debug()));
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| failed(&error.to_string()))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(failed(errors.trim().lines().last().unwrap_or("failed")));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
