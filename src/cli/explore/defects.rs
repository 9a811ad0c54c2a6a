//! The values of `--defect`. The model and the bundled store share one list of names, but neither has every defect.

use itertools::Itertools as _;
use tribunal_exploration::ModelDefect;
use tribunal_harness::support::program::program;
use tribunal_store::defect::{Defect, UnknownDefect};

/// Parses the name of a defect of the model.
pub(super) fn model_defect(name: &str) -> Result<ModelDefect, String> {
    name.parse::<ModelDefect>().map_err(|error| {
        if !is_in_store(name) {
            return error.to_string();
        }
        format!(
            "only the bundled store has this defect; use `{} simulate --defect {name}`, \
             or one of the model's defects: {}",
            program(),
            ModelDefect::ALL.iter().join(", ")
        )
    })
}

/// Parses the name of a defect of the bundled store.
pub(super) fn store_defect(name: &str) -> Result<Defect, String> {
    name.parse()
        .map_err(|error| explain_model_defect(&error).unwrap_or_else(|| error.to_string()))
}

/// Returns true if the bundled store has a defect of this name.
pub(crate) fn is_in_store(name: &str) -> bool {
    name.parse::<Defect>().is_ok()
}

/// Returns a better message if the name that the store has rejected is one of the model's.
pub(crate) fn explain_model_defect(error: &UnknownDefect) -> Option<String> {
    let is_rejected = |name: &str| name.parse::<Defect>().as_ref() == Err(error);
    let defect = ModelDefect::ALL.into_iter().find(|defect| is_rejected(defect.name()))?;
    Some(format!(
        "only the protocol model has this defect; use `{} explore check --defect {defect}`",
        program()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new defect of the model takes the store's name for it, or is added to this list.
    #[test]
    fn model_uses_the_defect_names_of_the_store() {
        let names = ModelDefect::ALL.into_iter().map(ModelDefect::name);
        assert_eq!(
            names.filter(|name| !is_in_store(name)).collect_vec(),
            [
                "older-term-by-count",
                "progress-miscounted",
                "change-before-commit",
                "stale-vote-counted",
                "stale-ack-counted",
                "stale-append-truncates",
                "stale-read-confirmation"
            ]
        );
    }
}
