//! `tribunal list`: prints the possible values of flags, one per line, with the name first.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use tribunal_checker::{ConsistencyModel, convergence};
use tribunal_nemesis::Script;
use tribunal_runner::Registry;

use super::values::WorldName;
use tribunal_world_process::system::shipped::Shipped;
use tribunal_world_process::system::versions::Versions;

/// Flags of `tribunal list`.
#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// What to list
    #[arg(value_enum)]
    what: ListTopic,
    /// List only the faults or defects that exist in this world
    #[arg(long, value_enum)]
    world: Option<WorldName>,
    /// Directory that holds the runs
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ListTopic {
    /// Your finished runs and campaigns, newest first
    Runs,
    /// Values of --workload
    Workloads,
    /// Values of --faults
    Faults,
    /// Bugs that --defect plants in the bundled store
    Defects,
    /// Places in the bundled store where a simulated node can crash or stall
    Points,
    /// Values of `check --spec`
    Specifications,
    /// Values of `check --consistency`
    Models,
    /// Values of --system, with what each needs
    Systems,
}

/// Returns the bundled store, etcd, and the versions of etcd that are installed.
fn systems() -> Vec<(String, String)> {
    let mut rows = vec![
        row("builtin", "the bundled store"),
        row(
            "etcd",
            "the etcd in PATH; `etcd:NAME` or `etcd:/path/to/etcd` selects another binary",
        ),
        row(
            "etcd:VERSION",
            "any release from 3.5 on, such as etcd:3.6.17; built with Go on first use",
        ),
    ];
    rows.extend(Shipped::ALL.iter().map(|shipped| row(shipped.name, shipped.about)));
    rows.push(row(
        "FILE.toml",
        "your own store, described by a system file; `tribunal init` writes one",
    ));
    let built = Versions::of_user().built().into_iter();
    rows.extend(built.map(|version| row(&format!("etcd:{version}"), "already built")));
    rows
}

/// Returns the path of each run, with its verdict, system and workload.
fn runs(runs_dir: &Path) -> Vec<(String, String)> {
    let entries = tribunal_reports::index::list(runs_dir);
    let width = entries.iter().map(|entry| entry.verdict.len()).max().unwrap_or(0);
    let rows = entries.iter().map(|entry| {
        let summary = format!("{:<width$}  {} on {}", entry.verdict, entry.workload, entry.system);
        (runs_dir.join(&entry.path).display().to_string(), summary)
    });
    rows.collect()
}

/// Returns the registered faults that are composed of the built-in kinds.
fn custom_faults() -> impl Iterator<Item = (String, String)> {
    let registry = Registry::default();
    let custom = registry.faults().iter().filter(|fault| fault.built_in_kind().is_none());
    Vec::from_iter(custom.map(|fault| row(fault.name(), fault.about()))).into_iter()
}

fn row(name: &str, summary: &str) -> (String, String) {
    (name.to_owned(), summary.to_owned())
}

/// Runs `tribunal list`.
pub fn run(args: ListArgs) -> u8 {
    let is_listed = |worlds: &[&str]| match args.world {
        None => true,
        Some(WorldName::Simulation) => worlds.contains(&"simulation"),
        Some(_) => worlds.contains(&"process"),
    };
    let rows: Vec<(String, String)> = match args.what {
        ListTopic::Workloads => Registry::default()
            .workloads()
            .iter()
            .map(|known| row(known.name(), known.about()))
            .collect(),
        ListTopic::Faults => tribunal_nemesis::catalogue()
            .iter()
            .filter(|entry| !entry.worlds.is_empty() && is_listed(entry.worlds))
            .map(|entry| row(entry.kind.name(), &format!("[{}] {}", entry.kind.group(), entry.does)))
            .chain(custom_faults().filter(|_| is_listed(&["process"])))
            .chain(Script::ALL.map(|script| row(script.name(), &format!("[sequence] {}", script.does()))))
            .collect(),
        ListTopic::Defects => tribunal_store::defect::Defect::ALL
            .iter()
            .filter(|defect| is_listed(defect.worlds()))
            .map(|defect| row(defect.name(), defect.summary()))
            .collect(),
        ListTopic::Points => tribunal_store::points::ALL
            .iter()
            .map(|point| {
                let lingers = if point.lingers { "[lingers] " } else { "" };
                row(point.name, &format!("{lingers}a crash leaves {}", point.leaves))
            })
            .collect(),
        ListTopic::Specifications => tribunal_checker::specifications()
            .iter()
            .map(|known| row(known.name, known.summary))
            .collect(),
        ListTopic::Models => ConsistencyModel::all()
            .map(|model| row(model.name(), model.summary()))
            .chain([row(convergence::EVENTUAL, convergence::SUMMARY)])
            .collect(),
        ListTopic::Systems => systems(),
        ListTopic::Runs => runs(&args.runs_dir),
    };
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    for (name, summary) in rows {
        answer!("{name:<width$}  {summary}");
    }
    0
}
