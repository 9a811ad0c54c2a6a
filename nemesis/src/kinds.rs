//! Parses `--nemesis`: a list of kinds and groups of faults.

use std::collections::BTreeSet;
use std::fmt;

use tribunal_history::FaultKind;
use tribunal_history::names::UnknownName;

/// Parses a list such as `kill,partition`: single kinds, groups (`process`, `partition`, …), or one of `all` and
/// `none` alone. Groups and `all` stand for those kinds that are `possible`.
pub fn parse_kinds(text: &str, possible: &BTreeSet<FaultKind>) -> Result<BTreeSet<FaultKind>, ParseKinds> {
    match text.trim() {
        "all" => return Ok(possible.clone()),
        "none" => return Ok(BTreeSet::new()),
        _ => {}
    }
    let mut kinds = BTreeSet::new();
    for name in text.split(',').map(str::trim) {
        match name {
            "" => return Err(ParseKinds::Empty(names(possible))),
            "all" | "none" => return Err(ParseKinds::NotAlone(name.to_owned(), names(possible))),
            _ => {}
        }
        let name = ALIASES
            .iter()
            .find(|(alias, _)| *alias == name)
            .map_or(name, |(_, name)| name);
        let is_named = |kind: &FaultKind| kind.selectors().contains(&name);
        let named: BTreeSet<FaultKind> = possible.iter().copied().filter(is_named).collect();
        if named.is_empty() {
            let error = if FaultKind::ALL.iter().any(is_named) {
                ParseKinds::NotHere
            } else {
                ParseKinds::Unknown
            };
            return Err(error(name.to_owned(), names(possible)));
        }
        kinds.extend(named);
    }
    Ok(kinds)
}

/// Alternative names of kinds: the request that makes a member take a snapshot is called defragmentation in etcd.
const ALIASES: [(&str, &str); 1] = [("defragment", "snapshot")];

/// Returns the current names that [`parse_kinds`] accepts, in the order of display.
pub fn names(possible: &BTreeSet<FaultKind>) -> Vec<&'static str> {
    let mut names = vec!["all", "none"];
    for kind in possible {
        for name in [kind.listed_group(), kind.name()] {
            if !names.contains(&name) {
                names.push(name);
            }
        }
    }
    names
}

/// Error in a list of faults, with the valid names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ParseKinds {
    /// A name is missing, as in `kill,,pause`.
    Empty(Vec<&'static str>),
    /// `all` or `none` is combined with other names.
    NotAlone(String, Vec<&'static str>),
    /// No fault has this name.
    Unknown(String, Vec<&'static str>),
    /// Only another world has a fault of this name.
    NotHere(String, Vec<&'static str>),
}

impl fmt::Display for ParseKinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty(_) => {
                f.write_str("the list of faults has an empty name; remove the extra comma, or use \"none\"")
            }
            Self::NotAlone(name, _) => write!(f, "{name:?} cannot be combined with other faults"),
            Self::Unknown(name, _) if name.starts_with("power-") => {
                write!(f, "unknown fault {name:?}; {POWER_FAILURE}")
            }
            Self::Unknown(name, names) => UnknownName::new("fault", name, names).listed_as("faults").fmt(f),
            Self::NotHere(name, names) => {
                let mut kinds = FaultKind::ALL
                    .iter()
                    .filter(|kind| kind.selectors().contains(&name.as_str()));
                write!(f, "the fault {name:?} is not available for this system; ")?;
                if kinds.clone().all(|kind| kind.listed_group() == "power") {
                    write!(f, "it needs --world simulation; {POWER_FAILURE}")
                } else if kinds.all(|kind| kind.group() != "link" && kind.declaration().worlds == ["simulation"]) {
                    f.write_str("it needs --world simulation")
                } else {
                    let is_group = |name: &&str| FaultKind::ALL.iter().any(|kind| kind.listed_group() == *name);
                    let groups = Vec::from_iter(names.iter().copied().filter(is_group)).join(", ");
                    write!(f, "see `tribunal list faults` for those in the groups {groups}")
                }
            }
        }
    }
}

const POWER_FAILURE: &str = "for a power failure on real processes, use --nemesis kill --disk volatile";

impl std::error::Error for ParseKinds {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::kinds_in;

    #[test]
    fn parses_mixed_fault_kinds_and_groups() {
        let kinds = |text| parse_kinds(text, &kinds_in("process")).expect("known names");
        assert_eq!(kinds("all"), kinds_in("process"));
        assert_eq!(kinds("none"), BTreeSet::new());
        assert_eq!(kinds("kill, pause"), [FaultKind::Kill, FaultKind::Pause].into());
        assert_eq!(
            kinds("partition,isolate"),
            [
                FaultKind::Isolate,
                FaultKind::IsolateInbound,
                FaultKind::IsolateOutbound,
                FaultKind::Split,
                FaultKind::Bridge,
                FaultKind::Ring
            ]
            .into()
        );
        assert_eq!(kinds("isolate"), [FaultKind::Isolate].into());
        assert_eq!(
            kinds("compact,defragment"),
            [FaultKind::Compact, FaultKind::Snapshot].into()
        );
        assert_eq!(
            kinds("kill,pause,load,restart,upgrade,partition,link,disk,folder,clock,membership,maintenance,client"),
            kinds("all")
        );
        assert_eq!(
            kinds("process,partition,link,disk,files,clock,membership,maintenance,client"),
            kinds("all")
        );
        assert_eq!(
            kinds("cut-file,old-files,wall-jump,cut-clients"),
            kinds("truncate-file,stale-files,wall-clock-jump,isolate-clients")
        );
        let everywhere = parse_kinds("kill", &FaultKind::ALL.into()).expect("a group");
        assert!(everywhere.len() > 1, "a group is as large as its world lets it be");
    }

    #[test]
    fn unknown_fault_name_error_suggests_fix() {
        let error = |text| {
            parse_kinds(text, &kinds_in("process"))
                .expect_err("not a list of faults")
                .to_string()
        };
        for (text, expected) in [
            ("partitoin", "unknown fault \"partitoin\"; did you mean \"partition\"?"),
            ("weather", "tribunal list faults"),
            (
                "lying-sync",
                "is not available for this system; it needs --world simulation",
            ),
            ("crash", "use --nemesis kill --disk volatile"),
            ("power-failure", "use --nemesis kill --disk volatile"),
            ("link-reorder", "in the groups process, partition, link,"),
            ("kill,,pause", "has an empty name"),
            ("", "has an empty name"),
            ("kill,none", "\"none\" cannot be combined with other faults"),
        ] {
            assert!(error(text).contains(expected), "{}", error(text));
        }
    }
}
