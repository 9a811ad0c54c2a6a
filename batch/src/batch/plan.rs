//! The runs that the plan of a campaign or a search stands for.

use std::collections::BTreeSet;

use tribunal_history::campaign::{CampaignCase, CampaignPlan, Shard};

use tribunal_harness::config::settings::secrets::redact_value;

/// Largest number of combinations in a campaign: no one would read the results of more.
pub(crate) const CASES_MAX: u64 = 10_000;

/// Largest number of runs in a campaign: more would be a mistake in the file.
pub(crate) const RUNS_MAX: u64 = 1_000_000;

/// A run of a campaign: the index of its case, and its seed.
pub(crate) type Planned = (usize, u64);

/// Returns the runs of a campaign that belong to this shard: every case with its first seed, then with its second, and
/// so on, so that a budget cuts seeds and not cases.
pub fn runs(plan: &CampaignPlan) -> impl Iterator<Item = Planned> + '_ {
    let rounds = plan.cases.iter().map(|case| case.seeds).max().unwrap_or(0);
    let Shard { number, of } = plan.shard;
    (0..rounds).flat_map(move |round| {
        let cases = plan.cases.iter().enumerate();
        cases
            .filter(move |(index, case)| round < case.seeds && (*index as u64 + round) % of == number - 1)
            .map(move |(index, case)| (index, first_seed(plan.block, case) + round))
    })
}

/// Returns true if a run belongs to this campaign, in any shard.
pub fn contains(plan: &CampaignPlan, (case, seed): Planned) -> bool {
    plan.cases.get(case).is_some_and(|case| {
        let first = first_seed(plan.block, case);
        (first..first + case.seeds).contains(&seed)
    })
}

/// Returns the seed of a case that fixes it. The planned seeds of such a case only number its repetitions.
#[doc(hidden)]
pub fn fixed_seed(case: &CampaignCase) -> Option<u64> {
    case.flags
        .iter()
        .find_map(|flag| flag.strip_prefix("--seed=")?.parse().ok())
}

/// Returns true for a regression test as `rerun --save` writes it: a fixed seed in a table with a name or repetitions.
pub(crate) fn is_saved_test(case: &CampaignCase) -> bool {
    let system = system_in_case_name(super::summary::system_of(&case.flags));
    fixed_seed(case).is_some() && (case.seeds > 1 || !case.name.starts_with(&format!("{system}.")))
}

/// Returns the part of a case's name for a value of `--system`.
pub(crate) fn system_in_case_name(system: &str) -> String {
    match system.strip_prefix("etcd:") {
        // As people write it: the dots of a version do not separate parts of the name.
        Some(version) if is_version(version) => format!("etcd-{version}"),
        Some(binary) => sanitize_name(binary),
        None => sanitize_name(system),
    }
}

/// Returns true for a version such as `3.6.17`, and false for a name or a path.
fn is_version(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
}

/// Splits the flags of a case into its command, such as `run`, and the flags of that command.
#[doc(hidden)]
pub fn split_command(flags: &[String]) -> (&str, Vec<&String>) {
    const FLAG: &str = "--command=";
    let command = match flags.iter().find_map(|flag| flag.strip_prefix(FLAG)) {
        Some("explore") => "explore check",
        command => command.unwrap_or("run"),
    };
    (command, flags.iter().filter(|flag| !flag.starts_with(FLAG)).collect())
}

pub(crate) fn is_exploration(flags: &[String]) -> bool {
    split_command(flags).0.starts_with("explore")
}

/// Returns the first seed of a case in a block. Blocks have no seed in common.
fn first_seed(block: u64, case: &CampaignCase) -> u64 {
    (block - 1) * case.seeds + 1
}

/// Removes the secrets from the flags and the names of cases. Cases that differ only in a secret are numbered.
pub(crate) fn redact_cases(cases: &mut [CampaignCase]) {
    let mut names: BTreeSet<String> = cases.iter().map(|case| case.name.clone()).collect();
    for case in cases {
        let mut name = case.name.clone();
        for word in &mut case.flags {
            if let Some((flag, value)) = word.split_once('=') {
                let redacted = redact_value(value);
                name = name.replace(&sanitize_name(value), &sanitize_name(&redacted));
                *word = format!("{flag}={redacted}");
            }
        }

        if name != case.name {
            case.name.clone_from(&name);
            let mut number = 1;
            while !names.insert(case.name.clone()) {
                number += 1;
                case.name = format!("{name}-{number}");
            }
        }
    }
}

/// Replaces everything but letters, digits, `-` and `_`, so that the text can be a part of a name.
pub(crate) fn sanitize_name(text: &str) -> String {
    let mut name = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            c if c.is_ascii_alphanumeric() || "-_".contains(c) => name.push(c),
            // Readers of JUnit files take a dot for the end of a package name.
            '.' => name.push('_'),
            _ if name.is_empty() || name.ends_with('-') => {}
            _ => name.push('-'),
        }
    }
    let name = name.trim_end_matches('-');
    if name.is_empty() { "campaign" } else { name }.to_owned()
}
