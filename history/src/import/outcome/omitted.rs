//! Flags that are left out when they are false, as with Go's `omitempty`.

use std::collections::BTreeSet;

use super::super::ambiguity::{Ambiguity, AmbiguityKind, Effect};
use super::super::edn::Edn;
use super::super::fields::FieldTable;
use super::super::mapping::{Mapping, Omitted, Section};
use super::{OutcomeMeaning, OutcomeTable, Precedence, SignalSource, known_flag_meaning};

impl OutcomeTable {
    /// Finds the flags for success that are never false, and that some operations lack which otherwise seem successful.
    /// Returns the entries for those that other operations of the same function have, and ambiguities for the rest.
    pub(crate) fn omitted_flags(&self, fields: &FieldTable, stated: &Mapping) -> (Mapping, Vec<Ambiguity>) {
        let signals = || {
            let cases = self.cases.iter();
            cases.flat_map(|case| case.signals.iter().map(|signal| (&case.function, signal)))
        };
        let is_success_flag =
            |source, id| source == SignalSource::Outcome || matches!(known_flag_meaning(&fields[id]), Some((false, _)));
        let flags: BTreeSet<_> = signals()
            .filter(|(_, signal)| signal.word == Edn::Bool(true) && is_success_flag(signal.source, signal.field))
            .map(|(_, signal)| signal.field)
            .collect();

        let mut certain = Mapping::default();
        let mut ambiguities: Vec<Ambiguity> = Vec::new();
        for case in self
            .cases
            .iter()
            .filter(|case| case.meaning() == OutcomeMeaning::Ok && case.has_end)
        {
            for &id in flags
                .iter()
                .filter(|id| case.signals.iter().all(|one| one.field != **id))
            {
                let field = &fields[id];
                let name = format!("{}: {}", case.function.name, field.path);
                let mut uses = signals().filter(|(_, signal)| signal.field == id);
                let is_stated = [&name, &field.path]
                    .iter()
                    .any(|name| stated.get(Section::Omitted, name).is_some());
                if is_stated || uses.clone().any(|(_, signal)| signal.word != Edn::Bool(true)) {
                    continue;
                }

                let is_in_function = uses.any(|(function, _)| function.name == case.function.name);
                // A compare-and-set can succeed without swapping.
                let is_confirmed = case.function.usual != "cas"
                    && case
                        .meanings
                        .iter()
                        .flatten()
                        .any(|one| one.weight == Precedence::Success);
                if is_in_function && !field.has_results() {
                    certain.insert(Section::Omitted, &name, Omitted::False.name());
                } else if (is_in_function
                    || known_flag_meaning(field).is_none() && !field.has_results() && !is_confirmed)
                    && ambiguities.iter().all(|other| other.name != name)
                {
                    let problem = format!("{:?} is never false, so it may be omitted when it is", field.path);
                    let ambiguity = Ambiguity::new(
                        case.first,
                        (Section::Omitted, &name),
                        Some(Omitted::Nil.name()),
                        problem,
                    );
                    // Only a compare-and-set says something by failing.
                    let effect = if case.function.usual == "cas" {
                        Effect::Changes
                    } else {
                        Effect::Relaxes
                    };
                    ambiguities.push(
                        ambiguity
                            .or(effect, [Omitted::False.name()])
                            .of_kind(AmbiguityKind::Usual),
                    );
                }
            }
        }
        (certain, ambiguities)
    }
}
