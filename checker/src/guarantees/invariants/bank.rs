//! Accounts between which money moves: every read of all accounts shows the same total.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `transfer` | `{"value":{"from":1,"to":2,"amount":5}}` | null |
//! | `read` | null | the balance of each account, `{"1":45,"2":55}` or `[45,55]` |
//!
//! Histories do not record the opening balances, and there are two conventions:
//!
//! - **Empty accounts**, as in Tribunal's workload: the total is 0, and accounts may be overdrawn.
//! - **Funded accounts**, as in Jepsen's workload: the total is the one that most reads show, every account has a
//!   balance, and none is negative. This applies to imported histories, which name no nodes, and whenever the first
//!   read shows more money than the transfers before it could have created.
//!
//! Snapshot isolation is enough to guarantee either. Which transfers a read shows is checked only for the final reads
//! of a run, by [`durability`](crate::guarantees::durability).

use std::collections::BTreeMap;

use tribunal_history::text::plural;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, NodeId, Operation, Value, text};

use super::{Invariant, InvariantResults};
use crate::explanations::explain::describe_client;
use crate::spec::{Fields, ParseOperation};

/// The invariant of the bank workload.
pub(crate) struct Bank;

impl Invariant for Bank {
    const NAME: &'static str = "bank";
    const SUMMARY: &'static str = "accounts with a constant total: transfer, read all";

    fn check<'a>(operations: &[&'a Operation], found: &mut InvariantResults<'a>) -> Result<(), ParseOperation> {
        let mut reads: Vec<(&'a Operation, Accounts)> = Vec::new();
        for operation in operations {
            match operation.function.as_str() {
                "read" if operation.ending == Ending::Ok => reads.push((operation, Accounts::from_read(operation)?)),
                "read" | "transfer" => {}
                _ => {
                    return Err(
                        Fields::with_specification_name(Self::NAME, operation).wrong_function("transfer or read")
                    );
                }
            }
        }
        found.reads += reads.len();
        let Some((first, accounts)) = reads.iter().min_by_key(|(read, _)| read.completed) else {
            return Ok(());
        };
        let moved: i128 = operations
            .iter()
            .filter(|operation| operation.ending == Ending::Ok && Some(operation.invoked) < first.completed)
            .filter_map(|operation| operation.input.get("value")?.get("amount")?.as_int())
            .map(|amount| i128::from(amount).abs())
            .sum();
        if first.node == NodeId::UNKNOWN || accounts.total > moved {
            // Funded accounts exist from the start, so null is a result that the test did not record.
            if let Some((read, _)) = reads
                .iter()
                .find(|(read, _)| read.output.is_null() && read.node == NodeId::UNKNOWN)
            {
                return Err(Fields::with_specification_name(Self::NAME, read).wrong_output(EXPECTED));
            }
            check_initially_funded(&reads, found);
        } else {
            check_initially_empty(&reads, found);
        }
        Ok(())
    }
}

/// Checks accounts that start empty.
fn check_initially_empty<'a>(reads: &[(&'a Operation, Accounts)], found: &mut InvariantResults<'a>) {
    found.holds.push("every read shows the same total, 0".to_owned());
    for (read, accounts) in reads.iter().filter(|(_, accounts)| accounts.total != 0) {
        let sentence = text!(
            "The balances that {} read at {} add up to {}, but the accounts start empty, so the total must be 0. \
             Either the read mixed several states, or a transfer was only partly applied.",
            describe_client(read),
            moment(read.invoked_ns),
            accounts.total,
        );
        found.record_violation(AnomalyClass::GSingle, &[read], sentence);
    }
}

/// Checks accounts that start with money, by Jepsen's rules.
fn check_initially_funded<'a>(reads: &[(&'a Operation, Accounts)], found: &mut InvariantResults<'a>) {
    let mut by_total: BTreeMap<i128, Vec<&(&'a Operation, Accounts)>> = BTreeMap::new();
    for entry @ (read, accounts) in reads {
        if accounts.count > 0 {
            by_total.entry(accounts.total).or_default().push(entry);
        }
        if let Some(invalid) = &accounts.invalid {
            let rule = match read.node {
                NodeId::UNKNOWN => "",
                _ => " Negative balances are allowed only if the accounts start empty, with a total of 0.",
            };
            let who = describe_client(read).capitalized();
            let when = moment(read.invoked_ns);
            let sentence = text!("{who} read the accounts at {when} and found that {invalid}.{rule}");
            found.record_violation(AnomalyClass::WrongAnswer, &[read], sentence);
        }
    }
    let Some((kept, usual)) = by_total.iter().max_by_key(|(_, reads)| reads.len()) else {
        return;
    };
    found.holds.push(format!("every read shows the same total, {kept}"));
    for (read, accounts) in reads {
        if accounts.count > 0 && accounts.total == *kept {
            continue;
        }
        let near = usual.partition_point(|(other, _)| other.invoked < read.invoked);
        let (other, others) = usual[near.min(usual.len() - 1)];
        let when = moment(read.invoked_ns);
        let other_when = moment(other.invoked_ns);
        let sentence = match accounts.count {
            0 => text!(
                "{} read no accounts at {when}, but {} read {} at {other_when}.",
                describe_client(read).capitalized(),
                describe_client(other),
                plural(others.count, "account")
            ),
            _ => text!(
                "The balances that {} read at {when} add up to {}, but those that {} read at {other_when} add up \
                 to {kept}. Transfers do not change the total, so either a read mixed several states, or a \
                 transfer was only partly applied.",
                describe_client(read),
                accounts.total,
                describe_client(other),
            ),
        };
        found.record_violation(AnomalyClass::GSingle, &[read, other], sentence);
    }
}

/// The accounts that a read shows.
#[derive(Default)]
struct Accounts {
    count: usize,
    /// The sum of the balances.
    total: i128,
    /// A description of the first balance that is negative or null.
    invalid: Option<String>,
}

impl Accounts {
    fn from_read(read: &Operation) -> Result<Self, ParseOperation> {
        let mut accounts = Self::default();
        for_each_balance(read, |name, balance| {
            accounts.count += 1;
            accounts.total += i128::from(balance.unwrap_or(0));
            if accounts.invalid.is_none() {
                accounts.invalid = match balance {
                    None => Some(format!("account {name} has no balance")),
                    Some(balance @ ..0) => Some(format!("account {name} has a balance of {balance}")),
                    Some(_) => None,
                };
            }
        })?;
        Ok(accounts)
    }
}

/// Calls `visit` with the name and the balance of each account that a read shows.
pub(crate) fn for_each_balance(
    read: &Operation,
    mut visit: impl FnMut(&dyn std::fmt::Display, Option<i64>),
) -> Result<(), ParseOperation> {
    let wrong = || Fields::with_specification_name(Bank::NAME, read).wrong_output(EXPECTED);
    let mut add = |name: &dyn std::fmt::Display, value: &Value| match value {
        Value::Null | Value::Int(_) => {
            visit(name, value.as_int());
            Ok(())
        }
        _ => Err(wrong()),
    };
    match &read.output {
        Value::Map(balances) => balances.iter().try_for_each(|(name, value)| add(&name, value)),
        Value::List(balances) => balances.iter().enumerate().try_for_each(|(at, value)| add(&at, value)),
        // A store may have no accounts before the first transfer.
        Value::Null => Ok(()),
        _ => Err(wrong()),
    }
}

/// The expected output of a read.
const EXPECTED: &str = "the balances of all accounts as integers in the output";
