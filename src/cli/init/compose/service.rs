//! The facts about one service from which `init` concludes what it is.
//!
//! The settings are those of `compose config`, or the file's own if Compose is not installed, so both the long and the
//! short syntax occur.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use serde_json::Value;

/// Maximum size of a configuration file or script that is read, and the maximum number of them for one service.
const FILE_BYTES_MAX: u64 = 256 << 10;
const FILES_MAX: usize = 20;

/// Maximum number of replicas that count. More are too many for a test in any case.
const REPLICAS_MAX: u64 = 100;

/// A machine for Jepsen exposes it, but no store serves clients there.
pub(super) const SSH_PORT: u16 = 22;

/// A service of a Compose project.
#[derive(Debug)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) replicas: usize,
    /// Its image, or else the directory from which that is built.
    pub(super) origin: String,
    /// The last part of the names of its image and of the image on which that is built, without tags.
    pub(super) image_names: Vec<String>,
    /// Its entry point and command, if the Compose file sets them.
    pub(super) command: Vec<String>,
    /// The entry point and command in its Dockerfile.
    built_command: String,
    /// The ports inside the container that the Compose file or the Dockerfile names.
    pub(super) ports: Vec<u16>,
    /// Each port of this machine that it publishes, with the port inside the container.
    pub(super) published: Vec<(u16, u16)>,
    /// The number of services on which it depends.
    pub(super) dependency_count: usize,
    /// Its command, its variables, and the small files that it mounts or copies, in this order, without comments.
    pub(super) text: String,
    /// The command of its health check, which some files use for the setup.
    pub(super) health_check: String,
}

impl Service {
    /// Reads a service. Relative paths start at `directory`.
    pub(super) fn read(name: &str, settings: &Value, directory: &Path) -> Self {
        let command = [
            command_words(&settings["entrypoint"]),
            command_words(&settings["command"]),
        ]
        .concat();
        let build = &settings["build"];
        let context = build.as_str().or(build["context"].as_str());
        let context = context
            .or(build.is_object().then_some("."))
            .map(|path| directory.join(path));
        let dockerfile = context
            .iter()
            .map(|path| path.join(build["dockerfile"].as_str().unwrap_or("Dockerfile")))
            .next_back();
        let recipe = dockerfile
            .as_deref()
            .and_then(read_without_comments)
            .unwrap_or_default();
        let instructions = |keyword: &'static str| {
            let lines = recipe.lines().map(str::split_whitespace);
            lines.filter_map(move |mut words| words.next()?.eq_ignore_ascii_case(keyword).then_some(words))
        };
        let image = settings["image"].as_str();
        let base = instructions("FROM")
            .next_back()
            .and_then(|mut words| words.find(|word| !word.starts_with("--")));
        let copied = instructions("COPY").chain(instructions("ADD")).flatten();
        let copied = copied.filter_map(|source| (!source.starts_with('/')).then_some(context.as_ref()?.join(source)));
        let starts = instructions("ENTRYPOINT")
            .chain(instructions("CMD"))
            .flatten()
            .join(" ");
        let variables = match &settings["environment"] {
            Value::Object(all) => all
                .iter()
                .map(|(name, value)| format!("{name}={}", value_to_string(value)))
                .collect(),
            other => array_or_empty(other).iter().map(value_to_string).collect_vec(),
        };
        let files = mounted_files(settings, &command, directory).into_iter().chain(copied);
        let files = files.filter_map(|path| read_without_comments(&path)).take(FILES_MAX);
        let listed = [&settings["expose"], &settings["ports"]]
            .into_iter()
            .flat_map(array_or_empty);
        let listed = listed.map(|entry| value_to_string(entry.get("target").unwrap_or(entry)));
        let listed = listed.chain(instructions("EXPOSE").flatten().map(str::to_owned));
        let replicas = settings["deploy"]["replicas"].as_u64().or(settings["scale"].as_u64());
        let dependencies = &settings["depends_on"];
        Self {
            name: name.to_owned(),
            replicas: replicas.unwrap_or(1).min(REPLICAS_MAX) as usize,
            origin: image
                .map(str::to_owned)
                .or(dockerfile.map(|path| path.display().to_string()))
                .unwrap_or_default(),
            image_names: image.into_iter().chain(base).map(image_base_name).collect(),
            ports: listed
                .filter_map(|port| port.rsplit(':').next()?.split(['/', '-']).next()?.parse().ok())
                .filter(|port| *port != SSH_PORT)
                .unique()
                .collect(),
            published: array_or_empty(&settings["ports"])
                .iter()
                .filter_map(published_port)
                .collect(),
            dependency_count: dependencies
                .as_object()
                .map_or(array_or_empty(dependencies).len(), |all| all.len()),
            built_command: starts.clone(),
            text: [command.join(" "), starts]
                .into_iter()
                .chain(variables)
                .chain(files)
                .join("\n"),
            health_check: command_words(&settings["healthcheck"]["test"]).join(" "),
            command,
        }
    }

    /// Returns the name of the program that the Compose file starts, unless it only passes arguments.
    pub(super) fn program(&self) -> Option<&str> {
        let first = self
            .command
            .first()
            .filter(|word| !word.starts_with('-') && !word.ends_with(".conf"))?;
        first.rsplit('/').next()
    }

    /// Returns the script that its Dockerfile starts, if the Compose file sets no command.
    pub(super) fn dockerfile_script(&self) -> Option<&str> {
        let first = self
            .built_command
            .split([' ', '"', '[', ']', ','])
            .find(|word| !word.is_empty())?;
        (self.command.is_empty() && first.ends_with("sh")).then_some(first)
    }

    /// Returns true if its command, its Dockerfile or one of its scripts runs one of these programs with a flag or a
    /// configuration file. Elsewhere in a line, such a word is more likely a host name.
    pub(super) fn runs_any_program(&self, programs: &[&str]) -> bool {
        self.text.lines().any(|line| {
            let words = line
                .split([' ', '\t', '"', '\'', '[', ']', ','])
                .filter(|word| !word.is_empty());
            ["exec"]
                .into_iter()
                .chain(words)
                .tuple_windows()
                .any(|(before, word, after)| {
                    (["exec", "-c", "&&"].contains(&before) || before.ends_with(';'))
                        && word.rsplit('/').next().is_some_and(|name| programs.contains(&name))
                        && (after.starts_with(['-', '\\']) || after.ends_with(".conf"))
                })
        })
    }

    /// Returns true if its command, scripts or variables have one of these words.
    pub(super) fn mentions_any(&self, words: &[&str]) -> bool {
        let is_separator = |c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c);
        self.text.split(is_separator).any(|word| words.contains(&word))
    }

    /// Returns the values of a flag, variable or configuration key, whatever its case, dashes and underscores. Blocks
    /// in braces that have a name, such as `cluster { port: 6222 }`, configure something else, and are skipped.
    pub(super) fn setting_values<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let letters = |word: &str| word.replace(['-', '_'], "").to_ascii_lowercase();
        let key = letters(key);
        let mut depth = 0_usize;
        let lines = self.text.lines().filter(move |line| {
            let was_outside = depth == 0;
            depth = (depth + line.matches('{').count()).saturating_sub(line.matches('}').count());
            was_outside && !line.contains(" {")
        });
        let words = lines.flat_map(|line| {
            let words = line.split([' ', '\t', '=', '"', '\'']).filter(|word| !word.is_empty());
            words.tuple_windows::<(_, _)>()
        });
        words.filter_map(move |(name, value)| (letters(name.trim_end_matches(':')) == key).then_some(value))
    }

    /// Returns the first port that one of these settings has, alone or in an address, with the setting.
    pub(super) fn configured_port(&self, keys: &[&'static str]) -> Option<(u16, &'static str)> {
        let port = |value: &str| {
            // A shell in the container expands its variables.
            let variable = value.strip_prefix('$').map(|name| name.trim_matches(['$', '{', '}']));
            let value = variable
                .and_then(|name| self.setting_values(name).next())
                .unwrap_or(value);
            let address = value.split(',').next()?.trim_end_matches(['/', ';']);
            address
                .rsplit([':', ';'])
                .next()?
                .parse()
                .ok()
                .filter(|port| *port != 0)
        };
        keys.iter()
            .find_map(|key| Some((self.setting_values(key).find_map(port)?, *key)))
    }
}

fn published_port(entry: &Value) -> Option<(u16, u16)> {
    let short = entry
        .as_str()
        .and_then(|text| text.rsplit(':').map(str::to_owned).next_tuple());
    let (target, published) =
        short.unwrap_or_else(|| (value_to_string(&entry["target"]), value_to_string(&entry["published"])));
    published.parse().ok().zip(target.parse().ok())
}

/// Returns the files that a service mounts. Of a mounted directory, those are the ones that its command names.
fn mounted_files(settings: &Value, command: &[String], directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for mount in array_or_empty(&settings["volumes"]) {
        let short = mount.as_str().and_then(|mount| mount.split(':').next_tuple());
        let Some((source, target)) = short.or(mount["source"].as_str().zip(mount["target"].as_str())) else {
            continue;
        };
        let source = directory.join(source);
        let named = command
            .iter()
            .flat_map(|word| word.split([' ', '\n', '=', ';', '"', '\'']));
        files.extend(named.filter_map(|path| Some(source.join(Path::new(path).strip_prefix(target).ok()?))));
        files.push(source);
    }
    files
}

/// Returns the start of a text file, without its comment lines.
fn read_without_comments(path: &Path) -> Option<String> {
    let mut text = String::new();
    // Opening a pipe or a device could block.
    let file = File::open(Some(path).filter(|path| path.is_file())?).ok()?;
    file.take(FILE_BYTES_MAX).read_to_string(&mut text).ok()?;
    Some(
        text.lines()
            .filter(|line| !line.trim_start().starts_with('#'))
            .join("\n"),
    )
}

/// Returns `etcd` for `quay.io/coreos/etcd:v3.5`.
fn image_base_name(image: &str) -> String {
    let last = image.rsplit('/').next().unwrap_or_default();
    last.split([':', '@']).next().unwrap_or_default().to_ascii_lowercase()
}

fn array_or_empty(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn value_to_string(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn command_words(command: &Value) -> Vec<String> {
    match command.as_str() {
        Some(line) => line.split_whitespace().map(str::to_owned).collect(),
        None => array_or_empty(command).iter().map(value_to_string).collect(),
    }
}
