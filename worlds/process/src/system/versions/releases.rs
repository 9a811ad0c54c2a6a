//! Published releases of shipped systems, as in `--system nats:2.10.22`: taken from the cache, or fetched with the
//! system's own build tool.
//!
//! A release is kept in `tribunal-peers/NAME-VERSION` in the user's cache. It appears there atomically, and two runs
//! that need the same release fetch it only once.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::{NO_HOME, TAIL_LINES, Versions, version};
use crate::support::error::WorldError;

/// The source of a system's releases.
struct ReleaseSource {
    /// The shipped system; its variants have names that begin with this one.
    system: &'static str,
    /// The option of the system file that selects the program.
    option: &'static str,
    /// The file or directory in the cache.
    product: &'static str,
    /// The text that follows its path in the value of the option.
    suffix: &'static str,
    /// The build tool, for errors.
    tool: &'static str,
    /// Returns the command that puts the product of a version into an empty directory.
    fetch: fn(&Versions, &str, &Path) -> io::Result<Command>,
}

const SOURCES: [ReleaseSource; 2] = [
    ReleaseSource {
        system: "nats",
        option: "program",
        product: "nats-server",
        suffix: "",
        tool: "Go (https://go.dev/dl)",
        fetch: go_install,
    },
    ReleaseSource {
        system: "zookeeper",
        option: "classpath",
        product: "lib",
        suffix: "/*",
        tool: "Maven (apt install maven)",
        fetch: maven_copy,
    },
];

/// The libraries that a ZooKeeper server needs and its artifact does not bring: metrics, compression and a logger.
const ZOOKEEPER_LIBRARIES: [[&str; 3]; 4] = [
    ["io.dropwizard.metrics", "metrics-core", "4.1.12.1"],
    ["org.xerial.snappy", "snappy-java", "1.1.10.5"],
    ["org.slf4j", "slf4j-api", "2.0.13"],
    ["org.slf4j", "slf4j-simple", "2.0.13"],
];

fn go_install(versions: &Versions, version: &str, directory: &Path) -> io::Result<Command> {
    let mut go = versions.tool_command(&versions.go);
    go.args(["install", "-trimpath"])
        .arg(format!("github.com/nats-io/nats-server/v2@v{version}"))
        .env("GOBIN", directory)
        .env("CGO_ENABLED", "0")
        .env_remove("GOFLAGS");
    Ok(go)
}

fn maven_copy(versions: &Versions, version: &str, directory: &Path) -> io::Result<Command> {
    let all = [["org.apache.zookeeper", "zookeeper", version]]
        .into_iter()
        .chain(ZOOKEEPER_LIBRARIES);
    let dependencies = all.map(|[group, artifact, version]| {
        format!(
            "<dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId><version>{version}</version>\
             </dependency>"
        )
    });
    let project = format!(
        "<project><modelVersion>4.0.0</modelVersion><groupId>build</groupId><artifactId>build</artifactId>\
         <version>1</version><dependencies>{}</dependencies></project>\n",
        dependencies.collect::<String>()
    );
    fs::write(directory.join("pom.xml"), project)?;
    let mut maven = versions.tool_command(Path::new("mvn"));
    maven.args([
        "--batch-mode",
        "--quiet",
        "dependency:copy-dependencies",
        "-DoutputDirectory=lib",
    ]);
    // Other loggers would compete with the one above.
    maven.arg("-DexcludeArtifactIds=logback-classic,logback-core,slf4j-log4j12,slf4j-reload4j");
    Ok(maven)
}

/// Splits the options of a shipped system into the version that they begin with, if any, and the rest.
pub(in crate::system) fn split_version(options: &str) -> (Option<&str>, &str) {
    let (first, rest) = options.split_once(',').unwrap_or((options, ""));
    version(first).map_or((None, options), |version| (Some(version), rest))
}

/// A failure to download or build a release.
#[derive(Debug, thiserror::Error)]
#[error(
    "the release could not be fetched; check that it exists and that {tool} is installed. From {}:\n  {excerpt}",
    log.display()
)]
struct FetchError {
    tool: &'static str,
    log: PathBuf,
    excerpt: String,
}

impl Versions {
    /// Returns the option that makes a shipped system run this release, such as `program=PATH`. Fetches the release if
    /// it is missing, which is announced on standard error.
    pub(in crate::system) fn release_option(&self, system: &str, version: &str) -> Result<String, WorldError> {
        let failed = |reason: String| WorldError::ProgramUnusable {
            program: format!("{system}:{version}").into(),
            reason,
        };
        let source = SOURCES.iter().find(|source| system.starts_with(source.system));
        let source =
            source.ok_or_else(|| failed("only etcd, nats and zookeeper can be fetched by version".to_owned()))?;
        let cache = self.directory().ok_or_else(|| failed(NO_HOME.to_owned()))?;
        let directory = cache.join(format!("{}-{version}", source.system));
        let directory = std::path::absolute(&directory).map_err(WorldError::file_error_mapper("find", &directory))?;
        let product = directory.join(source.product);
        if !product.exists() {
            fs::create_dir_all(&directory).map_err(WorldError::file_error_mapper("make", &directory))?;
            let lock = directory.join("lock");
            let held = File::create(&lock).and_then(|file| file.lock().map(|()| file));
            let _held = held.map_err(WorldError::file_error_mapper("lock", &lock))?;
            if !product.exists() {
                eprintln!(
                    "fetching {} {version}, once; this can take a few minutes",
                    source.system
                );
                self.fetch(source, version, &directory)
                    .map_err(|error| failed(error.to_string()))?;
            }
        }
        Ok(format!("{}={}{}", source.option, product.display(), source.suffix))
    }

    fn fetch(&self, source: &ReleaseSource, version: &str, directory: &Path) -> Result<(), FetchError> {
        let build = directory.join("build");
        let log = directory.join("log");
        let run = || {
            // An interrupted attempt may have left half of the product.
            let _ = fs::remove_dir_all(&build);
            fs::create_dir_all(&build)?;
            let mut command = (source.fetch)(self, version, &build)?;
            let output = File::create(&log)?;
            command.current_dir(&build).stdin(Stdio::null());
            if !command.stdout(output.try_clone()?).stderr(output).status()?.success() {
                return Ok(false);
            }
            fs::rename(build.join(source.product), directory.join(source.product)).map(|()| true)
        };
        let output = match run() {
            Ok(true) => return Ok(()),
            Ok(false) => fs::read_to_string(&log).unwrap_or_default(),
            Err(error) => error.to_string(),
        };
        // Maven prints the cause first, and Go after its downloads.
        let lines = output.lines().filter(|line| !line.starts_with("go: downloading"));
        let lines: Vec<&str> = lines.take(TAIL_LINES).collect();
        Err(FetchError {
            tool: source.tool,
            log,
            excerpt: lines.join("\n  "),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::with_go;
    use super::*;

    #[test]
    fn splits_leading_version_from_options() {
        assert_eq!(split_version("v2.10.22,sync=always"), (Some("2.10.22"), "sync=always"));
        assert_eq!(split_version("3.9.3"), (Some("3.9.3"), ""));
        assert_eq!(split_version("sync=always"), (None, "sync=always"));
        assert_eq!(split_version("../2.1.0"), (None, "../2.1.0"));
    }

    #[test]
    fn release_is_cached_and_failed_fetch_is_cleaned_up() {
        let directory = tempfile::tempdir().expect("a directory");
        let script = r#"echo "$3" >"$GOBIN/nats-server"; case $3 in *9.9.9) echo "unknown revision"; exit 1; esac"#;
        let versions = with_go(directory.path(), script);
        for _ in 0..2 {
            let error = versions.release_option("nats", "9.9.9").expect_err("no such release");
            assert!(error.to_string().ends_with("unknown revision"), "{error}");
        }
        let option = versions.release_option("nats", "2.10.22").expect("it builds");
        let program = option.strip_prefix("program=").expect("the option");
        assert!(fs::read_to_string(program).expect("a file").ends_with("@v2.10.22\n"));
        fs::remove_file(&versions.go).expect("removed");
        assert_eq!(
            versions.release_option("nats-synced", "2.10.22").expect("cached"),
            option
        );
        assert!(versions.release_option("redis", "7.0.15").is_err());
    }
}
