//! A fast path for the most common steps, a get or a put of one key without conditions.
//!
//! Nearly all requests of a register workload are of this kind, and replaying them would spend most of the time on
//! building answers that are compared and dropped. The slow path is [`EtcdKv::step_and_compare_response`].

use std::sync::Arc;

use super::{Answer, EtcdKv, Key, KeyVersion, Kv, Op, Request, Ret, agrees_if_recorded};

impl EtcdKv {
    /// Applies `op` and returns whether `ret` fits, if it is of this kind; otherwise does nothing and returns none.
    pub(super) fn try_fast_step(&mut self, op: &Op, ret: &Ret) -> Option<bool> {
        let txn = op.txn()?;
        let response = ret.txn.as_ref().filter(|response| response.succeeded)?;
        let ([], [request], [answer]) = (&txn.compares[..], &txn.then[..], &response.answers[..]) else {
            return None;
        };
        match (request, answer) {
            (Request::Range(range), Answer::Range { kvs, count })
                if range.end.is_none() && range.revision == 0 && !range.count_only =>
            {
                let held = self.version_at(&range.key, self.revision);
                let is_shown = match (held, &kvs[..]) {
                    (None, []) => true,
                    (Some(version), [seen]) => version.agrees_with_kv(&range.key, seen),
                    _ => false,
                };
                let is_counted = count.is_none_or(|count| count == u64::from(held.is_some()));
                Some(is_shown && is_counted && agrees_if_recorded(&Some(self.revision), &ret.revision))
            }
            (Request::Put { key, value, lease }, Answer::Put { prev }) => {
                let next = self.revision + 1;
                let versions = self.keys.get_mut(key)?;
                let before = versions.last().filter(|version| version.version > 0);
                let is_shown = match (prev, before) {
                    (None, _) | (Some(None), None) => true,
                    (Some(Some(seen)), Some(before)) => before.agrees_with_kv(key, seen),
                    _ => false,
                };
                let (created, version) = before.map_or((next, 1), |before| (before.created, before.version + 1));
                Arc::make_mut(versions).push(KeyVersion {
                    modified: next,
                    created,
                    version,
                    value: value.clone(),
                    lease: *lease,
                });
                self.revision = next;
                Some(is_shown && agrees_if_recorded(&Some(next), &ret.revision))
            }
            _ => None,
        }
    }
}

impl KeyVersion {
    /// Returns whether `seen` agrees with this version of `key` in all fields that it has.
    fn agrees_with_kv(&self, key: &Key, seen: &Kv) -> bool {
        *key == seen.key
            && seen.value.as_ref().is_none_or(|value| *value == self.value)
            && agrees_if_recorded(&Some(self.modified), &seen.modified)
            && agrees_if_recorded(&Some(self.created), &seen.created)
            && agrees_if_recorded(&Some(self.version), &seen.version)
            && agrees_if_recorded(&Some(self.lease), &seen.lease)
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::Value;

    use super::super::{Few, Range, Txn};
    use super::*;
    use crate::spec::Spec as _;
    use crate::synthetic::generate::Draw;

    /// Draws an operation on one of three keys, mostly of the common kind.
    fn random_op(draw: &mut Draw) -> Op {
        let key: Key = ["a", "b", "c"][draw.below(3) as usize].into();
        let range = Range {
            revision: [0, 0, 0, 2][draw.below(4) as usize],
            limit: draw.below(2),
            count_only: draw.percent(10),
            ..Range::one(&key)
        };
        let lease = [0, 0, 7][draw.below(3) as usize];
        let value = Value::Int(draw.below(3) as i64);
        let mut txn = Txn::one(match draw.below(8) {
            0..3 => Request::Range(range.clone()),
            3..6 => Request::Put { key, value, lease },
            _ => Request::Delete { key, end: None },
        });
        if draw.percent(10) {
            txn.then = txn.then.into_iter().chain([Request::Range(range)]).collect();
        }
        if draw.percent(5) {
            Op::End { lease: 7 }
        } else {
            Op::Txn(txn)
        }
    }

    /// Erases or changes a part of a response.
    fn corrupt_response(draw: &mut Draw, ret: &mut Ret) {
        let number = |draw: &mut Draw| draw.percent(50).then(|| draw.below(4));
        if draw.percent(30) {
            ret.revision = number(draw);
        }
        let answers = ret.txn.as_mut().map(|txn| {
            txn.succeeded ^= draw.percent(5);
            &mut txn.answers
        });
        for answer in answers.into_iter().flatten() {
            let spoil_kv = |draw: &mut Draw, kv: &mut Kv| match draw.below(7) {
                0 => kv.value = draw.percent(50).then(|| Value::Int(draw.below(3) as i64)),
                1 => kv.modified = number(draw),
                2 => kv.created = number(draw),
                3 => kv.version = number(draw),
                4 => kv.lease = draw.percent(50).then(|| draw.below(8) as i64),
                5 => kv.key = ["a", "b"][draw.below(2) as usize].into(),
                _ => {}
            };
            match answer {
                Answer::Range { kvs, count } => {
                    kvs.iter_mut().for_each(|kv| spoil_kv(draw, kv));
                    if draw.percent(20) {
                        *count = number(draw);
                    }
                    if draw.percent(10) {
                        *kvs = Few::default();
                    }
                }
                Answer::Put { prev } => match draw.below(3) {
                    0 => *prev = draw.percent(50).then_some(None),
                    _ => prev.iter_mut().flatten().for_each(|kv| spoil_kv(draw, kv)),
                },
                _ => {}
            }
        }
    }

    #[test]
    fn fast_path_agrees_with_general_step() {
        let mut counts = [0; 3];
        for seed in 0..if cfg!(debug_assertions) { 3_000 } else { 100_000 } {
            let mut draw = Draw::new(seed);
            let mut etcd = EtcdKv::default();
            for _ in 0..12 {
                let op = random_op(&mut draw);
                let mut ret = etcd.clone().invoke(&op);
                corrupt_response(&mut draw, &mut ret);
                let mut quick = etcd.clone();
                let mut slow = etcd.clone();
                let fits = slow.step_and_compare_response(&op, &ret);
                match quick.try_fast_step(&op, &ret) {
                    Some(quick_fits) => {
                        counts[usize::from(quick_fits)] += 1;
                        assert_eq!(quick_fits, fits, "seed {seed}: {op:?} with {ret:?} in {etcd:?}");
                    }
                    None => {
                        counts[2] += 1;
                        assert_eq!(quick, etcd, "seed {seed}: what is not done changes nothing");
                        quick.invoke(&op);
                    }
                }
                assert_eq!(quick, slow, "seed {seed}: {op:?} with {ret:?} in {etcd:?}");
                etcd = slow;
            }
        }
        assert!(counts.iter().all(|count| *count > 1_000), "{counts:?}");
    }
}
