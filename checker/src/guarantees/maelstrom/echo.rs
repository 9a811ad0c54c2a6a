//! A service that returns each request unchanged.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `echo` | `{"value":"text"}` | the same value, alone or as `{"echo":"text"}` |

use tribunal_history::{AnomalyClass, Outcome, text};

use super::{Guarantee, History, Violations};
use crate::spec::fields::abbreviate_value;
use crate::spec::{Fields, ParseOperation};

/// The guarantee of the `echo` workload.
pub(crate) struct Echo;

impl Guarantee for Echo {
    const NAME: &'static str = "echo";
    const SUMMARY: &'static str = "a service that returns each request unchanged: echo";
    const PROPERTY: (&'static str, &'static str) = ("echo", "Each echo equals its request");

    fn check<'a>(history: &History<'a>, found: &mut Violations<'a>) -> Result<(Outcome, String), ParseOperation> {
        if let Some(other) = history.operations.iter().find(|other| other.function != "echo") {
            return Err(Fields::with_specification_name(Self::NAME, other).wrong_function("echo"));
        }
        for echo in history.successful_operations("echo") {
            let sent = Fields::with_specification_name(Self::NAME, echo).value()?;
            // Maelstrom records the whole response, whose keys are keywords in EDN.
            let echoed = echo.output.get("echo").or(echo.output.get(":echo"));
            if echo.output != *sent && echoed != Some(sent) {
                found.add(AnomalyClass::WrongAnswer, &[echo], || {
                    let returned = abbreviate_value(echoed.unwrap_or(&echo.output));
                    text!(
                        "A request {} sent {}, but the node echoed {returned}.",
                        history.describe_location(echo),
                        abbreviate_value(sent)
                    )
                });
            }
        }
        Ok(match history.successful_operations("echo").count() {
            0 => (Outcome::Vacuous, "no request succeeded".to_owned()),
            count => (Outcome::Pass, format!("{count} of {count} came back unchanged")),
        })
    }
}
