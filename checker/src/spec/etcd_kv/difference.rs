//! Explains to people why a response is wrong.

use std::fmt;
use tribunal_history::text::{grouped, plural};

use super::{Answer, EtcdKv, Kv, Op, RejectionReason, Request, Ret, Txn, TxnRet};

impl EtcdKv {
    /// Explains why `ret` is not the response to `op` in this state; none if it is.
    pub(crate) fn explain_mismatch(&self, op: &Op, ret: &Ret) -> Option<String> {
        let Op::Txn(txn) = op else { return None };
        let seen = ret.txn.as_ref()?;
        let now = self.clone().apply_operation(op, Some(seen));
        match (&now.txn, self.rejection_reason(txn, 0)) {
            (_, Some(refusal)) => Some(self.describe_expected_rejection(txn, refusal)),
            (Some(txn_now), _) => txn_difference(txn, txn_now, seen).or_else(|| {
                let now = now.revision?;
                let seen = ret.revision?;
                (now != seen).then(|| format!("the revision should be {now}, not {seen}"))
            }),
            _ => None,
        }
    }

    fn describe_expected_rejection(&self, txn: &Txn, refusal: RejectionReason) -> String {
        let mut why = String::new();
        txn.for_each_request(&mut |request| match (refusal, request) {
            (RejectionReason::NoLease, Request::Edit { lease: Some(lease), .. }) if *lease != 0 => {
                why = format!("lease {lease} does not exist");
            }
            (RejectionReason::NoKey, Request::Edit { key, .. }) if self.version_at(key, self.revision).is_none() => {
                why = format!("{key} does not exist, so its value or lease cannot be kept");
            }
            (RejectionReason::Future, request) => {
                if let Some(revision) = request.revision().filter(|revision| *revision > self.revision) {
                    why = format!("revision {revision} did not exist yet");
                }
            }
            _ => {}
        });
        why
    }
}

fn txn_difference(txn: &Txn, now: &TxnRet, seen: &TxnRet) -> Option<String> {
    if now.succeeded != seen.succeeded {
        let [hold, taken] = if seen.succeeded {
            ["do not hold", "then"]
        } else {
            ["hold", "else"]
        };
        return Some(format!(
            "the transaction's conditions {hold}, but it took the `{taken}` branch"
        ));
    }
    let answers = now.answers.iter().zip(&seen.answers);
    let mut parts = txn.branch(now.succeeded).iter().zip(answers);
    parts.find_map(|(request, (now, seen))| response_difference(request, now, seen))
}

fn response_difference(request: &Request, now: &Answer, seen: &Answer) -> Option<String> {
    match (now, seen) {
        (Answer::Range { kvs, count }, Answer::Range { .. }) => {
            kvs_difference(request, kvs, seen.kvs()).or_else(|| {
                let (now, seen) = count.zip(seen.count())?;
                (now != seen).then(|| {
                    format!(
                        "it reports {seen}, but there were {now}",
                        seen = plural(seen, "key"),
                        now = grouped(now)
                    )
                })
            })
        }
        (Answer::Put { prev: Some(prev) }, Answer::Put { prev: Some(seen) }) => match (prev, seen) {
            (Some(now), None) => Some(format!(
                "{} was {}, but it is reported as absent",
                now.key,
                VersionDisplay(now)
            )),
            (None, Some(seen)) => Some(format!(
                "{} was absent, but it is reported as {}",
                seen.key,
                VersionDisplay(seen)
            )),
            (Some(now), Some(seen)) => kv_difference(now, seen),
            (None, None) => None,
        },
        (
            Answer::Delete { deleted, prev },
            Answer::Delete {
                deleted: seen_deleted,
                prev: seen,
            },
        ) => match deleted == seen_deleted {
            true => kvs_difference(request, prev.as_ref()?, seen.as_ref()?),
            false => Some(format!(
                "it reports {seen_deleted}, but there were {deleted}",
                seen_deleted = plural(seen_deleted, "deleted key"),
                deleted = grouped(deleted)
            )),
        },
        (Answer::Txn(now), Answer::Txn(seen)) => match request {
            Request::Txn(txn) => txn_difference(txn, now, seen),
            // The response to a [`Select`] uses `succeeded` for whether there are more keys.
            _ => response_difference(request, now.answers.first()?, seen.answers.first()?).or_else(|| {
                let there = match now.succeeded {
                    true => "more keys, but it reports that there are none",
                    false => "no more keys, but it reports that there are",
                };
                (now.succeeded != seen.succeeded).then(|| format!("there are {there}"))
            }),
        },
        _ => None,
    }
}

fn kvs_difference(request: &Request, now: &[Kv], seen: &[Kv]) -> Option<String> {
    for kv in seen {
        match now.iter().find(|now| now.key == kv.key) {
            Some(now) if !now.agrees_with(kv) => return kv_difference(now, kv),
            Some(_) => {}
            None => {
                return Some(match request {
                    Request::Select(select)
                        if select.limits_before_sorting() && select.by.is_some() && select.range.limit > 0 =>
                    {
                        format!(
                            "{} is not among the first {} keys of the range, and only those are sorted when the \
                             request has no sort order",
                            kv.key,
                            select.range.limit + 1
                        )
                    }
                    _ if now.len() >= seen.len() => format!("it returns {} in place of {}", kv.key, now[0].key),
                    _ => format!("{} was absent, but it is returned as {}", kv.key, VersionDisplay(kv)),
                });
            }
        }
    }
    if let Some(missing) = now.iter().find(|kv| seen.iter().all(|seen| seen.key != kv.key)) {
        return Some(format!(
            "{} was {}, but it is missing from the result",
            missing.key,
            VersionDisplay(missing)
        ));
    }
    let swapped = now.iter().zip(seen).find(|(now, seen)| now.key != seen.key);
    swapped.map(|(now, seen)| {
        format!(
            "{} is returned before {}, which violates the sort order",
            seen.key, now.key
        )
    })
}

fn kv_difference(now: &Kv, seen: &Kv) -> Option<String> {
    (!now.agrees_with(seen)).then(|| {
        format!(
            "{} was {}, but it is returned as {}",
            now.key,
            VersionDisplay(now),
            VersionDisplay(seen)
        )
    })
}

/// Formats a key for people: `17 (revision 9, version 2)`.
struct VersionDisplay<'a>(&'a Kv);

impl fmt::Display for VersionDisplay<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.value {
            Some(value) => write!(f, "{value}")?,
            None => f.write_str("there")?,
        }
        let numbers = [
            ("revision", self.0.modified),
            (
                "created at revision",
                self.0.created.filter(|created| Some(*created) != self.0.modified),
            ),
            ("version", self.0.version),
            (
                "lease",
                self.0.lease.filter(|lease| *lease != 0).map(i64::cast_unsigned),
            ),
        ];
        let mut before = " (";
        for (name, number) in numbers {
            if let Some(number) = number {
                write!(f, "{before}{name} {number}")?;
                before = ", ";
            }
        }
        f.write_str(if before == " (" { "" } else { ")" })
    }
}
