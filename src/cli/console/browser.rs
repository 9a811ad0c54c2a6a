//! Opens a page in the user's browser.

use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use tribunal_reports::index::url_path;

/// Programs that are tried after those in `BROWSER`.
const OPENERS: [&str; 2] = ["xdg-open", "wslview"];

/// A browser that is still running after this many polls has started successfully.
const POLLS: u32 = 50;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Opens the file with the first command that works. As usual, `BROWSER` lists commands separated by colons, and `%s`
/// stands for the URL.
pub(crate) fn open(page: &Path) -> anyhow::Result<()> {
    let page = page
        .canonicalize()
        .with_context(|| format!("cannot open {}", page.display()))?;
    let url = format!("file://{}", url_path(page.as_os_str().as_bytes()));
    let browsers = std::env::var("BROWSER").unwrap_or_default();
    if !browsers
        .split(':')
        .chain(OPENERS)
        .any(|command| try_launch(command, &url))
    {
        bail!("cannot start a browser; set BROWSER, or open {}", page.display());
    }
    Ok(())
}

fn try_launch(command: &str, url: &str) -> bool {
    let words = shlex::split(command).unwrap_or_default();
    let Some((program, arguments)) = words.split_first() else {
        return false;
    };
    // The browser gets its own process group and no pipes, so it outlives this command without blocking a script.
    let child = Command::new(program)
        .args(arguments.iter().map(|argument| argument.replace("%s", url)))
        .args((!command.contains("%s")).then_some(url))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn();
    let Ok(mut child) = child else { return false };
    for _ in 0..POLLS {
        match child.try_wait() {
            Ok(Some(status)) => return status.success(),
            _ => std::thread::sleep(POLL_INTERVAL),
        }
    }
    true
}
