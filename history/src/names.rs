//! The error for a name that does not exist, with "did you mean" for a typo. Every kind of name uses it.

use std::fmt;

/// Largest number of valid names that an error lists if a command can list them instead.
const LISTED_MAX: usize = 14;

/// The error for an unknown name, such as `unknown fault "kil"; did you mean "kill"?`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownName {
    kind: String,
    name: String,
    known: Vec<String>,
    list: Option<&'static str>,
}

impl UnknownName {
    /// Creates the error for `name`, which is not one of the `known` names of this `kind`.
    pub fn new(kind: &str, name: &str, known: impl IntoIterator<Item: AsRef<str>>) -> Self {
        Self {
            kind: kind.to_owned(),
            name: name.to_owned(),
            known: known.into_iter().map(|name| name.as_ref().to_owned()).collect(),
            list: None,
        }
    }

    /// Refers to `tribunal list <what>` if there are too many valid names for one line.
    #[must_use]
    pub fn listed_as(mut self, what: &'static str) -> Self {
        self.list = Some(what);
        self
    }

    /// Returns the valid name that was probably meant: one that is a few edits away, or the only one that contains it.
    pub fn suggestion(&self) -> Option<&str> {
        let name = self.name.to_lowercase();
        let known = || self.known.iter().map(String::as_str);
        let edits = |known: &str| {
            let allowed = (known.len() / 3).max(1);
            let edits = || strsim::osa_distance(&name, &known.to_lowercase());
            let edits = (name.len().abs_diff(known.len()) <= allowed).then(edits);
            edits.filter(|edits| *edits <= allowed)
        };
        let nearest = known().filter_map(|known| Some((edits(known)?, known)));
        if let Some((_, nearest)) = nearest.min_by_key(|(edits, _)| *edits) {
            return Some(nearest);
        }
        let mut containing = known().filter(|known| name.len() >= 3 && known.contains(&name));
        containing.next().filter(|_| containing.next().is_none())
    }
}

impl fmt::Display for UnknownName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unknown {} {:?}", self.kind, self.name)?;
        match (self.suggestion(), self.list) {
            (Some(suggestion), _) => write!(f, "; did you mean {suggestion:?}?"),
            (None, _) if self.known.is_empty() => Ok(()),
            (None, Some(what)) if self.known.len() > LISTED_MAX => write!(f, "; see `tribunal list {what}`"),
            (None, _) => write!(f, "; expected one of: {}", self.known.join(", ")),
        }
    }
}

impl std::error::Error for UnknownName {}

/// Rewrites serde's message for an unknown field or variant as an [`UnknownName`]. Other messages are unchanged.
pub fn with_suggestion(message: &str) -> String {
    let kinds = [("unknown field `", "key"), ("unknown variant `", "value")];
    let unknown = kinds.into_iter().find_map(|(prefix, kind)| {
        let (name, expected) = message.strip_prefix(prefix)?.rsplit_once("`, expected ")?;
        Some(UnknownName::new(kind, name, expected.split('`').skip(1).step_by(2)))
    });
    unknown.map_or_else(|| message.to_owned(), |unknown| unknown.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAULTS: [&str; 5] = ["kill", "pause", "partition", "clock-drift", "clock-jump"];

    #[test]
    fn only_a_similar_name_is_suggested() {
        let long = "k".repeat(1 << 20);
        for (name, expected) in [
            ("kil", Some("kill")),
            ("KILL", Some("kill")),
            ("pasue", Some("pause")),
            ("clock_drift", Some("clock-drift")),
            ("drift", Some("clock-drift")),
            ("clock", None),
            ("weather", None),
            ("", None),
            (long.as_str(), None),
        ] {
            assert_eq!(UnknownName::new("fault", name, FAULTS).suggestion(), expected);
        }
    }

    #[test]
    fn unknown_name_error_has_suggestion_or_hint() {
        let message = |name, known: &[&str]| UnknownName::new("fault", name, known).listed_as("faults").to_string();
        assert_eq!(message("kil", &FAULTS), "unknown fault \"kil\"; did you mean \"kill\"?");
        assert_eq!(
            message("x", &FAULTS[..2]),
            "unknown fault \"x\"; expected one of: kill, pause"
        );
        assert_eq!(
            message("x", &FAULTS.repeat(3)),
            "unknown fault \"x\"; see `tribunal list faults`"
        );
    }

    #[test]
    fn serde_errors_get_name_suggestion() {
        assert_eq!(
            with_suggestion("unknown field `nodes`, expected one of `name`, `node`, `client`"),
            "unknown key \"nodes\"; did you mean \"node\"?"
        );
        assert_eq!(
            with_suggestion("unknown variant `ram`, expected `volatile` or `real`"),
            "unknown value \"ram\"; expected one of: volatile, real"
        );
        assert_eq!(with_suggestion("missing field `command`"), "missing field `command`");
    }
}
