//! Adds tips to clap's usage errors, for the mistakes that clap has none for.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};
use itertools::Itertools as _;
use tribunal_history::names::UnknownName;

use super::help;

/// Words that people try as commands, with the commands that they mean.
const SYNONYMS: [(&str, &str); 6] = [
    ("test", "run"),
    ("start", "run"),
    ("new", "init"),
    ("minimize", "shrink"),
    ("partition", "isolate"),
    ("resume", "heal"),
];

/// Adds tips to the error that `words` caused.
pub(crate) fn add_to_error(error: &mut clap::Error, root: &Command, words: &[OsString]) {
    let words = words.iter().skip(1);
    let command = words.fold(root, |command, word| command.find_subcommand(word).unwrap_or(command));
    let tips: Vec<String> = match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::InvalidSubcommand, _) => similar_command(error, command).into_iter().collect(),
        (ErrorKind::UnknownArgument, Some(ContextValue::String(word))) => {
            let has_system = command.get_arguments().any(|arg| arg.get_id() == "system");
            let is_system = has_system && !word.starts_with('-') && word.contains(".toml");
            Vec::from_iter(is_system.then(|| format!("to test a system file, use '--system {word}'")))
        }
        (ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(missing))) => {
            let missing = command.get_arguments().filter(|arg| missing.contains(&arg.to_string()));
            missing.filter_map(possible_values).collect()
        }
        _ => Vec::new(),
    };
    if !tips.is_empty() {
        let tips = tips.into_iter().map(StyledStr::from).collect();
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
}

fn similar_command(error: &clap::Error, parent: &Command) -> Option<String> {
    let word = error.get(ContextKind::InvalidSubcommand)?.to_string();
    let known = || help::subcommands(parent).map(Command::get_name);
    let typo = UnknownName::new("command", &word, known());
    let synonym = SYNONYMS
        .iter()
        .find(|(synonym, name)| *synonym == word && known().contains(name));
    let name = synonym.map(|(_, name)| *name).or(typo.suggestion())?;
    Some(format!("did you mean {name:?}?"))
}

fn possible_values(arg: &Arg) -> Option<String> {
    let values = arg.get_possible_values();
    let mut names = values.iter().map(|value| value.get_name());
    (!values.is_empty()).then(|| format!("{arg} is one of: {}", names.join(", ")))
}
