//! Accounts between which money moves: every read of all accounts shows the same total.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `transfer` | `{"value":{"from":1,"to":2,"amount":5}}` | null |
//! | `read` | null | the balance of each account, `{"1":45,"2":55}` or `[45,55]` |
//!
//! Source: Jepsen's bank workload. The initial balances are not recorded, so the total is the one that most reads show.
//! Every account has a balance, and none is negative, which is Jepsen's default. Snapshot isolation is enough to
//! guarantee all of this. Blind spot: which transfers a read shows is not checked.

use std::collections::BTreeMap;

use tribunal_history::{AnomalyClass, Ending, Operation, Value};

use super::{Found, Invariant};
use crate::explain::{capital, client, seconds};
use crate::spec::{Fields, ParseOperation};

/// The invariant of the bank workload.
pub(crate) struct Bank;

impl Invariant for Bank {
    const NAME: &'static str = "bank";
    const SUMMARY: &'static str = "accounts whose total is kept: transfer, read of all";

    fn check<'a>(operations: &[&'a Operation], found: &mut Found<'a>) -> Result<(), ParseOperation> {
        // The reads by their total. A read without accounts has none.
        let mut totals: BTreeMap<i128, Vec<&'a Operation>> = BTreeMap::new();
        let mut empty: Vec<&'a Operation> = Vec::new();
        for operation in operations {
            let fields = Fields::named(Self::NAME, operation);
            match operation.function.as_str() {
                "transfer" => {}
                "read" if operation.ending == Ending::Ok => {
                    let accounts = Accounts::of(operation)?;
                    match accounts.count {
                        0 => empty.push(operation),
                        _ => totals.entry(accounts.total).or_default().push(operation),
                    }
                    if let Some(wrong) = accounts.wrong {
                        found.violated(
                            AnomalyClass::WrongAnswer,
                            &[operation],
                            format!(
                                "{} read at {} that {wrong}.",
                                capital(&client(operation)),
                                seconds(operation.invoked_ns)
                            ),
                        );
                    }
                }
                "read" => {}
                _ => return Err(fields.wrong_function("transfer or read")),
            }
        }
        found.reads += totals.values().map(Vec::len).sum::<usize>() + empty.len();
        let Some((kept, usual)) = totals.iter().max_by_key(|(_, reads)| reads.len()) else {
            return Ok(());
        };
        found.holds.push(format!("every read shows the same total, {kept}"));
        for read in empty {
            let near = usual.partition_point(|other| other.invoked < read.invoked);
            let other = usual[near.saturating_sub(1)];
            found.violated(
                AnomalyClass::GSingle,
                &[read, other],
                format!(
                    "{} read no accounts at {}, and {} read {} of them at {}.",
                    capital(&client(read)),
                    seconds(read.invoked_ns),
                    client(other),
                    Accounts::of(other)?.count,
                    seconds(other.invoked_ns),
                ),
            );
        }
        for (total, reads) in totals.iter().filter(|(total, _)| *total != kept) {
            for read in reads {
                let near = usual.partition_point(|other| other.invoked < read.invoked);
                let other = usual[near.min(usual.len() - 1)];
                found.violated(
                    AnomalyClass::GSingle,
                    &[read, other],
                    format!(
                        "The accounts that {} read at {} hold {total} together, those that {} read at {} hold {kept}, and \
                         transfers keep the total: one of the two reads mixed several states, or a transfer took effect in \
                         part.",
                        client(read),
                        seconds(read.invoked_ns),
                        client(other),
                        seconds(other.invoked_ns),
                    ),
                );
            }
        }
        Ok(())
    }
}

/// The accounts that a read shows.
#[derive(Default)]
struct Accounts {
    count: usize,
    /// The sum of the balances.
    total: i128,
    /// A description of the first invalid balance.
    wrong: Option<String>,
}

impl Accounts {
    fn of(read: &Operation) -> Result<Self, ParseOperation> {
        let wrong = || Fields::named(Bank::NAME, read).wrong_output(EXPECTED);
        let mut accounts = Self::default();
        let mut add = |name: &dyn Fn() -> String, value: &Value| {
            accounts.count += 1;
            let problem = match value {
                Value::Null => "has no balance".to_owned(),
                Value::Int(balance) => {
                    accounts.total += i128::from(*balance);
                    if *balance >= 0 {
                        return Ok(());
                    }
                    format!("holds {balance}")
                }
                _ => return Err(wrong()),
            };
            accounts
                .wrong
                .get_or_insert_with(|| format!("account {} {problem}", name()));
            Ok(())
        };
        match &read.output {
            Value::Map(balances) => balances
                .iter()
                .try_for_each(|(name, value)| add(&|| name.to_owned(), value))?,
            Value::List(balances) => {
                (0..)
                    .zip(balances)
                    .try_for_each(|(at, value): (usize, _)| add(&|| at.to_string(), value))?;
            }
            _ => return Err(wrong()),
        }
        Ok(accounts)
    }
}

/// The expected output of a read.
const EXPECTED: &str = "the balances of all accounts, whole numbers, as output";
