//! The HTML page of a verdict: one file, without scripts or external resources.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::{env, fs, io, process, thread};

use tribunal_drawing::words::clip;
use tribunal_drawing::{STYLE, escape, timeline};

use super::Verdict;

const PAGE_STYLE: &str = "body{font:16px/1.5 system-ui,sans-serif;max-width:1180px;margin:2em auto;padding:0 1em}\
                          h1{font-size:1.5em}section{margin:2em 0}small{opacity:.7}";

const LEGEND: &str = "Each bar is a call, from its invocation to its return. The numbers show a legal order, with the state after \
     each step below. ✗ marks a call that cannot follow them. A dashed call is indeterminate.";

/// Maximum length of a paragraph, in characters.
const TEXT_CHARS_MAX: usize = 4_000;

impl Verdict {
    /// Returns an HTML page with a timeline of each violation or, if there is none, of the first operations.
    pub fn page(&self) -> String {
        let text = |text: &str| escape(&clip(text, TEXT_CHARS_MAX));
        let headline = self.headline();
        let detail = text(self.detail().as_str());
        let mut page = format!(
            "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
             <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
             <meta name=\"color-scheme\" content=\"light dark\">\n<title>{headline}</title>\n\
             <style>{PAGE_STYLE}{STYLE}</style>\n<h1>{headline}</h1>\n<p><small>{detail}</small></p>\n"
        );
        let findings = &self.result.findings;
        let drawn = if self.is_linearizable() {
            &self.samples
        } else {
            findings
        };
        for (index, finding) in drawn.iter().enumerate() {
            let drawing = timeline::inline(&format!("timeline-{index}"), finding, &[], &[]);
            let _ = writeln!(
                page,
                "<section><p>{}</p>{drawing}</section>",
                text(finding.sentence.as_str())
            );
        }
        page + &format!("<p><small>{LEGEND}</small></p>\n</html>\n")
    }

    /// Writes the [page](Self::page) to a file.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub fn write_page(&self, path: impl AsRef<Path>) -> io::Result<()> {
        tribunal_history::output::write(path.as_ref(), &[], self.page().as_bytes())
    }

    /// Writes the page to a new file that is named after the running test, and returns its path.
    pub(super) fn write_default_page(&self) -> io::Result<PathBuf> {
        static WRITTEN: AtomicU32 = AtomicU32::new(0);
        let program = env::current_exe().unwrap_or_default();
        // Cargo marks its target directory with this file.
        let target = program.ancestors().find(|dir| dir.join("CACHEDIR.TAG").is_file());
        let directory = target.map_or_else(env::temp_dir, Path::to_owned).join("tribunal");
        fs::create_dir_all(&directory)?;
        let thread = thread::current();
        let letters = thread.name().unwrap_or("history").chars().take(100);
        let test: String = letters
            .map(|c| if c.is_ascii_alphanumeric() { c } else { '_' })
            .collect();
        let number = WRITTEN.fetch_add(1, Ordering::Relaxed);
        let path = directory.join(format!("{test}-{}-{number}.html", process::id()));
        io::Write::write_all(&mut fs::File::create_new(&path)?, self.page().as_bytes())?;
        Ok(path)
    }
}
