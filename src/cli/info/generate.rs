//! `tribunal completions`, `man` and `schema`: files for shells and editors, generated from the code.

use clap::{Args, Command, ValueEnum};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};

use super::help;
use crate::cli::console::output;
use crate::cli::exit::CommandResult;

/// Flags of `tribunal completions`.
#[derive(Clone, Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// Shell to complete commands in
    shell: Shell,
}

/// Flags of `tribunal schema`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SchemaArgs {
    /// Kind of file
    file: FileKind,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FileKind {
    /// The file that --system takes
    System,
    /// The file that `tribunal campaign` takes
    Campaign,
}

/// Runs `tribunal schema`.
pub(crate) fn print_schema(args: &SchemaArgs) -> CommandResult {
    let schema = match args.file {
        FileKind::System => tribunal_harness::config::schema::system(),
        FileKind::Campaign => tribunal_batch::campaigns::schema(),
    };
    output::print_raw(&format!("{schema:#}\n"));
    Ok(0)
}

/// Runs `tribunal completions`.
pub(crate) fn print_completions(args: &CompletionsArgs) -> CommandResult {
    // The generators would also offer the internal commands, whose names break the script for Bash.
    let all = help::command();
    let mut command = Command::new("tribunal")
        .version(env!("CARGO_PKG_VERSION"))
        .args(all.get_arguments().cloned())
        .subcommands(help::subcommands(&all).cloned());
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "tribunal", &mut script);
    output::print_raw(&String::from_utf8(script)?);
    Ok(0)
}

/// Runs `tribunal man`, which prints a single page for all commands.
pub(crate) fn print_man_page() -> CommandResult {
    let mut root = help::command();
    root.build();
    let mut page = Vec::new();
    let man = Man::new(root.clone());
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    let mut page = String::from_utf8(page)?;
    for (heading, commands) in help::command_groups(&root) {
        page += &Roff::new().control("SH", [heading.to_uppercase().as_str()]).render();
        let mut found = Vec::new();
        for command in commands {
            help::for_each_command(command, command.get_name(), &mut |path, command| {
                found.push((path.to_owned(), command))
            });
        }
        for (path, command) in found {
            page += &man_page_section(&path, command)?;
        }
    }
    let mut roff = Roff::new();
    roff.control("SH", ["EXIT STATUS"]);
    for (code, meaning) in help::EXIT_CODES {
        roff.control("TP", [])
            .text([bold(code.to_string())])
            .text([roman(meaning)]);
    }
    roff.control("SH", ["ENVIRONMENT"]);
    for (name, meaning) in help::ENVIRONMENT {
        roff.control("TP", []).text([bold(name)]).text([roman(meaning)]);
    }
    output::print_raw(&(page + &roff.render()));
    Ok(0)
}

/// Returns the part of the manual page about one command.
fn man_page_section(path: &str, command: &Command) -> anyhow::Result<String> {
    let about = command.get_long_about().or(command.get_about()).unwrap_or_default();
    let mut roff = Roff::new();
    roff.control("SS", [format!("tribunal {path}").as_str()]);
    roff.text([bold(help::usage(command))]);
    for paragraph in about.to_string().split("\n\n") {
        roff.control("PP", []).text([roman(paragraph)]);
    }
    if let Some(examples) = help::examples(path) {
        roff.control("PP", []).control("RS", []).control("nf", []);
        roff.text([roman(examples)]).control("fi", []).control("RE", []);
    }
    let own = command.clone().mut_args(|arg| match help::is_documented(&arg) {
        true => arg,
        false => arg.hide(true),
    });
    let mut options = Vec::new();
    Man::new(own).render_options_section(&mut options)?;
    // The headings of the flags would end the section of the command.
    let options = String::from_utf8(options)?;
    let options = options.lines().filter(|line| !line.starts_with(".SH"));
    Ok(options.fold(roff.render(), |text, line| text + line + "\n"))
}
