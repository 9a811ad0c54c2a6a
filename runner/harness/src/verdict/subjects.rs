//! Claims about several subjects, such as each follower or each declared field.

use std::fmt::Display;

use itertools::Itertools as _;

use super::Assessment;
use super::assessment::{Conclusion, ObservationCount};

impl Assessment {
    /// Combines the assessment of each subject into that of the claim, which holds only if every subject does.
    /// `sentence` then gets the sum of their witnesses. Without any subject, the claim is untested for the given reason.
    ///
    /// The worst subjects decide. Their notes are joined, so each should name its subject, and a gap lists them all.
    pub fn of_subjects(
        subjects: impl IntoIterator<Item = (impl Display, Self)>,
        sentence: impl FnOnce(ObservationCount) -> String,
        reason: &str,
    ) -> Self {
        let subjects = Vec::from_iter(subjects);
        let witnesses: u64 = subjects.iter().map(|(_, one)| one.witnesses()).sum();
        let worst = subjects.into_iter().max_set_by_key(|(_, one)| one.gravity());
        let (names, worst): (Vec<_>, Vec<_>) = worst.into_iter().filter(|(_, one)| one.gravity() > 0).unzip();

        let combined = worst
            .into_iter()
            .dedup_by(|one, next| one.note == next.note)
            .reduce(|all, next| Self {
                note: all.note.then("; ").then(next.note),
                ..all
            });
        combined.map_or_else(
            || Self::pass_if_observed(witnesses, sentence, reason),
            |combined| combined.with_subjects(names),
        )
    }

    fn gravity(&self) -> u8 {
        match &self.conclusion {
            Conclusion::Held { .. } => 0,
            Conclusion::Untested(gap) if !gap.is_required => 1,
            Conclusion::Undecided => 2,
            Conclusion::Untested(_) => 3,
            Conclusion::Error => 4,
            Conclusion::Violated(_) => 5,
        }
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::{Outcome, PropertyClass};

    use super::*;
    use crate::verdict::Assessed;

    /// Each sign is a node: `+` has two witnesses, `-` is violated, `~` is a gap, and `?` is undecided.
    fn claim(signs: &str) -> Assessed {
        let subjects = (1..).zip(signs.chars()).map(|(number, sign)| {
            let name = format!("n{number}");
            let assessment = match sign {
                '+' => Assessment::from_observation_count(2, name.clone()),
                '-' => Assessment::violated(&name),
                '~' => Assessment::untested(&name),
                _ => Assessment::undecided(&name),
            };
            (name, assessment)
        });
        Assessment::of_subjects(subjects, |count| count.to_string(), "none").into_property(
            "x",
            "x",
            PropertyClass::Safety,
        )
    }

    #[test]
    fn witness_of_one_subject_covers_no_other() {
        for (signs, verdict, detail) in [
            ("+++", Outcome::Pass, "6"),
            ("+~~", Outcome::Vacuous, "n2; n3"),
            ("~?+", Outcome::Unknown, "n2"),
            ("~+-?", Outcome::Fail, "n3"),
            ("", Outcome::Vacuous, "none"),
        ] {
            let claim = claim(signs);
            assert_eq!((claim.verdict(), claim.detail().as_str()), (verdict, detail), "{signs}");
        }
        assert_eq!(claim("~+~").gap().expect("a gap").subjects(), ["n1", "n3"]);
    }
}
