//! Prints closing lines: on a terminal, wrapped to its width, with
//! the verdicts in colour; unchanged to a file, a pipe or a script.

use console::{Color, Style, Term};
use tribunal_reports::printed;

use super::output;

/// Largest width of a line: longer ones are hard to follow, however wide the terminal is.
const WIDTH_MAX: usize = 120;

/// Smallest width of a line: nothing fits into a narrower terminal.
const WIDTH_MIN: usize = 40;

/// Beginnings of lines that people copy, which are not wrapped, since they would copy the break too.
const WHOLE: [&str; 4] = ["repeat: ", "report: ", "bundle: ", "replay: "];

/// The verdicts and their colours. A verdict comes before any shorter one that it begins with.
const VERDICTS: [(&str, Color); 12] = [
    ("NOT CAUGHT", Color::Yellow),
    ("PASS", Color::Green),
    ("FAIL", Color::Red),
    ("INCONCLUSIVE", Color::Yellow),
    ("INSUFFICIENT COVERAGE", Color::Yellow),
    ("HARNESS ERROR", Color::Yellow),
    ("INTERRUPTED", Color::Yellow),
    ("holds", Color::Green),
    ("violated", Color::Red),
    ("inconclusive", Color::Yellow),
    ("error", Color::Yellow),
    ("New:", Color::Red),
];

/// Prints the closing lines to standard output.
pub fn closing(text: &str) {
    let term = Term::stdout();
    if !term.is_term() {
        answer!("{}", text.trim_end());
        return;
    }
    let width = usize::from(term.size().1).clamp(WIDTH_MIN, WIDTH_MAX);
    let text = printed(text);
    let lines = text.lines().map(|line| coloured(&wrapped(line, width)) + "\n");
    output::raw(&lines.collect::<String>());
}

/// Wraps a line, and indents the following lines to where its text begins.
fn wrapped(line: &str, width: usize) -> String {
    if line.chars().count() <= width || WHOLE.iter().any(|begin| line.trim_start().starts_with(begin)) {
        return line.to_owned();
    }
    let indent = line.len() - line.trim_start().len();
    // A verdict in a column is followed by two spaces or more.
    let column = line[indent..].rfind("  ").map(|gap| indent + gap + 2);
    let inner = column.filter(|column| *column <= width / 3).unwrap_or(indent + 2);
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

/// Colours the verdict of a line, if it begins with one.
fn coloured(line: &str) -> String {
    let (indent, rest) = line.split_at(line.len() - line.trim_start().len());
    let verdict = VERDICTS.iter().find_map(|(word, colour)| {
        let after = rest.strip_prefix(word)?;
        after.starts_with(' ').then_some((word, colour, after))
    });
    let Some((word, colour, after)) = verdict else {
        return line.to_owned();
    };
    format!("{indent}{}{after}", Style::new().fg(*colour).bold().apply_to(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_go_on_below_what_they_say() {
        let line = "  holds         Linearizable: 5,432 operations on 10 keys, each key by itself";
        let text = wrapped(line, 50);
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
    fn what_is_copied_stays_in_one_piece() {
        let command = format!("repeat: tribunal run --from {}", "x ".repeat(100));
        assert_eq!(wrapped(&command, 80), command);
        let long = format!("FAIL  {}", "x".repeat(200));
        assert_eq!(wrapped(&long, 80), long, "a word is not broken");
    }
}
