//! Turns a campaign file into runs: every combination, its name, its seeds, and the shard that runs it.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_history::campaign::CampaignCase;

use super::file::{Block, CampaignFile, FileError, RUNS_MAX, Setting};
pub(crate) use crate::batch::plan::Planned;
use crate::batch::plan::{CASES_MAX, redact_cases, sanitize_name, system_in_case_name};
pub use crate::batch::plan::{contains, fixed_seed, runs, split_command};
use crate::batch::summary::system_of;

/// A combination of one value for each setting of a block: the flags of one `tribunal run`.
#[derive(Clone, Debug)]
pub struct Combination<'f> {
    /// The block in the file.
    pub block: &'f Block,
    /// Each setting with the index of its value.
    pub chosen: Vec<(&'f Setting, usize)>,
}

impl Combination<'_> {
    /// Returns the flags of `tribunal run`, without setting number `left_out`.
    pub(crate) fn words_without(&self, left_out: Option<usize>) -> Vec<String> {
        let chosen = self.chosen.iter().enumerate();
        chosen
            .filter(|(index, _)| Some(*index) != left_out)
            .map(|(_, (setting, value))| setting.word(&setting.values[*value].0))
            .collect()
    }

    fn value(&self, flag: &str) -> Option<&str> {
        let (setting, value) = self.chosen.iter().find(|(setting, _)| setting.flag == flag)?;
        Some(&setting.values[*value].0)
    }

    /// Returns a name that contains no seed: system, workload, and the settings for which the file has a list.
    fn case_name(&self) -> String {
        let mut parts: Vec<String> = self.block.name.iter().cloned().collect();
        parts.push(system_in_case_name(system_of(&self.words_without(None))));
        parts.push(sanitize_name(
            self.block.command().or(self.value("workload")).unwrap_or("register"),
        ));
        if self.value("world") == Some("simulation") {
            parts.push("simulation".to_owned());
        }
        for (setting, value) in &self.chosen {
            if setting.is_list && !["system", "workload", "world"].contains(&setting.flag.as_str()) {
                parts.push(format!("{}-{}", setting.flag, sanitize_name(&setting.values[*value].0)));
            }
        }
        parts.join(".")
    }
}

/// Returns every combination of a file, in the order of the file.
///
/// # Errors
/// If there are more combinations or runs than a campaign can have.
pub fn combinations(file: &CampaignFile) -> Result<Vec<Combination<'_>>, FileError> {
    let mut found = Vec::new();
    let mut runs = 0_u64;
    for block in &file.blocks {
        let count = block.settings.iter().try_fold(1_u64, |product, setting| {
            product.checked_mul(setting.values.len() as u64)
        });
        runs = count
            .filter(|count| found.len() as u64 + count <= CASES_MAX)
            .and_then(|count| count.checked_mul(block.seeds)?.checked_add(runs))
            .filter(|runs| *runs <= RUNS_MAX)
            .ok_or_else(|| {
                let message = format!(
                    "the campaign has more than {CASES_MAX} combinations or {RUNS_MAX} runs; use fewer values or seeds"
                );
                file.source.error(&block.at, message)
            })?;
        let values = block
            .settings
            .iter()
            .map(|setting| (0..setting.values.len()).map(move |value| (setting, value)));
        found.extend(
            values
                .multi_cartesian_product()
                .map(|chosen| Combination { block, chosen }),
        );
    }
    Ok(found)
}

/// Returns the cases of a campaign, as its results show them: without secrets.
///
/// # Errors
/// If two of them have the same name, so that their results could not be told apart.
pub fn cases(file: &CampaignFile, combinations: &[Combination<'_>]) -> Result<Vec<CampaignCase>, FileError> {
    let mut names = BTreeMap::new();
    let mut cases = Vec::with_capacity(combinations.len());
    for combination in combinations {
        let case = CampaignCase {
            name: combination.case_name(),
            flags: combination.words_without(None),
            seeds: combination.block.seeds,
        };
        if let Some(first) = names.insert(case.name.clone(), cases.len()) {
            redact_cases(&mut cases);
            let name = &cases[first].name;
            let message =
                format!("another table already has runs named {name}; give this table a name, such as name = \"more\"");
            return Err(file.source.error(&combination.block.at, message));
        }
        cases.push(case);
    }

    redact_cases(&mut cases);
    Ok(cases)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use tribunal_history::campaign::{CampaignPlan, Shard};

    use super::*;

    fn plan(text: &str, block: u64, shard: Shard) -> Result<CampaignPlan, FileError> {
        let file = CampaignFile::parse(Path::new("x.toml"), text.to_owned())?;
        let cases = cases(&file, &combinations(&file)?)?;
        Ok(CampaignPlan {
            name: file.name,
            block,
            shard,
            started: String::new(),
            tribunal_version: String::new(),
            cases,
            accepted: file.accepted,
        })
    }

    const TWO: &str = "[[runs]]\nsystem = [\"builtin\", \"etcd:/opt/etcd-3.5/etcd\"]\nnodes = [3, 5]\nrate = 50\nseeds = 3\n\
                       [[runs]]\nworld = \"simulation\"\nseeds = 2\n";

    #[test]
    fn case_names_include_varied_settings_but_no_seed() {
        let plan = plan(TWO, 1, Shard::WHOLE).expect("a plan");
        let names: Vec<&str> = plan.cases.iter().map(|case| case.name.as_str()).collect();
        let expected = [
            "builtin.register.nodes-3",
            "builtin.register.nodes-5",
            "opt-etcd-3_5-etcd.register.nodes-3",
            "opt-etcd-3_5-etcd.register.nodes-5",
            "builtin.register.simulation",
        ];
        assert_eq!(names, expected);
        assert_eq!(plan.cases[1].flags, ["--system=builtin", "--nodes=5", "--rate=50"]);
    }

    #[test]
    fn case_name_keeps_version_readable() {
        let plan = plan("[[runs]]\nsystem = [\"etcd\", \"etcd:3.7.4\"]\n", 1, Shard::WHOLE).expect("a plan");
        let names: Vec<&str> = plan.cases.iter().map(|case| case.name.as_str()).collect();
        assert_eq!(names, ["etcd.register", "etcd-3.7.4.register"]);
    }

    #[test]
    fn shards_partition_runs_and_blocks_are_disjoint() {
        let whole: Vec<Planned> = runs(&plan(TWO, 1, Shard::WHOLE).expect("a plan")).collect();
        assert_eq!(whole.len(), 4 * 3 + 2);
        assert_eq!(whole[..6], [(0, 1), (1, 1), (2, 1), (3, 1), (4, 1), (0, 2)]);
        let mut together = BTreeSet::new();
        for number in 1..=3 {
            let part: Vec<Planned> = runs(&plan(TWO, 1, Shard { number, of: 3 }).expect("a plan")).collect();
            assert!((4..=5).contains(&part.len()), "{part:?}");
            for run in part {
                assert!(together.insert(run), "{run:?} is in two shards");
            }
        }
        assert_eq!(together, whole.iter().copied().collect());
        let next = plan(TWO, 2, Shard::WHOLE).expect("a plan");
        assert!(runs(&next).all(|run| !together.contains(&run) && contains(&next, run)));
        assert!(!contains(&next, (0, 1)) && !contains(&next, (9, 4)));
    }

    #[test]
    fn rejects_indistinguishable_cases_and_excessive_counts() {
        let twice = plan("[[runs]]\nrate = 1\n[[runs]]\nrate = 2", 1, Shard::WHOLE);
        let error = twice.expect_err("two of one name").to_string();
        assert!(
            error.starts_with("x.toml:3:") && error.contains("builtin.register"),
            "{error}"
        );
        let many: Vec<String> = (1..=1001).map(|number| number.to_string()).collect();
        let text = format!("[[runs]]\nrate = [{0}]\nkeys = [{0}]", many.join(","));
        let error = plan(&text, 1, Shard::WHOLE).expect_err("too many").to_string();
        assert!(error.contains("more than 10000 combinations"), "{error}");
    }
}
