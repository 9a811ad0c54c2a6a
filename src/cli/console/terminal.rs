//! Formats output: wrapped to the width of the terminal, with the verdicts in color. Output to a file or a pipe is
//! not wrapped, so scripts can rely on its lines.

use console::{Color, Style, Term};
use tribunal_harness::support::program::program;
use tribunal_reports::printed;

use super::output;

/// Largest width of a line: longer ones are hard to follow, however wide the terminal is.
const WIDTH_MAX: usize = 120;

/// Smallest width of a line: nothing fits into a narrower terminal.
const WIDTH_MIN: usize = 40;

/// Prefixes of lines that people copy, and of JSON. These lines are not wrapped, because the line break would be copied too.
const WHOLE: [&str; 9] = [
    "{",
    "save: ",
    "next, run: ",
    "repeat: ",
    "report: ",
    "bundle: ",
    "shrink: ",
    "resume: ",
    "without Tribunal: ",
];

/// The words that are colored at the start of a line.
const VERDICTS: [(&str, Color); 18] = [
    ("PASS", Color::Green),
    ("FAIL", Color::Red),
    ("NOT CAUGHT", Color::Yellow),
    ("INCONCLUSIVE", Color::Yellow),
    ("INSUFFICIENT COVERAGE", Color::Yellow),
    ("HARNESS ERROR", Color::Yellow),
    ("INTERRUPTED", Color::Yellow),
    ("VIOLATED", Color::Red),
    ("VIOLATED:", Color::Red),
    ("holds", Color::Green),
    ("violated", Color::Red),
    ("not met", Color::Yellow),
    ("inconclusive", Color::Yellow),
    ("error", Color::Yellow),
    ("error:", Color::Red),
    ("warning:", Color::Yellow),
    ("New:", Color::Red),
    ("Regressed:", Color::Red),
];

/// Returns the word for an outcome, as in the banner of a report.
pub(crate) use tribunal_reports::run_outcome as verdict;

/// Prints the closing lines to standard output. With `--quiet`, only the paths of reports and the last line remain.
pub(crate) fn print_closing_lines(text: &str) {
    let text = printed(text.trim_end());
    let mut lines: Vec<&str> = text.lines().collect();
    let verdict = lines.pop();
    lines.retain(|line| !output::is_quiet() || line.trim_start().starts_with("report: "));
    let lines = lines.into_iter().chain(verdict);
    let lines = lines.map(|line| color_verdict(&wrap(line, &Term::stdout()), Style::new()) + "\n");
    output::print_raw(&lines.collect::<String>());
}

/// Wraps a message for standard error, and colors its first word, such as `error:`.
pub(crate) fn colored_for_stderr(text: &str) -> String {
    color_verdict(&wrap(text, &Term::stderr()), Style::new().for_stderr())
}

/// Wraps text at words if it goes to a terminal.
pub(crate) fn wrap(text: &str, term: &Term) -> String {
    if !term.is_term() {
        return text.to_owned();
    }
    let width = usize::from(term.size().1).clamp(WIDTH_MIN, WIDTH_MAX);
    itertools::join(text.split('\n').map(|line| wrap_line(line, width)), "\n")
}

/// Wraps a line, and indents the following lines to where its text begins.
fn wrap_line(line: &str, width: usize) -> String {
    let ends_with_command = line.contains(&format!(": {} ", program()));
    if line.chars().count() <= width
        || ends_with_command
        || WHOLE.iter().any(|begin| line.trim_start().starts_with(begin))
    {
        return line.to_owned();
    }
    let indent = line.len() - line.trim_start().len();
    // A verdict in a column is followed by two spaces or more.
    let column = line[indent..].rfind("  ").map(|gap| indent + gap + 2);
    let inner = column.filter(|column| *column <= width / 2).unwrap_or(indent);
    let mut text = String::with_capacity(line.len() + 40);
    let mut used = 0;
    for (index, word) in line.split(' ').enumerate() {
        let length = word.chars().count();
        if index > 0 && used + 1 + length > width && used > inner {
            text.push('\n');
            text.push_str(&" ".repeat(inner));
            used = inner;
        } else if index > 0 {
            text.push(' ');
            used += 1;
        }
        text.push_str(word);
        used += length;
    }
    text
}

/// Colors the verdict of a line, if it begins with one.
fn color_verdict(line: &str, style: Style) -> String {
    let (indent, rest) = line.split_at(line.len() - line.trim_start().len());
    let verdict = VERDICTS.iter().find_map(|(word, color)| {
        let after = rest.strip_prefix(word)?;
        after.starts_with(' ').then_some((word, color, after))
    });
    let Some((word, color, after)) = verdict else {
        return line.to_owned();
    };
    format!("{indent}{}{after}", style.fg(*color).bold().apply_to(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_wrap_with_hanging_indent() {
        let line = "  holds         Linearizable: 5,432 operations on 10 keys, each key by itself";
        let text = wrap_line(line, 50);
        assert!(text.lines().all(|line| line.chars().count() <= 50), "{text}");
        let second = text.lines().nth(1).expect("two lines");
        assert!(
            second.starts_with(&" ".repeat(16)) && !second.starts_with(&" ".repeat(17)),
            "{text}"
        );
        assert_eq!(
            text.split_whitespace().collect::<Vec<_>>(),
            line.split_whitespace().collect::<Vec<_>>()
        );
    }

    #[test]
    fn copyable_text_is_not_wrapped() {
        let command = format!("repeat: tribunal run --from {}", "x ".repeat(100));
        assert_eq!(wrap_line(&command, 80), command);
        let long = format!("FAIL  {}", "x".repeat(200));
        assert_eq!(wrap_line(&long, 80), long, "a word is not broken");
    }
}
