//! A fault that a system file defines under a name of its own.

use std::io;

use tribunal_history::FaultKind;
use tribunal_world_process::system::file::NamedFault;

use crate::{Fault, Node};

/// The entry of such a fault in the registry. The process world runs its commands.
pub(super) struct CommandFault {
    pub name: String,
    pub definition: NamedFault,
}

impl Fault for CommandFault {
    fn name(&self) -> &str {
        &self.name
    }

    fn about(&self) -> &str {
        &self.definition.about
    }

    fn during(&self) -> Option<FaultKind> {
        self.definition.during
    }

    fn start(&self, _: &Node) -> io::Result<String> {
        Err(io::Error::other(
            "only the cluster of its system file can run this fault",
        ))
    }
}
