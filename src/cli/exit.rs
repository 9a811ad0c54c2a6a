//! The end of a command: an exit code, or an error that has one.

use tribunal_harness::output::run_dir::RunDirError;
use tribunal_harness::verdict::outcome::EXIT_USAGE;
use tribunal_world_process::ssh::SshError;

use super::explore::defects::explain_model_defect;

/// The result of a command.
pub(crate) type CommandResult = Result<u8, FatalError>;

/// An error that ends a command. `?` makes it an error of the harness, and [`usage_error`] one of the user.
#[derive(Debug)]
pub(crate) struct FatalError {
    error: anyhow::Error,
    code: u8,
}

impl FatalError {
    /// Prints the error, and returns its exit code.
    pub(crate) fn report(self) -> u8 {
        super::print_error(&self.error);
        self.code
    }
}

impl<E: Into<anyhow::Error>> From<E> for FatalError {
    fn from(error: E) -> Self {
        Self {
            error: error.into(),
            code: super::EXIT_HARNESS,
        }
    }
}

/// Marks an error as wrong usage or malformed input.
pub(crate) fn usage_error(error: impl Into<anyhow::Error>) -> FatalError {
    let error: anyhow::Error = error.into();
    // The store does not know the names of the model's defects.
    let explanation = error.downcast_ref().and_then(explain_model_defect);
    let error = explanation.map_or(error, anyhow::Error::msg);

    // Settings are resolved against the SSH hosts, and one that is down is no mistake of the user.
    let code = if error.is::<SshError>() {
        super::EXIT_HARNESS
    } else {
        EXIT_USAGE
    };
    FatalError { error, code }
}

/// Like [`usage_error`], unless the runs directory cannot be written.
pub(crate) fn usage_error_unless_unwritable(error: anyhow::Error) -> FatalError {
    match error.is::<RunDirError>() {
        true => error.into(),
        false => usage_error(error),
    }
}
