//! The functions of a file: the names that recorded words and numbers stand for.

use super::ambiguity::{Ambiguity, Effect};
use super::edn::Edn;
use super::interpretation::MappingEntry;
use super::mapping::{Mapping, ReadOptions, Section};
use super::outcome::is_one_of;
use super::reading::{WRITES, mapping_entry_name};
use crate::import::edn::Position;

/// Most functions that are recorded.
const FUNCTIONS_MAX: usize = 64;

/// The functions of the key-value model in Porcupine's tests, by their numbers.
const PORCUPINE_NUMBERS: [&str; 3] = ["get", "put", "append"];

/// The function of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Function {
    /// The name in the history.
    pub name: String,
    /// The name in the built-in specifications; empty if they have no such function.
    pub usual: &'static str,
    /// True if it adds 1 unless it has an amount.
    pub is_increment: bool,
}

impl Function {
    /// Returns its name in events, which for a conditional put is `cas`.
    pub(crate) fn name_in_events(&self, is_for_model: bool) -> String {
        match self.usual {
            "cas" if !is_for_model => self.usual.to_owned(),
            _ => self.name.clone(),
        }
    }
}

/// Returns the name in the built-in specifications for any spelling of it.
pub(super) fn canonical_name(function: &str) -> Option<&'static str> {
    let plain = function.trim().to_ascii_lowercase().replace(['_', ' '], "-");
    let others = [
        "cas", "read", "get", "dequeue", "drain", "generate", "txn", "send", "poll",
    ];
    match plain.as_str() {
        "compare-and-set" | "compare-and-swap" | "compareandset" | "compareandswap" => Some("cas"),
        "set" => Some("put"),
        "incr" | "incrby" | "increment" => Some("add"),
        "del" => Some("delete"),
        _ => WRITES.into_iter().chain(others).find(|known| *known == plain),
    }
}

/// Returns true if a string names a function of a built-in specification.
pub(super) fn is_builtin_function(value: &Edn) -> bool {
    matches!(value, Edn::Text(name) if canonical_name(name).is_some())
}

#[derive(Debug)]
struct FunctionEntry {
    recorded: Edn,
    first: Position,
    /// `None` for a number whose meaning is unknown.
    function: Option<Function>,
    /// True if the function is taken from Porcupine's numbers.
    is_guessed: bool,
    has_input: bool,
}

/// The functions that occur in a file.
#[derive(Debug, Default)]
pub(super) struct FunctionTable(Vec<FunctionEntry>);

impl FunctionTable {
    /// Returns the function that a name or a number stands for; `None` if that is unknown. `porcupine_value` is the
    /// value in an input that has the form of Porcupine's key-value model.
    pub(crate) fn resolve(
        &mut self,
        at: Position,
        recorded: Edn,
        porcupine_value: Option<&str>,
        options: &ReadOptions,
    ) -> Option<Function> {
        let index = self.0.iter().position(|record| record.recorded == recorded);
        let index = index.unwrap_or_else(|| {
            // The last place is reused, so that a file with endless names takes no more memory.
            self.0.truncate(FUNCTIONS_MAX - 1);
            self.0.push(FunctionEntry::new(at, recorded, options));
            self.0.len() - 1
        });
        let record = &mut self.0[index];
        if record.is_guessed {
            record.has_input |= porcupine_value.is_some_and(|value| !value.is_empty());
            if porcupine_value.is_none() || record.recorded == Edn::Int(0) && record.has_input {
                record.function = None;
            }
        }
        record.function.clone()
    }

    /// Returns a function that occurred before, unless it has another name in the history than in the file.
    pub(crate) fn find_unrenamed(&self, recorded: &[u8]) -> Option<&str> {
        let is_it = |record: &&FunctionEntry| matches!(&record.recorded, Edn::Keyword(name) | Edn::Text(name) if name.as_bytes() == recorded);
        let name = &self.0.iter().find(is_it)?.function.as_ref()?.name;
        (name.as_bytes() == recorded).then_some(name)
    }

    /// Returns true if a number occurred whose function is unknown.
    pub(crate) fn has_unnamed(&self) -> bool {
        self.0.iter().any(|record| record.function.is_none())
    }

    /// Returns true if a function occurred under this name, in the file or in the history.
    pub(crate) fn has_function(&self, name: &str) -> bool {
        self.0.iter().any(|record| {
            mapping_entry_name(&record.recorded) == name
                || record.function.as_ref().is_some_and(|function| function.name == name)
        })
    }

    pub(crate) fn mapping_entries(&self) -> impl Iterator<Item = MappingEntry> {
        self.0.iter().filter_map(|record| {
            Some(MappingEntry {
                section: Section::Functions,
                name: mapping_entry_name(&record.recorded),
                meaning: record.function.as_ref()?.name.clone(),
                count: 0,
            })
        })
    }

    pub(crate) fn ambiguities(&self) -> impl Iterator<Item = Ambiguity> {
        self.0.iter().filter_map(|record| {
            let name = mapping_entry_name(&record.recorded);
            let (guess, alternatives, problem) = match &record.function {
                None => (None, vec!["get", "put", "delete"], "has no name"),
                Some(function) if record.is_guessed && function.usual == "append" && !record.has_input => (
                    Some("append"),
                    vec!["delete"],
                    "is append in Porcupine's key-value model, but never has a value here",
                ),
                Some(_) => return None,
            };
            let problem = format!("the function {name} {problem}");
            Some(
                Ambiguity::new(record.first, (Section::Functions, &name), guess, problem)
                    .or(Effect::Changes, alternatives),
            )
        })
    }

    /// Returns a mapping that renames the functions that were kept in an unusual spelling.
    pub(crate) fn canonical_name_mapping(&self, stated: &Mapping) -> Mapping {
        let mut mapping = Mapping::default();
        for record in &self.0 {
            if let (Edn::Text(name), Some(function)) = (&record.recorded, &record.function)
                && !["", function.name.as_str()].contains(&function.usual)
                && stated.get(Section::Functions, name).is_none()
            {
                mapping.insert(Section::Functions, name, function.usual);
            }
        }
        mapping
    }
}

impl FunctionEntry {
    fn new(first: Position, recorded: Edn, options: &ReadOptions) -> Self {
        let stated = options.mapping.get(Section::Functions, &mapping_entry_name(&recorded));
        let name = stated.or_else(|| match &recorded {
            Edn::Keyword(name) | Edn::Other(name) => Some(name),
            Edn::Text(name) if name.starts_with(':') => Some(&name[1..]),
            Edn::Text(name) => canonical_name(name).filter(|_| !options.is_for_model).or(Some(name)),
            Edn::Int(number) => PORCUPINE_NUMBERS.get(usize::try_from(*number).ok()?).copied(),
            _ => None,
        });
        let function = name.map(|name| Function {
            name: name.to_owned(),
            usual: canonical_name(name)
                .filter(|usual| options.is_for_model || *usual == name)
                .unwrap_or_default(),
            is_increment: name == "add" && is_one_of("incr increment", &mapping_entry_name(&recorded).to_lowercase()),
        });
        Self {
            is_guessed: stated.is_none() && matches!(recorded, Edn::Int(_)),
            recorded,
            first,
            function,
            has_input: false,
        }
    }
}
