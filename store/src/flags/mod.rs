//! Translates etcd's command lines: flags with one dash, `ETCD_…` variables, a configuration file, and flags that have
//! no effect in this store.
//!
//! The result is a plain list of `--name=value` arguments for the program's own parser, which also reports unknown
//! flags.
//!
//! Source: etcd's documentation, "Configuration options"; `server/etcdmain/config.go` and `server/embed/config.go` of
//! etcd 3.5 to 3.7.

mod file;
mod ignored;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

/// Prefix of etcd's experimental flags, which are accepted with and without it.
const EXPERIMENTAL: &str = "experimental-";

/// Flags with which etcd finds the other members of a new cluster.
const DISCOVERY: [&str; 3] = ["discovery", "discovery-srv", "discovery-endpoints"];

/// The way a flag takes its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FlagKind {
    /// The value follows after `=`, or is the next argument.
    Value,
    /// The flag is off unless it is given. It is passed on without a value, or not at all.
    Switch,
    /// A switch that is on by default. It is passed on as `--name=true` or `--name=false`.
    Boolean,
}

/// A command line that cannot be translated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FlagError(String);

/// A translated command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Translation {
    /// The arguments for the program's own parser.
    pub arguments: Vec<String>,
    /// Notes for the operator about settings that have no effect.
    pub notes: Vec<String>,
}

/// A flag's name without dashes, and its value.
type Setting = (String, Option<String>);

/// Translates etcd's command lines for a program that implements some of its flags.
#[derive(Clone, Debug)]
pub struct Translator {
    implemented: BTreeMap<String, FlagKind>,
}

impl Translator {
    /// Creates a translator for a program with these flags, named without dashes.
    pub fn new(implemented: impl IntoIterator<Item = (String, FlagKind)>) -> Self {
        Self {
            implemented: implemented.into_iter().collect(),
        }
    }

    /// Translates arguments and environment variables. A flag wins over its variable, and a configuration file replaces
    /// both.
    ///
    /// # Errors
    /// An argument is not a flag, a value is missing or invalid, or the configuration file cannot be read.
    pub fn translate(
        &self,
        arguments: &[String],
        variables: &BTreeMap<String, String>,
    ) -> Result<Translation, FlagError> {
        let mut translation = Translation::default();
        let mut settings = self.parse(arguments)?;
        let path = settings.iter().rfind(|(name, _)| name == "config-file");
        let path = path.and_then(|(_, path)| path.clone());
        let path = path.or_else(|| variables.get("ETCD_CONFIG_FILE").cloned());
        if let Some(path) = path.filter(|path| !path.is_empty()) {
            if settings.iter().any(|(name, _)| name != "config-file") {
                let note = format!("other flags are ignored beside --config-file {path}, as etcd does");
                translation.notes.push(note);
            }
            let named = |(name, value): (String, String)| (self.canonical_name(&name).to_owned(), Some(value));
            settings = file::read_config_file(&path)?.into_iter().map(named).collect();
        } else {
            self.add_variables(&mut settings, variables, &mut translation.notes);
        }
        // As in etcd, an empty value selects the default.
        settings.retain(|(_, value)| value.as_deref() != Some(""));
        reject_discovery(&settings)?;
        for setting in settings {
            self.add_setting(&mut translation, setting)?;
        }
        Ok(translation)
    }

    /// Splits the arguments into flags with their values.
    fn parse(&self, arguments: &[String]) -> Result<Vec<Setting>, FlagError> {
        let mut settings: Vec<Setting> = Vec::new();
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let flag = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-'));
            let Some(flag) = flag.filter(|flag| !flag.is_empty()) else {
                // It may be the value of an unknown flag.
                let what = match settings.last() {
                    Some((name, None)) if self.kind(name).is_none() => format!("--{name}"),
                    _ => format!("{argument:?}"),
                };
                return Err(FlagError(format!(
                    "{what} is not a flag; `tribunal node --help` lists them"
                )));
            };
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (self.canonical_name(name), Some(value.to_owned())),
                None => (self.canonical_name(flag), None),
            };
            let value = match value {
                None if self.kind(name) == Some(FlagKind::Value) => {
                    let next = arguments.next().cloned();
                    Some(next.ok_or_else(|| FlagError(format!("--{name} needs a value")))?)
                }
                value => value,
            };
            settings.push((name.to_owned(), value));
        }
        Ok(settings)
    }

    fn add_variables(
        &self,
        settings: &mut Vec<Setting>,
        variables: &BTreeMap<String, String>,
        notes: &mut Vec<String>,
    ) {
        let given: BTreeSet<String> = settings.iter().map(|(name, _)| name.clone()).collect();
        for (variable, value) in variables.iter().filter(|(_, value)| !value.is_empty()) {
            let Some(name) = variable.strip_prefix("ETCD_") else {
                continue;
            };
            let name = name.to_lowercase().replace('_', "-");
            let name = self.canonical_name(&name);
            // Container images set `ETCD_VERSION` to the version that they hold.
            if self.kind(name).is_none() || name == "version" {
                notes.push(format!("{variable} is not a setting of this server and is ignored"));
            } else if !given.contains(name) {
                settings.push((name.to_owned(), Some(value.clone())));
            }
        }
    }

    /// Adds a setting as an argument, or as a note if it has no effect.
    fn add_setting(&self, translation: &mut Translation, (name, value): Setting) -> Result<(), FlagError> {
        let flag = format!("--{name}");
        let written = value.as_ref().map_or(flag.clone(), |value| format!("{flag}={value}"));
        let is_on = || match value.as_deref() {
            None | Some("true" | "1" | "t" | "T" | "TRUE" | "True") => Ok(true),
            Some("false" | "0" | "f" | "F" | "FALSE" | "False") => Ok(false),
            Some(other) => Err(FlagError(format!("{flag} is true or false, not {other:?}"))),
        };
        match (self.implemented.get(&name), ignored::find_ignored_flag(&name)) {
            (Some(FlagKind::Switch), _) if is_on()? => translation.arguments.push(flag),
            (Some(FlagKind::Switch), _) => translation.arguments.retain(|earlier| *earlier != flag),
            (Some(FlagKind::Boolean), _) => translation.arguments.push(format!("{flag}={}", is_on()?)),
            (None, Some((_, reason))) => {
                let shown = if name.ends_with("password") { flag } else { written };
                translation.notes.push(format!("{shown} has no effect: {reason}"));
            }
            (Some(FlagKind::Value), _) | (None, None) => translation.arguments.push(written),
        }
        Ok(())
    }

    /// Returns the kind of a flag, or `None` if neither the program nor etcd has it.
    fn kind(&self, name: &str) -> Option<FlagKind> {
        let implemented = self.implemented.get(name).copied();
        implemented.or_else(|| ignored::find_ignored_flag(name).map(|(kind, _)| kind))
    }

    /// Returns the name under which the program knows a flag.
    fn canonical_name<'a>(&self, name: &'a str) -> &'a str {
        match name.strip_prefix(EXPERIMENTAL) {
            Some("snapshot-catch-up-entries") => "snapshot-catchup-entries",
            Some(plain) if self.implemented.contains_key(plain) => plain,
            _ if name == "h" => "help",
            _ => name,
        }
    }
}

/// Rejects a member that relies on discovery. Ignoring it would make each member start a cluster of its own.
fn reject_discovery(settings: &[Setting]) -> Result<(), FlagError> {
    let is_given = |flag: &str| settings.iter().any(|(name, _)| name == flag);
    match DISCOVERY.into_iter().find(|flag| is_given(flag)) {
        Some(flag) if !is_given("initial-cluster") => Err(FlagError(format!(
            "this server cannot find its cluster through --{flag}; list the members with --initial-cluster NAME=URL,…"
        ))),
        _ => Ok(()),
    }
}
