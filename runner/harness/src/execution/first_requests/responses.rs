//! Tells a response that shows a working client from one that shows a mistake in its setup.

use tribunal_history::Value;
use tribunal_workload::definition::{Protocol, ReadResult};
use tribunal_workload::{Completion, Op};

use super::error::{FailedRequest, Problem, SentRequest};
use super::{FirstRequests, Step};

/// Examines each response in the light of the earlier ones.
pub(super) struct ResponseExaminer<'a> {
    settings: &'a FirstRequests<'a>,
    /// The values of the writes that may have taken effect.
    written: Vec<Value>,
    /// An acknowledged write whose response looks like an error. It gets the blame if no read finds a value.
    doubtful_write: Option<SentRequest>,
    has_read_value: bool,
    has_read_absence: bool,
}

impl<'a> ResponseExaminer<'a> {
    pub(crate) fn new(settings: &'a FirstRequests<'a>) -> Self {
        Self {
            settings,
            written: Vec::new(),
            doubtful_write: None,
            has_read_value: false,
            has_read_absence: false,
        }
    }

    pub(crate) fn may_have_written(&self) -> bool {
        !self.written.is_empty()
    }

    /// Returns `None` if the client has worked, even if the store's data is wrong.
    pub(crate) fn examine(&mut self, request: SentRequest, op: &Op, completion: &Completion) -> Option<FailedRequest> {
        let step = request.step;
        if step == Step::Write && !matches!(completion, Completion::Fail(_)) {
            self.written.push(op.input.get("value").cloned().unwrap_or_default());
        }

        let output = match completion {
            Completion::Ok(reply) => &reply.output,
            Completion::Fail(cause) | Completion::Info(cause) => {
                return Some(request.failed(Problem::Unsuccessful(cause.clone())));
            }
        };
        let is_flawed = request.exchange.flaw.is_some();
        if step == Step::Write {
            self.doubtful_write = is_flawed.then_some(request);
            return None;
        }

        // Without a flaw that explains it, a missing value is a stale read or a lost write.
        if is_empty(output) && self.has_form_of_data(output) {
            self.has_read_absence = true;
            let suspect = self.doubtful_write.clone().or(is_flawed.then_some(request))?;
            return (step == Step::ReadWritten && !self.has_read_value).then(|| suspect.failed(Problem::NothingFound));
        }

        let problem = self.examine_data(&request, output);
        self.has_read_value |= problem.is_none();
        problem.map(|problem| request.failed(problem))
    }

    fn examine_data(&self, request: &SentRequest, output: &Value) -> Option<Problem> {
        let is_unwritten_number =
            self.settings.reads == ReadResult::Value && output.as_int().is_some() && !self.written.contains(output);
        let is_value = match request.step {
            // One read has been understood, so another one that differs from it is the store's doing.
            Step::ReadWritten if self.has_read_value && self.has_read_absence => true,
            // A wrong number is data, unless it is the store's word for a missing key, or the wrong part of a right response.
            Step::ReadWritten if is_unwritten_number => self.has_read_absence && !self.contains_written_value(request),
            _ => self.has_form_of_data(output),
        };
        let is_collection = matches!(
            self.settings.reads,
            ReadResult::Elements | ReadResult::Sum | ReadResult::Dequeued
        );
        let is_old = is_unwritten_number || is_collection && !self.may_have_written();

        if self.settings.has_own_model {
            None
        } else if !is_value {
            Some(Problem::NotAValue(output.clone()))
        } else if is_old && request.step == Step::ReadMissing && self.settings.starts_empty {
            Some(Problem::OldData(output.clone()))
        } else {
            request.exchange.lacks_version.then_some(Problem::NoVersion)
        }
    }

    fn contains_written_value(&self, request: &SentRequest) -> bool {
        let response = request.exchange.response.as_deref().unwrap_or_default();
        let mut words = response.split(|c: char| !c.is_ascii_digit() && c != '-');
        words.any(|word| {
            word.parse()
                .is_ok_and(|number| self.written.contains(&Value::Int(number)))
        })
    }

    fn has_form_of_data(&self, output: &Value) -> bool {
        // Workloads write only positive numbers, and many stores return 0 or -1 for a missing key.
        let is_element = |value: &Value| value.as_int().is_some_and(|number| number > 0);
        match self.settings.reads {
            _ if output.is_null() || self.settings.protocol == Protocol::Etcd => true,
            ReadResult::Value | ReadResult::Dequeued => is_element(output),
            ReadResult::Sum => output.as_int().is_some(),
            ReadResult::Elements => output.as_elements().is_some_and(|all| all.iter().all(is_element)),
            _ => true,
        }
    }
}

fn is_empty(output: &Value) -> bool {
    output.is_null() || output.as_int() == Some(0) || output.as_elements().is_some_and(<[Value]>::is_empty)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tribunal_history::NodeId;
    use tribunal_maelstrom::{Value as Json, json};
    use tribunal_workload::{
        ClientIndex, Exchange, Generator as _, MessageSettings, Messages, Reply, recordable_value,
    };

    use super::*;

    /// Returns the first error for these outputs of the reads before and after a write of 7.
    fn first_error(workload: &str, missing: Json, written: Json, response: &str) -> Option<String> {
        first_error_under(false, workload, missing, written, response)
    }

    fn first_error_under(
        has_own_model: bool,
        workload: &str,
        missing: Json,
        written: Json,
        response: &str,
    ) -> Option<String> {
        let settings = FirstRequests {
            reads: crate::config::Registry::default()
                .workloads()
                .get(workload)
                .unwrap()
                .profile()
                .reads,
            protocol: Protocol::Messages,
            is_declared: true,
            is_routed: false,
            starts_empty: true,
            has_own_model,
            timeout: Duration::ZERO,
            cluster: None,
            notice: &|_| {},
        };
        let lane = ClientIndex { index: 6, count: 7 };
        let op = Messages::new(workload.parse().unwrap(), MessageSettings::default(), lane).write("k0");
        let mut exchange = Exchange::default();
        exchange.response = Some(response.to_owned());

        let mut examiner = ResponseExaminer::new(&settings);
        let steps = [
            (Step::ReadMissing, missing),
            (Step::Write, Json::Null),
            (Step::ReadWritten, written),
        ];
        steps.into_iter().find_map(|(step, output)| {
            let reply = Reply {
                output: recordable_value(output).unwrap(),
                ..Reply::default()
            };
            let request = SentRequest::new(step, NodeId(1), &op, exchange.clone());
            Some(
                examiner
                    .examine(request, &op, &Completion::Ok(reply))?
                    .to_error(&settings, false)
                    .detail,
            )
        })
    }

    #[test]
    fn wrong_data_is_left_to_the_checker() {
        for (workload, missing, written, response) in [
            ("register", json!(null), json!(null), "none"),
            ("register", json!(null), json!(77), "77"),
            ("register", json!(null), json!(-7), "-7"),
            ("counter", json!(0), json!(2), "2"),
            ("set", json!([]), json!([7, 8]), "7 8"),
        ] {
            assert_eq!(first_error(workload, missing, written, response), None);
        }
    }

    #[test]
    fn misread_response_is_a_setup_error_except_under_an_own_model() {
        for (workload, missing, written, words) in [
            ("register", json!(""), json!(7), "`absent`"),
            ("register", json!(0), json!(7), "`absent`"),
            ("queue", json!(-1), json!(7), "`absent`"),
            ("register", json!(null), json!(9), "select the value"),
            ("register", json!(null), json!("Nw=="), "base64"),
            ("set", json!([]), json!(["k9", 7]), "select the value"),
            ("register", json!(3), json!(7), "did not start empty"),
            ("counter", json!(3), json!(4), "did not start empty"),
        ] {
            assert_eq!(
                first_error_under(true, workload, missing.clone(), written.clone(), "k9 7"),
                None
            );
            let error = first_error(workload, missing, written, "k9 7").expect(words);
            assert!(error.contains(words), "{error}");
        }
    }
}
