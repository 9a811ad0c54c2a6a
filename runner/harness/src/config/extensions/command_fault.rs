//! A fault that a system file defines under a name of its own.

use tribunal_history::FaultKind;
use tribunal_world_process::system::file::NamedFault;

use crate::config::fault::untargeted_node_fault;
use crate::config::{Fault, FaultTarget, Injection};

/// The entry of such a fault in the registry.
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

    fn target(&self) -> FaultTarget {
        self.definition.target.clone().unwrap_or(FaultTarget::Random)
    }

    fn inject(&self, injection: &mut Injection<'_>) {
        if let Some(fault) = self.during().and_then(untargeted_node_fault) {
            injection.apply(fault, injection.targets());
        }
        // The cluster runs the commands, because only it knows their hosts and the values of their placeholders.
        injection.apply_scheduled();
    }
}
