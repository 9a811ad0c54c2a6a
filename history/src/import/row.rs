//! Interprets a row of any tool as an operation.
//!
//! A row is the invocation or the completion of an operation, as in Jepsen's files, or a whole operation with both
//! times, or no operation at all: a phase, a marker, a log line. Members are identified by their names
//! ([`members`](super::members)), Jepsen's own first. If a row lacks something that the verdict depends on and has an
//! unknown member, the error names that member.

use super::clock::{Clock, Moment, time};
use super::edn::{Edn, Position};
use super::members::{Named, Names, Role, Unread};
use super::outcome::{Doubts, Says, is_error, is_success, says};
use super::porcupine;
use super::reading::{
    Row, RowError, Who, carries, gives, has_key, is_transaction, of_json, request, shortened, with_whole_steps, wrong,
};
use crate::event::Ending;
use crate::text::grouped;

/// Content of a file's row.
#[derive(Debug, Default)]
pub(super) struct Taken {
    /// The invocation or the completion of an operation, or both, or an action of the nemesis; empty if it is no
    /// operation.
    pub rows: Vec<(Row, Clock)>,
    /// True if it is a whole operation of a client, with its completion if there is one.
    pub is_whole: bool,
    /// True if it is marked as a final read.
    pub is_final: bool,
}

/// Reads the rows of one file, and counts what is skipped.
#[derive(Debug, Default)]
pub(super) struct Taker {
    names: Names,
    unread: Unread,
    has_keys: bool,
    operations: usize,
    /// Number of rows that are not operations, and the position of the first.
    nothing: Option<(usize, Position)>,
    doubts: Doubts,
    /// The first read that has a value of its own and its outcome as `result`.
    result_is_outcome: Option<Position>,
    /// The first read whose `result` was taken for its value, although it has an empty `value`.
    result_is_value: Option<Position>,
    /// True if functions are given by Porcupine's numbers.
    is_numbered: bool,
    /// The first row that is a part of an operation, and the first that is a whole one.
    part: Option<Position>,
    whole: Option<Position>,
    pairs: Pairs,
}

/// Values of whole operations. Among separate rows, a read of `[key nil]` shows that values contain keys; the row of a
/// whole operation has only the result.
#[derive(Debug, Default)]
struct Pairs {
    /// True if there is a value that is not a pair.
    has_others: bool,
    /// The first part of the first pair, and the position of a pair with another first part.
    first: Option<Edn>,
    other: Option<Position>,
}

/// The members of a row.
#[derive(Default)]
struct Members {
    client: Option<Edn>,
    function: Option<Edn>,
    /// Jepsen's `:type` first, then other members that may give the type of the row.
    kinds: Vec<Edn>,
    outcome: Option<Edn>,
    value: Option<Edn>,
    input: Option<Edn>,
    output: Option<Edn>,
    result: Option<Edn>,
    expected: Option<Edn>,
    key: Option<Edn>,
    index: Option<Edn>,
    time: Option<Moment>,
    begin: Option<Moment>,
    end: Option<Moment>,
    node: Option<Edn>,
    error: Option<Edn>,
    is_final: bool,
    unread: Vec<(String, Edn)>,
    /// A member with a list of operations, in a row that is not an operation.
    around: Option<String>,
}

/// Number of facts that the row of an operation has at least: the function, the client, and its beginning or end.
const SAID_MIN: usize = 2;

impl Taker {
    /// Reads a row.
    pub fn take(&mut self, at: Position, row: Edn) -> Result<Taken, RowError> {
        let pairs = match row {
            Edn::Map(pairs) if porcupine::is_nested(&pairs) => {
                let (flat, is_numbered) = porcupine::flatten(at, pairs, &mut self.names)?;
                self.is_numbered |= is_numbered;
                flat
            }
            Edn::Map(pairs) => pairs,
            Edn::List(parts) if parts.len() >= 4 && says(&parts[1]).is_some() => {
                let names = ["process", "type", "f", "value", "error"];
                let names = names.map(|name| Edn::Keyword(name.to_owned()));
                names.into_iter().zip(parts).collect()
            }
            other => {
                return wrong(
                    at,
                    format!(
                        "expected an operation such as {{:process 0, :type :invoke, :f :read, :value nil}}, found {}",
                        shortened(&other)
                    ),
                );
            }
        };
        let mut members = Members::of(at, pairs, &mut self.names)?;
        let who = members.who(at)?;
        let has_result = members.result.as_ref().is_some_and(|result| *result != Edn::Nil);
        let found = members.says();
        let is_whole = found != Some(Says::Begins) && members.begin.is_some();
        if !members.is_operation(&who, found, is_whole) {
            if let Some(around) = members.around {
                return wrong(
                    at,
                    format!("the operations are nested under {around}: save that list as a separate file and check it"),
                );
            }
            self.nothing.get_or_insert((0, at)).0 += 1;
            return Ok(Taken::default());
        }
        let function = members.function(at, &who)?;
        if has_result && !gives(&function) && members.has_own_value() {
            self.result_is_outcome.get_or_insert(at);
        }
        let mut row = Row {
            at,
            who,
            ending: None,
            function,
            value: Edn::Nil,
            key: members.key.take().filter(|key| *key != Edn::Nil),
            index: members.index.as_ref().and_then(whole_number),
            time_ns: None,
            node: match &members.node {
                Some(Edn::Text(name) | Edn::Keyword(name)) => name.parse().ok(),
                _ => None,
            },
            error: members.error.as_ref().map(shortened),
        };
        let taken = match is_whole {
            true => self.whole(row, &mut members, found)?,
            false => {
                row.ending = match found {
                    Some(Says::Begins) => None,
                    Some(Says::Ended(ending)) => Some(ending),
                    Some(Says::Ends) => Some(self.ending(&mut row, &mut members, true)),
                    None => {
                        let found = members.kinds.first().map_or_else(|| "none".to_owned(), shortened);
                        return wrong(
                            at,
                            format!("expected :invoke, :ok, :fail or :info as :type, found {found}"),
                        );
                    }
                };
                let value = match row.ending.is_some() && !gives(&row.function) {
                    false => members.carried(&row)?,
                    true => members.returned(),
                };
                let needs_value = match row.ending {
                    None => carries(&row.function),
                    Some(ending) => ending == Ending::Ok && !gives(&row.function),
                };
                members.has_value(&row, value.is_some() || !needs_value)?;
                row.value = with_whole_steps(value.unwrap_or(Edn::Nil));
                let moment = members.time.or(members.begin).or(members.end);
                row.time_ns = moment.map(|moment| moment.ns);
                Taken {
                    rows: vec![(row, moment.map_or(Clock::WithUnit, |moment| moment.clock))],
                    is_whole: false,
                    is_final: members.is_final,
                }
            }
        };
        self.count(at, &taken, members)?;
        Ok(taken)
    }

    /// Reads a row with the invocation of an operation, and with its completion if there is one.
    fn whole(&mut self, mut begin: Row, members: &mut Members, found: Option<Says>) -> Result<Taken, RowError> {
        let at = begin.at;
        let ending = match found {
            Some(Says::Ended(ending)) => ending,
            _ => self.ending(&mut begin, members, members.end.is_some()),
        };
        let mut end = Row {
            ending: Some(ending),
            ..begin.clone()
        };
        begin.error = None;
        if gives(&begin.function) {
            let carried = members.carried(&begin)?;
            members.has_value(&begin, carried.is_some() || !carries(&begin.function))?;
            begin.value = carried.unwrap_or(Edn::Nil);
            end.value = begin.value.clone();
        } else {
            let returned = members.returned();
            members.has_value(&begin, returned.is_some() || ending != Ending::Ok)?;
            end.value = with_whole_steps(returned.unwrap_or(Edn::Nil));
            if is_transaction(&end.value) {
                begin.value = request(&end.value);
            } else {
                begin.value = members.carried(&begin)?.unwrap_or(Edn::Nil);
            }
        }
        self.look_at_pair(&end);
        let Some(begun) = members.begin else {
            return wrong(at, "the operation has no start time");
        };
        begin.time_ns = Some(begun.ns);
        let end = match (members.end, ending) {
            (Some(ended), _) if ended.clock == begun.clock && ended.ns < begun.ns => {
                return wrong(at, "the operation ends before it starts");
            }
            (Some(ended), _) => {
                end.time_ns = Some(ended.ns);
                Some((end, ended.clock))
            }
            (None, Ending::Ok) => {
                return wrong(
                    at,
                    "the operation succeeded, but has no end time: add an \"end\" field next to \"start\"",
                );
            }
            (None, Ending::Fail) => {
                end.time_ns = begin.time_ns;
                Some((end, begun.clock))
            }
            (None, Ending::Info) => None,
        };
        let begin = (begin, begun.clock);
        if begin.0.who != Who::Nemesis {
            return Ok(Taken {
                rows: [begin].into_iter().chain(end).collect(),
                is_whole: true,
                is_final: members.is_final,
            });
        }
        // A fault was active from its beginning to its end.
        let stop = end.map(|(mut end, clock)| {
            end.function.insert_str(0, "stop-");
            (end, clock)
        });
        Ok(Taken {
            rows: [begin.clone(), begin].into_iter().chain(stop).collect(),
            ..Taken::default()
        })
    }

    /// Returns the ending of an operation that does not give it in a word that [`says`] knows.
    fn ending(&mut self, row: &mut Row, members: &mut Members, has_end: bool) -> Ending {
        let said = members.outcome.take().or_else(|| self.outcome_in_result(row, members));
        match said.filter(|said| !is_success(said)) {
            Some(said) => {
                self.doubts.add(row.at, &row.function, &said);
                if said != Edn::Nil {
                    row.error.get_or_insert_with(|| shortened(&said));
                }
                Ending::Info
            }
            None if has_end && row.error.is_none() => Ending::Ok,
            None => Ending::Info,
        }
    }

    /// Takes the member `result` if it is the outcome of the operation, and not a value.
    fn outcome_in_result(&mut self, row: &Row, members: &mut Members) -> Option<Edn> {
        let result = members.result.as_ref()?;
        let has_column = members.value.is_some() || members.output.is_some();
        let is_outcome = match result {
            _ if Some(result) == members.value.as_ref() => false,
            // The response to a write is not a value of the object, but it may be a number such as a version.
            Edn::Text(_) if gives(&row.function) => true,
            Edn::Int(number) if gives(&row.function) => is_error(result) || *number == 0 && row.function == "cas",
            Edn::Text(_) | Edn::Int(_) if has_column && self.result_is_outcome.is_some() => true,
            Edn::Text(text) => text.contains(' ') || has_column && is_error(result),
            _ => false,
        };
        if !is_outcome && has_column && *result != Edn::Nil && !gives(&row.function) && !members.has_own_value() {
            self.result_is_value.get_or_insert(row.at);
        }
        members.result.take_if(|_| is_outcome)
    }

    /// Counts a row of an operation, and its unread members.
    fn count(&mut self, at: Position, taken: &Taken, members: Members) -> Result<(), RowError> {
        self.operations += 1;
        let Some((row, _)) = taken.rows.first().filter(|(row, _)| row.who != Who::Nemesis) else {
            return Ok(());
        };
        let (same, other) = match taken.is_whole {
            true => (&mut self.whole, self.part),
            false => (&mut self.part, self.whole),
        };
        same.get_or_insert(at);
        if let Some(other) = other {
            let line = other.line;
            return wrong(
                at,
                format!(
                    "only one of this row and line {line} is a complete operation with a start time: give every \
                     row a start and an end time, or remove the row"
                ),
            );
        }
        if taken.rows.iter().any(|(row, _)| row.ending == Some(Ending::Ok)) {
            self.doubts.succeeded(&row.function);
        }
        let begins = row.ending.is_none();
        self.has_keys = self.has_keys || begins && has_key(row);
        for (name, value) in &members.unread {
            self.unread.add(at, name, value, begins);
        }
        Ok(())
    }

    /// Records the value of a whole operation.
    fn look_at_pair(&mut self, row: &Row) {
        match &row.value {
            _ if row.function == "cas" => {}
            Edn::Nil => {}
            Edn::List(pair) if pair.len() == 2 && row.key.is_none() && !is_transaction(&row.value) => {
                let first = self.pairs.first.get_or_insert_with(|| pair[0].clone());
                if *first != pair[0] {
                    self.pairs.other.get_or_insert(row.at);
                }
            }
            _ => self.pairs.has_others = true,
        }
    }

    /// Returns notes on the rows for the user, one sentence each; `logged` has the number of log lines between them,
    /// and the position of the first.
    pub fn finish(self, logged: Option<(usize, Position)>) -> Result<Vec<String>, RowError> {
        let left_out = match (self.nothing, logged) {
            (Some((rows, first)), Some((lines, other))) => {
                Some((rows + lines, if first.line < other.line { first } else { other }))
            }
            (one, other) => one.or(other),
        };
        if let Some((_, first)) = left_out.filter(|_| self.operations == 0) {
            return wrong(
                first,
                "no row in this file is an operation: expected fields such as \"process\", \"type\", \"f\" and \
                 \"value\", or \"client\", \"op\", \"value\", \"start\" and \"end\"",
            );
        }
        let left_out = left_out.map(|(count, first)| match count {
            1 => format!("ignored line {}, which is not an operation", first.line),
            _ => format!(
                "ignored {count} rows that are not operations, the first on line {}",
                first.line,
                count = grouped(count)
            ),
        });
        if let (Some(at), Some(other)) = (self.result_is_value, self.result_is_outcome) {
            return wrong(
                at,
                format!(
                    "\"result\" is ambiguous: it could be the value that this read returned, but on line {} it \
                     is the outcome; rename it to \"status\" if it is the outcome, or \"output\" if it is the \
                     value",
                    other.line
                ),
            );
        }
        let undecided = self.doubts.finish()?;
        if let Some(at) = self.pairs.other.filter(|_| !self.pairs.has_others) {
            return wrong(
                at,
                "all values are pairs, and it is unclear whether their first elements are keys: move the keys to \
                 a separate \"key\" field",
            );
        }
        let unread = self.unread.finish(self.has_keys)?;
        let numbered = self.is_numbered.then(|| porcupine::NUMBERED_NOTE.to_owned());
        Ok([left_out, undecided, unread, numbered].into_iter().flatten().collect())
    }
}

impl Members {
    fn of(at: Position, pairs: Vec<(Edn, Edn)>, names: &mut Names) -> Result<Self, RowError> {
        let mut members = Self::default();
        let mut others = Vec::new();
        let is_json = pairs.iter().any(|(name, _)| matches!(name, Edn::Text(_)));
        for (name, value) in pairs {
            let (Edn::Keyword(name) | Edn::Text(name)) = name else {
                continue;
            };
            let slot = match name.trim_start_matches(':') {
                "process" => &mut members.client,
                "f" => &mut members.function,
                "value" => &mut members.value,
                "key" => &mut members.key,
                "index" => &mut members.index,
                "node" => &mut members.node,
                "error" => &mut members.error,
                "type" => {
                    members.kinds.push(value);
                    continue;
                }
                "final?" => {
                    members.is_final = value == Edn::Bool(true);
                    continue;
                }
                "time" => {
                    members.time = time(at, "time", &value, None)?;
                    continue;
                }
                _ => {
                    others.push((name, value));
                    continue;
                }
            };
            *slot = Some(value);
        }
        members.error = members.error.filter(|error| *error != Edn::Nil);
        if !others.is_empty() {
            members.fill(at, others, names)?;
        }
        if is_json {
            let (arguments, returned) = (
                [&mut members.value, &mut members.input],
                [&mut members.output, &mut members.result],
            );
            for slot in arguments
                .into_iter()
                .chain(returned)
                .chain([&mut members.expected, &mut members.key])
            {
                *slot = slot.take().map(of_json);
            }
        }
        // Beside the time of the end, a plain time is that of the beginning.
        if members.begin.is_none() && members.end.is_some() {
            members.begin = members.time.take();
        }
        Ok(members)
    }

    /// Assigns members with names other than Jepsen's.
    fn fill(&mut self, at: Position, others: Vec<(String, Edn)>, names: &mut Names) -> Result<(), RowError> {
        let mut known = Vec::new();
        for (name, value) in others {
            match names.of(&name) {
                _ if matches!(&value, Edn::List(rows) if matches!(rows.first(), Some(Edn::Map(_)))) => {
                    self.around = Some(name)
                }
                Some(named) => known.push((named, name, value)),
                None if value == Edn::Nil => {}
                None => self.unread.push((name, value)),
            }
        }
        known.sort_by_key(|(named, ..)| named.rank);
        for (named, name, value) in known {
            let slot = match named.role {
                Role::Aside => continue,
                Role::Kind => {
                    self.kinds.push(value);
                    continue;
                }
                Role::Time | Role::Begin | Role::End => {
                    self.fill_time(at, named, name, value)?;
                    continue;
                }
                Role::Value => &mut self.value,
                Role::Input => &mut self.input,
                Role::Output => &mut self.output,
                Role::Result => &mut self.result,
                Role::Outcome => &mut self.outcome,
                // Null says nothing in these members.
                _ if value == Edn::Nil => continue,
                Role::Client => &mut self.client,
                Role::Function => &mut self.function,
                Role::Expected => &mut self.expected,
                Role::Key => &mut self.key,
                Role::Index => &mut self.index,
                Role::Node => &mut self.node,
                Role::Error => &mut self.error,
            };
            match slot {
                None => *slot = Some(value),
                Some(_) if matches!(named.role, Role::Error | Role::Node) || value == Edn::Nil => {}
                Some(_) => self.unread.push((name, value)),
            }
        }
        Ok(())
    }

    /// Assigns a member with the name of a time, which need not be one: `call` may be a function, and `return` a
    /// result.
    fn fill_time(&mut self, at: Position, named: Named, name: String, value: Edn) -> Result<(), RowError> {
        let is_date =
            matches!(&value, Edn::Text(text) if text.trim_start().starts_with(|char: char| char.is_ascii_digit()));
        let moment = match is_date {
            true => time(at, &name, &value, named.unit_ns)?,
            false => Moment::of(&value, named.unit_ns),
        };
        match (named.role, moment) {
            (Role::Begin, Some(_)) => self.begin = self.begin.or(moment),
            (Role::End, Some(_)) => self.end = self.end.or(moment),
            (_, Some(_)) => self.time = self.time.or(moment),
            (_, None) if value == Edn::Nil => {}
            (Role::Begin, None) if self.function.is_none() && is_function(&value) => self.function = Some(value),
            (Role::End, None) if self.outcome.is_none() && says(&value).is_some() => self.outcome = Some(value),
            (Role::End, None) if self.output.is_none() => self.output = Some(value),
            _ => self.unread.push((name, value)),
        }
        Ok(())
    }

    /// Returns true if a member other than `result` has a value that differs from it.
    fn has_own_value(&self) -> bool {
        let own = [&self.value, &self.output].into_iter().flatten();
        own.filter(|value| **value != Edn::Nil && !is_transaction(value))
            .any(|value| Some(value) != self.result.as_ref())
    }

    fn who(&self, at: Position) -> Result<Who, RowError> {
        let Some(client) = &self.client else {
            return Ok(Who::Nobody);
        };
        match Who::of(client) {
            Some(who) => Ok(who),
            None => wrong(
                at,
                format!("expected a number or a name as :process, found {}", shortened(client)),
            ),
        }
    }

    /// Returns whether the operation begins or ended here, if a known word says so. Members with unknown words stay.
    fn says(&mut self) -> Option<Says> {
        let mut found = None;
        let mut take = |said: &Edn| {
            let says = says(said);
            if matches!(found, None | Some(Says::Ends)) {
                found = says.or(found);
            }
            says.is_none()
        };
        self.kinds.retain(&mut take);
        self.outcome = self.outcome.take().filter(&mut take);
        let is_ending = |said: &Edn| matches!(says(said), Some(Says::Ended(_)));
        self.result = self.result.take().filter(|result| !is_ending(result) || take(result));
        found
    }

    /// Returns true if the row belongs to an operation, or to an action of the nemesis.
    fn is_operation(&mut self, who: &Who, found: Option<Says>, is_whole: bool) -> bool {
        let has_ends = found.is_some() || is_whole;
        // `type` may be the function if there is no other: {"client": 1, "type": "read", "start": 5, "end": 6}.
        if self.function.is_none() && has_ends && self.kinds.first().is_some_and(is_function) {
            self.function = Some(self.kinds.remove(0));
        }
        let has_function = self.function.is_some() || self.value.as_ref().is_some_and(is_transaction);
        let said = [has_function, self.client.is_some(), has_ends];
        let tells =
            *who == Who::Nemesis || has_function || self.value.is_some() || found != Some(Says::Ended(Ending::Info));
        tells && said.into_iter().filter(|is| *is).count() >= SAID_MIN
    }

    fn function(&mut self, at: Position, who: &Who) -> Result<String, RowError> {
        match self.function.take() {
            Some(Edn::Keyword(name) | Edn::Other(name)) => Ok(name),
            Some(Edn::Text(name)) => Ok(match name.strip_prefix(':') {
                Some(name) => name.to_owned(),
                None => usual(name),
            }),
            None if self.value.as_ref().is_some_and(is_transaction) => Ok("txn".to_owned()),
            // The nemesis may report something without acting.
            None | Some(Edn::Nil) if *who == Who::Nemesis => Ok("nothing".to_owned()),
            found => {
                let found = found.as_ref().map_or_else(|| "none".to_owned(), shortened);
                wrong(at, format!("expected a keyword as :f, found {found}"))
            }
        }
    }

    /// Returns the value that the operation carried to the store; `None` if no member has it.
    fn carried(&mut self, row: &Row) -> Result<Option<Edn>, RowError> {
        let input = self.input.take().filter(|input| *input != Edn::Nil);
        if let ("read" | "get", Some(input), None) = (row.function.as_str(), &input, &row.key)
            && !is_transaction(input)
        {
            return wrong(
                row.at,
                format!(
                    "the read has the argument {}: if that names the object, put it in a \"key\" field",
                    shortened(input)
                ),
            );
        }
        let value = input.or_else(|| self.value.take());
        Ok(match self.expected.take() {
            Some(expected) if row.function == "cas" => Some(Edn::List(vec![expected, value.unwrap_or(Edn::Nil)])),
            _ => value,
        })
    }

    /// Returns the result; `None` if no member has it.
    fn returned(&mut self) -> Option<Edn> {
        let value = self.value.take();
        if value.as_ref().is_some_and(|value| *value != Edn::Nil) {
            return value;
        }
        self.output.take().or_else(|| self.result.take()).or(value)
    }

    /// Returns an error if a row has no value, but an unknown member that may be it.
    fn has_value(&self, row: &Row, has_value: bool) -> Result<(), RowError> {
        match self.unread.first() {
            Some((name, _)) if !has_value && row.who != Who::Nemesis => wrong(
                row.at,
                format!(
                    "the operation has no value, but has the unknown field {name:?}: rename it to \"value\" if \
                     it is the value, or remove it"
                ),
            ),
            _ => Ok(()),
        }
    }
}

/// Returns the usual name of a function that is given as a string.
pub(super) fn usual(function: String) -> String {
    let plain = function.trim().to_ascii_lowercase().replace(['_', ' '], "-");
    let name = match plain.as_str() {
        "compare-and-set" | "compare-and-swap" | "compareandset" | "compareandswap" => "cas",
        "set" => "put",
        "del" => "delete",
        known if is_known(known) => known,
        _ => return function,
    };
    name.to_owned()
}

/// Returns true if a string is the name of a function.
fn is_function(value: &Edn) -> bool {
    matches!(value, Edn::Text(name) if is_known(&usual(name.clone())))
}

/// Returns true if a specification has the function.
fn is_known(function: &str) -> bool {
    gives(function) || matches!(function, "read" | "get" | "dequeue" | "drain" | "generate" | "txn")
}

fn whole_number(value: &Edn) -> Option<i64> {
    match value {
        Edn::Int(number) => Some(*number),
        Edn::Text(text) => text.parse().ok(),
        _ => None,
    }
}
