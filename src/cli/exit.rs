//! The end of a command: an exit code, or an error that has one.

use tribunal_runner::outcome::EXIT_USAGE;
use tribunal_runner::run_dir::RunDirError;
use tribunal_world_process::ssh::SshError;

/// The result of a command.
pub type Exit = Result<u8, Fatal>;

/// An error that ends a command. `?` makes it an error of the harness, and [`usage`] one of the user.
#[derive(Debug)]
pub struct Fatal {
    error: anyhow::Error,
    code: u8,
}

impl Fatal {
    /// Prints the error, and returns its exit code.
    pub fn report(self) -> u8 {
        super::print_error(&self.error);
        self.code
    }
}

impl<E: Into<anyhow::Error>> From<E> for Fatal {
    fn from(error: E) -> Self {
        Self {
            error: error.into(),
            code: super::EXIT_HARNESS,
        }
    }
}

/// Marks an error as wrong usage or malformed input.
pub fn usage(error: impl Into<anyhow::Error>) -> Fatal {
    let error = error.into();
    // Settings are resolved against the SSH hosts, and one that is down is no mistake of the user.
    let code = if error.is::<SshError>() {
        super::EXIT_HARNESS
    } else {
        EXIT_USAGE
    };
    Fatal { error, code }
}

/// Like [`usage`], unless the runs directory cannot be written.
pub fn usage_unless_unwritable(error: anyhow::Error) -> Fatal {
    match error.is::<RunDirError>() {
        true => error.into(),
        false => usage(error),
    }
}
