//! The reference of the commands and their flags.

use clap::{Arg, Command};
use itertools::Itertools as _;

use super::{code, prose, sentence, table};
use crate::cli::help;

pub(super) fn page() -> String {
    let mut root = help::command();
    root.build();
    let groups = help::groups(&root);
    let overview = groups.iter().flat_map(|(heading, commands)| {
        commands.iter().enumerate().map(|(index, command)| {
            let (name, about) = (command.get_name(), command.get_about().unwrap_or_default());
            let heading = if index == 0 { *heading } else { "" };
            [
                heading.to_owned(),
                format!("[`{name}`](#tribunal-{name})"),
                about.to_string(),
            ]
        })
    });
    let mut page = table(["Group", "Command", "Purpose"], overview);
    page += "\n## Global options\n";
    page += &flags(root.get_arguments().filter(|arg| arg.is_global_set()));
    page += "\n## Environment variables\n";
    let variables = help::ENVIRONMENT.map(|(name, meaning)| [code([name]), meaning.to_owned()]);
    page += &table(["Variable", "Effect"], variables);
    for command in groups.into_iter().flat_map(|(_, commands)| commands) {
        help::walk(command, command.get_name(), &mut |path, command| {
            page += &section(path, command)
        });
    }
    page
}

fn section(path: &str, command: &Command) -> String {
    let level = if path.contains(' ') { "###" } else { "##" };
    let mut text = format!("\n{level} tribunal {path}\n");
    let about = command.get_long_about().or(command.get_about()).unwrap_or_default();
    for paragraph in about.to_string().split("\n\n") {
        text += &format!("\n{}\n", sentence(&prose(paragraph)));
    }
    text += &format!("\n```text\n{}\n```\n", help::usage(command));
    text.extend(help::examples(path).map(|examples| format!("\n```sh\n{examples}\n```\n")));
    let arguments = || command.get_arguments().filter(|arg| help::is_documented(arg));
    for heading in arguments()
        .map(Arg::get_help_heading)
        .unique()
        .sorted_by_key(Option::is_some)
    {
        text.extend(heading.map(|heading| format!("\n**{heading}**\n")));
        text += &flags(arguments().filter(|arg| arg.get_help_heading() == heading));
    }
    text
}

fn flags<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    table(["Argument", "Default", "Meaning"], arguments.map(flag))
}

fn flag(arg: &Arg) -> [String; 3] {
    let takes_value = arg.get_action().takes_values();
    let value = arg.get_value_names().and_then(<[_]>::first).filter(|_| takes_value);
    let long = match (arg.get_long(), value) {
        (Some(long), Some(value)) if arg.is_require_equals_set() => format!("--{long}[={value}]"),
        (Some(long), Some(value)) => format!("--{long} {value}"),
        (Some(long), None) => format!("--{long}"),
        (None, value) => value.map(ToString::to_string).unwrap_or_default(),
    };
    let aliases = arg.get_visible_aliases().unwrap_or_default().into_iter();
    let short = arg.get_short().map(|short| format!("-{short}"));
    let names = short
        .into_iter()
        .chain([long])
        .chain(aliases.map(|alias| format!("--{alias}")));
    let (mut meaning, default) = tribunal_runner::schema::describe_flag(arg);
    let values = arg
        .get_possible_values()
        .into_iter()
        .filter(|value| takes_value && !value.is_hide_set());
    let mut values = values.map(|value| match value.get_help() {
        Some(help) => format!("`{}` ({help})", value.get_name()),
        None => code([value.get_name()]),
    });
    match values.join(", ").as_str() {
        "" => {}
        values => meaning += &format!(" One of: {values}."),
    }
    let default = default.or(arg.is_required_set().then(|| "required".to_owned()));
    [code(names), default.unwrap_or_default(), meaning]
}
