//! The reference of the commands and their flags.
//!
//! Each flag is described once: among the common flags if many commands have it, and otherwise under the first command
//! that has it. The other commands refer to that one.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Arg, Command};
use itertools::Itertools as _;

use super::{format_code_list, help_to_markdown, markdown_table, to_sentence};
use crate::cli::info::help;

/// Number of commands from which a flag counts as common.
const COMMON_MIN: usize = 4;

/// Number of flags from which those of a command keep their headings.
const HEADINGS_MIN: usize = 20;

const REQUIRED: &str = "required";

/// The names of a flag, its default and its meaning.
type FlagRow = [String; 3];

/// Where a flag is described: under the command with this path, or among the common flags.
type FlagLocation<'a> = Option<&'a str>;

pub(super) fn render_page() -> String {
    let mut root = help::command();
    root.build();
    let mut page = "\n".to_owned();
    let mut commands = Vec::new();
    for (heading, group) in help::command_groups(&root) {
        let mut links = group.iter().map(|command| command_link(command.get_name()));
        page += &format!("- {heading}: {}\n", links.join(", "));
        for command in group {
            help::for_each_command(command, command.get_name(), &mut |path, command| {
                commands.push((path.to_owned(), command));
            });
        }
    }
    let reference = CommandReference::new(&commands);
    page += "\n## Global options\n";
    page += &render_flag_list(root.get_arguments().filter(|arg| arg.is_global_set()).map(flag_row));
    page += "\nMany commands also share these flags:\n";
    page += &render_flag_list(reference.flags_documented_at(None).map(flag_row));
    page += "\n## Environment variables\n";
    let variables = help::ENVIRONMENT.map(|(names, meaning)| [format_code_list(names.split(", ")), meaning.to_owned()]);
    page += &markdown_table(["Variable", "Effect"], variables);
    page.extend(
        commands
            .iter()
            .map(|(path, command)| reference.render_section(path, command)),
    );
    page
}

struct CommandReference<'a> {
    commands: &'a [(String, &'a Command)],
    places: BTreeMap<FlagRow, FlagLocation<'a>>,
}

impl<'a> CommandReference<'a> {
    fn new(commands: &'a [(String, &'a Command)]) -> Self {
        let mut users: BTreeMap<FlagRow, Vec<&str>> = BTreeMap::new();
        for (path, command) in commands {
            documented_arguments(command).for_each(|arg| users.entry(flag_row(arg)).or_default().push(path));
        }
        let places = users.into_iter().map(|(row, paths)| {
            let verbs: BTreeSet<_> = paths.iter().map(|path| path.split(' ').next()).collect();
            (row, (verbs.len() < COMMON_MIN).then_some(paths[0]))
        });
        let places = places.collect();
        Self { commands, places }
    }

    fn flag_location(&self, arg: &Arg) -> FlagLocation<'a> {
        self.places[&flag_row(arg)]
    }

    /// Returns the flags that are described in a place.
    fn flags_documented_at(&self, place: FlagLocation<'_>) -> impl Iterator<Item = &'a Arg> {
        let all = self
            .commands
            .iter()
            .flat_map(|(_, command)| documented_arguments(command));
        all.filter(move |arg| self.flag_location(arg) == place)
            .unique_by(|arg| flag_row(arg))
    }

    fn render_section(&self, path: &str, command: &Command) -> String {
        let level = if path.contains(' ') { "###" } else { "##" };
        let mut text = format!("\n{level} tribunal {path}\n");
        let about = command.get_long_about().or(command.get_about()).unwrap_or_default();
        let about = about.to_string();
        text += &format!(
            "\n{}\n",
            about
                .split("\n\n")
                .map(|one| to_sentence(&help_to_markdown(one)))
                .join(" ")
        );
        text.extend(help::first_example(path).map(|line| format!("\n```sh\ntribunal {line}\n```\n")));
        let shared = documented_arguments(command)
            .map(|arg| self.flag_location(arg))
            .unique()
            .sorted();
        let shared = shared.filter(|place| *place != Some(path));
        let shared = shared
            .map(|place| self.describe_shared_flags(command, place))
            .join("; ");
        let own = || documented_arguments(command).filter(|arg| self.flag_location(arg) == Some(path));
        let heading_of = |arg| Arg::get_help_heading(arg).filter(|_| own().count() >= HEADINGS_MIN);
        let headings = own().map(heading_of).unique();
        for heading in headings.sorted_by_key(Option::is_some) {
            text.extend(heading.map(|heading| format!("\n**{heading}**\n")));
            text += &render_flag_list(own().filter(|arg| heading_of(arg) == heading).map(flag_row));
        }
        if !shared.is_empty() {
            text += &format!("\nAlso: {shared}.\n");
        }
        text
    }

    /// Names the flags of a command that are described in another place, or the few of that place that it lacks.
    fn describe_shared_flags(&self, command: &Command, place: FlagLocation<'_>) -> String {
        let taken = documented_arguments(command)
            .filter(|arg| self.flag_location(arg) == place)
            .map(argument_name)
            .collect_vec();
        let Some(other) = place else {
            return format_code_list(taken);
        };
        let lacks = |arg: &&Arg| documented_arguments(command).all(|own| argument_name(own) != argument_name(arg));
        let missing = self
            .flags_documented_at(place)
            .filter(lacks)
            .map(argument_name)
            .collect_vec();
        match missing.len() {
            count if taken.len() <= count + 5 => format!("{}'s {}", command_link(other), format_code_list(taken)),
            0 => format!("the other flags of {}", command_link(other)),
            _ => format!(
                "the other flags of {}, except {}",
                command_link(other),
                format_code_list(missing)
            ),
        }
    }
}

fn documented_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| help::is_documented(arg))
}

fn command_link(path: &str) -> String {
    format!("[`{path}`](#tribunal-{})", path.replace(' ', "-"))
}

/// Returns a list of flags after a blank line, or nothing if there are none.
fn render_flag_list(rows: impl Iterator<Item = FlagRow>) -> String {
    let items = rows.map(|[names, default, meaning]| match default.as_str() {
        "" => format!("\n- {names}: {}", help_to_markdown(&meaning)),
        REQUIRED => format!("\n- {names} ({REQUIRED}): {}", help_to_markdown(&meaning)),
        _ => format!(
            "\n- {names}: {} Default: {}.",
            help_to_markdown(&meaning),
            help_to_markdown(&default)
        ),
    });
    let items: String = items.collect();
    if items.is_empty() { items } else { items + "\n" }
}

/// Returns the long name of a flag, or the placeholder of a positional argument.
fn argument_name(arg: &Arg) -> String {
    let placeholder = || arg.get_value_names().into_iter().flatten().join(" ");
    arg.get_long().map_or_else(placeholder, |long| format!("--{long}"))
}

fn flag_row(arg: &Arg) -> FlagRow {
    let takes_value = arg.get_action().takes_values();
    let value = arg.get_value_names().and_then(<[_]>::first).filter(|_| takes_value);
    let long = match (arg.get_long(), value) {
        (Some(long), Some(value)) if arg.is_require_equals_set() => format!("--{long}[={value}]"),
        (Some(long), Some(value)) => format!("--{long} {value}"),
        _ if arg.is_last_set() => format!("-- {}...", argument_name(arg)),
        (None, _) if arg.get_num_args().is_some_and(|count| count.max_values() > 1) => argument_name(arg) + "...",
        _ => argument_name(arg),
    };
    let short = arg.get_short().map(|short| format!("-{short}"));
    let (mut meaning, default) = tribunal_harness::config::schema::describe_flag(arg);
    let mut values = arg.get_possible_values();
    values.retain(|value| takes_value && !value.is_hide_set() && !["true", "false"].contains(&value.get_name()));
    // The help of the flag may already name the values, or another command that has them.
    let is_named = values
        .iter()
        .all(|value| meaning.contains(&format_code_list([value.get_name()])));
    if !is_named && !meaning.contains("`tribunal ") {
        let mut values = values.iter().map(|value| match value.get_help() {
            Some(help) => format!("`{}` ({help})", value.get_name()),
            None => format_code_list([value.get_name()]),
        });
        meaning += &format!(" One of: {}.", values.join(", "));
    }
    let default = default.or(arg.is_required_set().then(|| REQUIRED.to_owned()));
    [
        format_code_list(short.into_iter().chain([long])),
        default.unwrap_or_default(),
        meaning,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flag_is_described_and_the_page_stays_short() {
        let page = render_page();
        let mut root = help::command();
        root.build();
        help::for_each_command(&root, "tribunal", &mut |path, command| {
            for arg in documented_arguments(command).filter(|arg| path != "tribunal" && arg.get_long().is_some()) {
                let item = render_flag_list([flag_row(arg)].into_iter());
                assert!(page.contains(item.trim()), "{path} {arg}");
            }
        });
        let words = page.split_whitespace().count();
        assert!(words <= 6_400, "{words} words");
    }
}
