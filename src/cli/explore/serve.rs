//! `tribunal explore serve`: shows the model in a browser.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::num::NonZeroUsize;

use anyhow::Context as _;
use clap::Args;
use tribunal_exploration::{ModelLayer, Search};

use super::{Bounds, require_visible_defect};
use crate::cli::exit::{CommandResult, usage_error};

/// Flags of `tribunal explore serve`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ServeArgs {
    /// Protocol layer: basic, core, failovers, reads, members, snapshots or messages
    #[arg(long, value_name = "NAME")]
    layer: Option<ModelLayer>,
    #[command(flatten)]
    bounds: Bounds,
    /// Port to listen on, at 127.0.0.1
    #[arg(long, default_value_t = 3000)]
    port: u16,
}

/// Runs `tribunal explore serve` until it is interrupted.
pub(crate) fn run(args: &ServeArgs) -> CommandResult {
    let scope = args.bounds.scope(args.layer).map_err(usage_error)?;
    require_visible_defect(&[&scope]).map_err(usage_error)?;
    // Fail before the address is printed. The server binds it again.
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port));
    TcpListener::bind(address).with_context(|| format!("cannot listen on {address}; choose another --port"))?;
    status!("{scope}");
    let mut trace = Vec::new();
    if let Some(defect) = args.bounds.defect {
        let search = Search {
            threads: NonZeroUsize::MIN,
            until: Some(defect.harm()),
        };
        let explored = scope.explore(search, |_| true).map_err(usage_error)?;
        let mut violations = explored.violations.into_iter();
        if let Some(harm) = violations.find(|violation| violation.invariant == defect.harm()) {
            status!(
                "the page opens at the end of the shortest trace that violates: {}",
                harm.invariant.title()
            );
            trace = harm.trace;
        }
    }
    status!("serving the model with the Stateright Explorer; press Ctrl-C to stop");
    answer!("{}", scope.page(args.port, &trace));
    Err(scope.browse(args.port).into())
}
