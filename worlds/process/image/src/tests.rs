use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use flate2::{Compression, write::GzEncoder};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tar::EntryType::{self, Directory, Link, Regular, Symlink};

use crate::Image;
use crate::manifest::native_architecture;

/// Builds a tar archive. The last element of an entry is a file's content or a link's target.
fn tar(entries: &[(EntryType, &str, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for &(kind, path, content) in entries {
        let mut header = tar::Header::new_gnu();
        // `set_path` would reject the paths that leave the archive.
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_entry_type(kind);
        header.set_mode(0o4555);
        let data = if kind == Regular { content } else { &[] };
        if kind != Regular {
            header.set_link_name_literal(content).unwrap();
        }
        header.set_size(data.len() as u64);
        header.set_cksum();
        builder.append(&header, data).unwrap();
    }
    builder.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn digest(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes)))
}

fn config(architecture: &str, layers: &[Vec<u8>]) -> Vec<u8> {
    let digests: Vec<String> = layers.iter().map(|layer| digest(layer)).collect();
    let defaults = json!({"Env": ["PATH=/opt/bin"], "User": "db:999", "Entrypoint": ["start"], "Cmd": ["db"], "Volumes": {"/opt/bin/../data/": {}, "/": {}}});
    let config =
        json!({"os": "linux", "architecture": architecture, "config": defaults, "rootfs": {"diff_ids": digests}});
    config.to_string().into_bytes()
}

fn docker_archive(config: &[u8], layers: &[Vec<u8>]) -> Vec<u8> {
    let names: Vec<String> = (0..layers.len()).map(|index| format!("{index}/layer.tar")).collect();
    let manifest = json!([{"Config": "c.json", "Layers": names}]).to_string();
    let mut entries = vec![
        (Regular, "manifest.json", manifest.as_bytes()),
        (Regular, "c.json", config),
    ];
    entries.extend(
        names
            .iter()
            .zip(layers)
            .map(|(name, layer)| (Regular, &**name, &**layer)),
    );
    tar(&entries)
}

fn saved(layers: &[Vec<u8>]) -> Vec<u8> {
    docker_archive(&config(native_architecture(), layers), layers)
}

fn open(archive: &[u8], scratch: &Path) -> io::Result<Image> {
    fs::write(scratch.join("image.tar"), archive).unwrap();
    Image::open(&scratch.join("image.tar"), &scratch.join("cache"))
}

/// Returns each regular file below `root` as `PATH=CONTENT`.
fn files(root: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut remaining = vec![root.to_owned()];
    while let Some(path) = remaining.pop() {
        let kind = fs::symlink_metadata(&path).unwrap();
        if kind.is_dir() {
            remaining.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if kind.is_file() {
            let content = fs::read_to_string(&path).unwrap();
            found.push(format!("{}={content}", path.strip_prefix(root).unwrap().display()));
        }
    }
    found.sort();
    found
}

fn small_layer() -> Vec<u8> {
    tar(&[
        (Regular, "usr/bin/db", b"program"),
        (Symlink, "opt/bin", b"/usr/bin"),
        (Regular, "etc/passwd", b"db:x:999:999::/:"),
    ])
}

#[test]
fn later_layers_replace_and_delete_files() {
    let lower = tar(&[
        (Directory, "./a/", b""),
        (Regular, "a/kept", b"1"),
        (Regular, "a/deleted", b"1"),
        (Regular, "a/replaced", b"1"),
        (Link, "a/linked", b"a/replaced"),
        (Regular, "opaque/old", b"1"),
        (Regular, "opaque/sub/old", b"1"),
        (Regular, "now-a-file/old", b"1"),
    ]);
    let upper = tar(&[
        (Regular, "a/.wh.deleted", b""),
        (Regular, "a/replaced", b"2"),
        (Regular, "opaque/sub/new", b"2"),
        (Regular, "opaque/.wh..wh..opq", b""),
        (Regular, "now-a-file", b"2"),
    ]);
    let scratch = tempfile::tempdir().unwrap();
    let root = open(&gzip(&saved(&[lower, upper])), scratch.path()).unwrap().root();
    let expected = [
        "a/kept=1",
        "a/linked=1",
        "a/replaced=2",
        "now-a-file=2",
        "opaque/sub/new=2",
    ];
    assert_eq!(files(&root), expected);
    assert_eq!(
        fs::metadata(root.join("a/kept")).unwrap().permissions().mode() & 0o7777,
        0o555
    );
}

#[test]
fn symlinks_and_dot_dot_paths_cannot_escape_image_root() {
    let scratch = tempfile::tempdir().unwrap();
    let outside = tempfile::tempdir().unwrap();
    fs::write(outside.path().join("mine"), "0").unwrap();
    let layer = tar(&[
        (Symlink, "absolute", outside.path().as_os_str().as_encoded_bytes()),
        (Symlink, "up", b"../../../../../../.."),
        (Regular, "absolute/mine", b"1"),
        (Regular, "absolute/.wh..wh..opq", b""),
        (Regular, "up/one", b"1"),
        (Regular, "../../two", b"2"),
    ]);
    let root = open(&saved(&[layer]), scratch.path()).unwrap().root();
    assert_eq!(files(outside.path()), ["mine=0"]);
    let mut expected = vec!["one=1".to_owned(), "two=2".to_owned()];
    expected.push(format!(
        "{}/mine=1",
        outside.path().strip_prefix("/").unwrap().display()
    ));
    expected.sort();
    assert_eq!(files(&root), expected);
}

#[test]
fn oci_layout_selects_image_for_host_architecture() {
    let scratch = tempfile::tempdir().unwrap();
    fs::create_dir_all(scratch.path().join("blobs/sha256")).unwrap();
    let blob = |bytes: &[u8]| {
        fs::write(
            scratch.path().join("blobs").join(digest(bytes).replace(':', "/")),
            bytes,
        )
        .unwrap();
        digest(bytes)
    };
    let config = blob(&config(native_architecture(), &[small_layer()]));
    let manifest = json!({"config": {"digest": config}, "layers": [{"digest": blob(&gzip(&small_layer()))}]});
    let platforms = json!({"manifests": [
        {"digest": "sha256:absent", "platform": {"os": "linux", "architecture": "vax"}},
        {"digest": blob(manifest.to_string().as_bytes()), "platform": {"os": "linux", "architecture": native_architecture()}},
        {"digest": "sha256:absent", "platform": {"os": "linux", "architecture": native_architecture(), "variant": "v2"}},
    ]});
    let index = json!({"manifests": [{"digest": blob(platforms.to_string().as_bytes())}]});
    fs::write(scratch.path().join("index.json"), index.to_string()).unwrap();

    let image = Image::open(scratch.path(), &scratch.path().join("cache")).unwrap();
    for (program, exists) in [("db", true), ("/opt/bin/db", true), ("sh", false), ("./db", false)] {
        assert_eq!(image.has_program(program.as_ref()), exists, "{program}");
    }
    assert_eq!(image.user(None).unwrap().id, 999);
    assert_eq!(image.user(Some("70")).unwrap().id, 70);
    assert!(image.user(Some("joe")).is_err());
    assert_eq!(image.command(&[]), ["start", "db"]);
    assert_eq!(image.command(&["-v".into()]), ["start", "-v"]);
    assert_eq!(Vec::from_iter(image.volumes()), [Path::new("/usr/data")]);
}

#[test]
fn a_hard_link_to_a_symbolic_link_is_not_followed() {
    let scratch = tempfile::tempdir().unwrap();
    let layer = tar(&[
        (Directory, "usr", b""),
        (Symlink, "lib", b"usr"),
        (Link, "lib64", b"lib"),
    ]);
    let image = open(&saved(&[layer]), scratch.path()).unwrap();
    assert_eq!(fs::read_link(image.root().join("lib64")).unwrap(), Path::new("usr"));
}

#[test]
fn a_bad_image_is_rejected_with_the_reason_and_is_not_cached() {
    let layers = [small_layer()];
    let own = config(native_architecture(), &layers);
    let looping = tar(&[(Symlink, "a", b"a"), (Regular, "a/b", b"")]);
    for (archive, reason) in [
        (Vec::new(), "docker save"),
        (b"FROM scratch\n".to_vec(), "docker save"),
        (small_layer(), "docker save"),
        (docker_archive(&config("vax", &layers), &layers), "linux/vax"),
        (docker_archive(&own, &[tar(&[])]), "digest"),
        (docker_archive(&own, &[vec![0x28, 0xb5, 0x2f, 0xfd]]), "zstd"),
        (docker_archive(&own, &[]), "different layers"),
        (tar(&[(Regular, "manifest.json", b"[]")]), "0 images"),
        (saved(&[looping]), "symbolic links"),
        (saved(&[tar(&[(Regular, ".wh...", b"")])]), "whiteout"),
    ] {
        let scratch = tempfile::tempdir().unwrap();
        let error = open(&archive, scratch.path()).unwrap_err().to_string();
        assert!(error.contains(reason), "{reason}: {error}");
        assert_eq!(
            fs::read_dir(scratch.path().join("cache")).unwrap().count(),
            0,
            "{reason}"
        );
    }
}

#[test]
fn corrupt_archive_is_rejected_or_extracts_correctly() {
    let archive = saved(&[small_layer()]);
    let mut rejected = 0;
    for offset in (0..archive.len()).step_by(61) {
        let mut flipped = archive.clone();
        flipped[offset] ^= 1 << (offset % 8);
        for damaged in [&flipped[..], &archive[..offset]] {
            let scratch = tempfile::tempdir().unwrap();
            match open(damaged, scratch.path()) {
                Ok(image) => assert_eq!(
                    files(&image.root()),
                    ["etc/passwd=db:x:999:999::/:", "usr/bin/db=program"]
                ),
                Err(_) => rejected += 1,
            }
        }
    }
    assert!(rejected > 100, "{rejected}");
}

#[test]
fn image_is_fetched_once_by_first_working_tool() {
    let scratch = tempfile::tempdir().unwrap();
    fs::write(scratch.path().join("saved.tar"), saved(&[small_layer()])).unwrap();
    let mock = r#"echo "$0 $1" >>calls
        [ "$0" = "$WORKING" ] || { echo "$0 is broken" >&2; exit 1; }
        case $1 in
            image) [ -e pulled ] && echo sha256:1 ;;
            pull) touch pulled ;;
            save) cp saved.tar "$3" ;;
            copy) cp saved.tar "${3#docker-archive:}" ;;
        esac"#;
    let fetch = |name: &str, working: &str| {
        Image::fetch(name, &scratch.path().join("cache"), &|program| {
            let mut command = Command::new("sh");
            command.args(["-c", mock, program]).env("WORKING", working);
            command.current_dir(scratch.path());
            command
        })
    };
    let error = fetch("db:1", "none").unwrap_err().to_string();
    assert!(
        error.contains("docker is broken") && error.contains("skopeo is broken"),
        "{error}"
    );
    assert!(fetch("--help", "docker").is_err());

    for (working, call) in [("podman", "podman save"), ("skopeo", "skopeo copy")] {
        fs::write(scratch.path().join("calls"), "").unwrap();
        for _ in 0..2 {
            assert!(fetch("db:1", working).unwrap().has_program("db".as_ref()));
        }
        let calls = fs::read_to_string(scratch.path().join("calls")).unwrap();
        assert_eq!(calls.matches(call).count(), 1, "{calls}");
    }
}
