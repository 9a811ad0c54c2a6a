//! Finds the requests of a system file that a run on this machine would do without.

use std::sync::Arc;

use tribunal_history::Outcome;
use tribunal_world_process::{System, SystemFile};

use super::Status;
use tribunal_harness::backend::{Backend, Test};
use tribunal_harness::checks::coverage;
use tribunal_harness::config::resolve::CallerOptions;
use tribunal_harness::config::{Registry, RunConfig};

/// Reports each request for which a run with the default settings would exit 3, and returns their number.
pub(super) fn check_requested_coverage(file: &Arc<SystemFile>, on_step: &dyn Fn(Status, &str)) -> anyhow::Result<u32> {
    // No other request is known to be unmet before a run, and resolving one inspects the hosts again.
    if !file.has_volatile_disk {
        return Ok(0);
    }
    let backend = Backend::Process(System::File(Arc::clone(file)));
    let config = RunConfig::default();
    let test = Test::resolve_on_backend(backend, &config, 0, &Registry::default(), &CallerOptions::default())?;
    let mut properties = coverage::unavailable_feature_properties(&test.spec);
    tribunal_harness::verdict::untested::allow_coverage_gaps(&[], &mut properties);
    let mut count = 0;
    for property in properties.iter().filter(|property| property.verdict() == Outcome::Fail) {
        let detail = tribunal_harness::output::property(property).detail;
        on_step(
            Status::Unavailable,
            &format!("{detail}; these are flags of `tribunal run`"),
        );
        count += 1;
    }
    Ok(count)
}
