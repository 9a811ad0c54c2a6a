//! Faults that the nemesis can inject: the built-in kinds, and your own.

pub(crate) mod injection;

use std::io;

use tribunal_history::FaultKind;
pub use tribunal_nemesis::sequence::Role as FaultTarget;

pub use self::injection::Injection;
pub(crate) use self::injection::kinds_used_by;
pub use self::injection::untargeted_node_fault;
use crate::config::Node;

/// A fault. The nemesis gives it turns between the other faults, and records it in the history. A trigger or a step of
/// a sequence can start it by its name.
///
/// Implement [`Fault::inject`] to act on hosts, links and disks, or [`Fault::start`] to run your own code for a node.
pub trait Fault: Send + Sync + 'static {
    /// Returns the name in flags and reports.
    fn name(&self) -> &str;

    /// Returns a one-line description.
    fn about(&self) -> &str {
        ""
    }

    /// Returns the nodes that it hits. By default, the members take turns.
    fn target(&self) -> FaultTarget {
        FaultTarget::Random
    }

    /// Lists what the fault does. Tribunal performs the actions in order, proves their effects, and undoes them.
    ///
    /// This may be called several times for one fault, so it must not have side effects. By default, it calls
    /// [`Fault::start`] for each target, inside the fault that [`Fault::during`] names.
    fn inject(&self, injection: &mut Injection<'_>) {
        let targets = injection.targets();
        if let Some(fault) = self.during().and_then(untargeted_node_fault) {
            injection.apply(fault, targets);
        }
        injection.start_on(targets);
    }

    /// Returns a built-in fault that begins before `start` and ends after `stop`: a kill, a pause or an isolation. For
    /// example, [`FaultKind::Kill`] lets you change a node's files while it is down.
    fn during(&self) -> Option<FaultKind> {
        None
    }

    /// Injects the fault into one node. Returns the proof of its effect, which the report shows.
    ///
    /// It runs on a thread of its own and may block for up to 20 seconds. If the fault never takes effect, the run has
    /// insufficient coverage.
    ///
    /// # Errors
    /// Returns the reason if the fault had no effect. A panic counts as an error.
    fn start(&self, _node: &Node) -> io::Result<String> {
        Err(io::Error::other("the fault implements neither `inject` nor `start`"))
    }

    /// Undoes `start`. It is called after every `start`, also after one that failed and when the run ends early.
    ///
    /// # Errors
    /// Returns the reason if an effect remains.
    fn stop(&self, _node: &Node) -> io::Result<()> {
        Ok(())
    }

    /// Returns the kind if the schedule draws the target and the parameters of this fault.
    #[doc(hidden)]
    fn built_in_kind(&self) -> Option<FaultKind> {
        None
    }
}

impl Fault for FaultKind {
    fn name(&self) -> &str {
        Self::name(*self)
    }

    fn about(&self) -> &str {
        self.declaration().does
    }

    fn inject(&self, injection: &mut Injection<'_>) {
        injection.apply_scheduled();
    }

    fn during(&self) -> Option<FaultKind> {
        Some(*self)
    }

    fn built_in_kind(&self) -> Option<FaultKind> {
        Some(*self)
    }
}
