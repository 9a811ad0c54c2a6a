//! Events of [plain](super::rows::RowHeader::is_plain) rows. They equal those that [`super::values`] makes, but take
//! hardly any allocations.

use std::io;

use super::super::edn::Edn;
use super::EventSink;
use super::rows::PlainRow;
use super::values::value_to_name;
use crate::event::{Cause, CauseCode, Completion, Ending, completion_event};
use crate::id::{ProcessId, Seq};
use crate::value::{Value, reads_as_another};
use crate::view::{InvocationView, ValueView};

/// Makes the events of plain rows.
pub(super) struct PlainEvents {
    /// The outputs of a compare-and-set that did not swap, and of one that did.
    swapped: [Value; 2],
}

impl Default for PlainEvents {
    fn default() -> Self {
        Self {
            swapped: [false, true].map(|swapped| Value::map([("swapped", swapped.into())])),
        }
    }
}

impl PlainEvents {
    /// Passes on the event of a row.
    pub(crate) fn put(
        &self,
        (function, ending): (&str, Option<Ending>),
        row: &PlainRow<'_>,
        ((seq, time_ns), process): ((Seq, u64), ProcessId),
        each: &mut dyn EventSink,
    ) -> io::Result<()> {
        let [expect, value] = row.values;
        let is_read = matches!(function, "read" | "get");
        if let Some(ending) = ending {
            let mut completion = Completion::new(seq, time_ns, process);
            if ending != Ending::Ok {
                completion.cause = Some(Cause {
                    code: CauseCode::Unknown,
                    text: row.error.unwrap_or("no reason given").to_owned(),
                });
            } else if is_read {
                completion.output = value.to_value();
            } else if function == "cas" {
                completion.output = self.swapped[usize::from(!row.is_mismatch)].clone();
            }
            return each.put(completion_event(ending, completion), row.at);
        }

        let converted = match row.key {
            Some(ValueView::Int(number)) => Some(number.to_string()),
            Some(ValueView::Text(text)) if reads_as_another(text) => Some(value_to_name(&Edn::Text(text.to_owned()))),
            _ => None,
        };
        let key = converted.as_deref().map(ValueView::Text).or(row.key);
        let has_value = matches!(function, "write" | "cas") || !is_read && !value.is_null();
        let candidates = [
            ("expect", (function == "cas").then_some(expect)),
            ("key", key),
            ("value", has_value.then_some(value)),
        ];
        let mut fields = [("", ValueView::Null); 3];
        let mut count = 0;
        for (name, value) in candidates {
            if let Some(value) = value {
                fields[count] = (name, value);
                count += 1;
            }
        }
        let call = InvocationView {
            seq,
            time_ns,
            process,
            function,
            input: ValueView::Null,
        };
        each.put_plain_invocation(call, &fields[..count], row.at)
    }
}
