//! `tribunal explore serve`: shows the model in a browser.

use std::num::NonZeroUsize;

use clap::Args;
use tribunal_exploration::{Layer, Search, browse, explore, page};

use super::Bounds;

/// Flags of `tribunal explore serve`.
#[derive(Clone, Debug, Args)]
pub struct ServeArgs {
    /// Layer of the protocol: basic, core, reads, members or snapshots
    #[arg(long, value_name = "NAME")]
    layer: Option<Layer>,
    #[command(flatten)]
    bounds: Bounds,
    /// Port to serve on at 127.0.0.1
    #[arg(long, default_value_t = 3000)]
    port: u16,
}

/// Runs `tribunal explore serve` until it is interrupted.
pub fn run(args: &ServeArgs) -> anyhow::Result<u8> {
    let settings = args.bounds.settings(args.layer)?;
    say!("{settings}");
    let mut trace = Vec::new();
    if let Some(defect) = args.bounds.defect {
        let search = Search {
            threads: NonZeroUsize::MIN,
            until: Some(defect.harm()),
        };
        let explored = explore(&settings, search, |_| true)?;
        let mut violations = explored.violations.into_iter();
        if let Some(harm) = violations.find(|violation| violation.invariant == defect.harm()) {
            say!(
                "{}: the page is at the end of the shortest trace",
                harm.invariant.title()
            );
            trace = harm.steps;
        }
    }
    answer!("{}", page(&settings, args.port, &trace));
    Err(browse(&settings, args.port).into())
}
