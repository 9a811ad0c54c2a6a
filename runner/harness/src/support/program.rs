//! The command that started this program, so that the commands in its messages can be pasted.

use std::env;
use std::path::Path;
use std::sync::OnceLock;

use tribunal_reports::shell_word;

/// Variable that passes the command on to child processes, whose own command line is internal.
pub const VARIABLE: &str = "TRIBUNAL_COMMAND";

/// Returns the command that started this program: `tribunal` from `PATH`, a path such as `target/release/tribunal`, or
/// `cargo run --`.
pub fn program() -> &'static str {
    static PROGRAM: OnceLock<String> = OnceLock::new();
    PROGRAM.get_or_init(|| {
        let variable = |name: &str| env::var(name).ok().filter(|value| !value.is_empty());
        variable(VARIABLE).unwrap_or_else(|| {
            // Cargo sets it for the programs that it runs, and for tests of other packages that start this program.
            let is_by_cargo = variable("CARGO_PKG_NAME").is_some_and(|name| name == "tribunal");
            format_invocation(env::args().next().as_deref(), is_by_cargo)
        })
    })
}

fn format_invocation(path: Option<&str>, is_by_cargo: bool) -> String {
    let path = path.filter(|path| !path.is_empty()).unwrap_or("tribunal");
    if !is_by_cargo {
        return shell_word(path);
    }
    // Cargo names the directory of each profile after it, except for the default one, which is in `debug`.
    let directory = Path::new(path).parent().and_then(Path::file_name);
    match directory.and_then(|directory| directory.to_str()) {
        Some("release") => "cargo run --release --".to_owned(),
        None | Some("debug") => "cargo run --".to_owned(),
        Some(profile) => format!("cargo run --profile {} --", shell_word(profile)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_name_matches_invocation() {
        assert_eq!(format_invocation(Some("tribunal"), false), "tribunal");
        assert_eq!(
            format_invocation(Some("./my builds/tribunal"), false),
            "'./my builds/tribunal'"
        );
        assert_eq!(format_invocation(None, false), "tribunal");
        assert_eq!(format_invocation(Some("target/debug/tribunal"), true), "cargo run --");
        assert_eq!(
            format_invocation(Some("target/release/tribunal"), true),
            "cargo run --release --"
        );
        assert_eq!(
            format_invocation(Some("target/quick/tribunal"), true),
            "cargo run --profile quick --"
        );
    }
}
