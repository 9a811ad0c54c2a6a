//! Finds out which methods and conditions a server supports.
//!
//! A `PUT` whose condition is ignored is still tested, because applications rely on it and cannot tell. Conditions on
//! deletes, copies and uploads are newer, and many servers ignore them. They are tested only if they work in the probe.

use super::PROBE;
use super::http::{BucketClient, Request, RequestError};
use super::writes::{Condition, OpenUploads, WriteMethod};
use crate::{ClientError, Setup};

/// An ETag that no object has.
const OTHER_TAG: &str = "\"00000000000000000000000000000000\"";

/// The response of a server to a request whose condition is false.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConditionSupport {
    Enforced,
    Ignored,
    Rejected,
}

impl ConditionSupport {
    fn from_result<T>(result: &Result<T, RequestError>) -> Self {
        match result.as_ref().map_err(RequestError::status) {
            Ok(_) => Self::Ignored,
            Err(Some((412, _) | (200, "PreconditionFailed"))) => Self::Enforced,
            Err(_) => Self::Rejected,
        }
    }
}

/// Returns each function of `register` with a condition that is false for the probe.
fn false_conditions() -> [(&'static str, Condition); 2] {
    [
        ("cas", Condition::if_match(OTHER_TAG.to_owned())),
        ("create", Condition::if_absent()),
    ]
}

/// Probes the server, on which the object [`PROBE`] must exist. Returns the other methods than `PUT` that it supports,
/// each with the header of a condition or with none.
pub(super) async fn probe_conditional_writes(
    http: &mut BucketClient,
    is_conditional: bool,
    uploads: &OpenUploads,
    setup: &mut Setup,
) -> Result<Vec<(WriteMethod, Option<&'static str>)>, ClientError> {
    if is_conditional {
        probe_put_conditions(http, uploads, setup).await?;
    } else {
        setup.unsupported.extend(["cas", "create"]);
        setup.notes.push("conditions were not tested".to_owned());
    }

    let mut methods = Vec::new();
    let mut results = Vec::new();
    for method in WriteMethod::OTHERS {
        if http.write(method, PROBE, PROBE, None, uploads).await.is_err() {
            results.push((ConditionSupport::Rejected, method.name().to_owned()));
            continue;
        }
        methods.push((method, None));
        results.push((ConditionSupport::Enforced, method.name().to_owned()));

        for (_, condition) in false_conditions().iter().filter(|_| is_conditional) {
            let support =
                ConditionSupport::from_result(&http.write(method, PROBE, PROBE, Some(condition), uploads).await);
            methods.extend((support == ConditionSupport::Enforced).then_some((method, Some(condition.header))));
            results.push((support, format!("{} with {}", method.name(), condition.header)));
        }
    }

    // This comes last, since it may delete the probe.
    let mut deletes = ConditionSupport::Rejected;
    if is_conditional {
        let request =
            Request::for_object("DELETE", PROBE).with_condition(Some(&Condition::if_match(OTHER_TAG.to_owned())));
        deletes = ConditionSupport::from_result(&http.send(request).await);
        results.push((deletes, "DELETE with if-match".to_owned()));
    }
    setup
        .unsupported
        .extend((deletes != ConditionSupport::Enforced).then_some("remove-if"));

    for (wanted, title) in [
        (ConditionSupport::Enforced, "also tested"),
        (
            ConditionSupport::Ignored,
            "not tested, because the condition is ignored",
        ),
        (ConditionSupport::Rejected, "not supported"),
    ] {
        let names = results.iter().filter(|(support, _)| *support == wanted);
        let names = Vec::from_iter(names.map(|(_, name)| name.as_str()));
        setup
            .notes
            .extend((!names.is_empty()).then(|| format!("{title}: {}", names.join(", "))));
    }
    Ok(methods)
}

/// Tries each condition of `PUT` while it is false, and while it is true.
async fn probe_put_conditions(
    http: &mut BucketClient,
    uploads: &OpenUploads,
    setup: &mut Setup,
) -> Result<(), ClientError> {
    for (function, condition) in false_conditions() {
        let result = http
            .write(WriteMethod::Put, PROBE, PROBE, Some(&condition), uploads)
            .await;
        let note = match (ConditionSupport::from_result(&result), result) {
            (_, Ok(_)) => "is ignored; to test without conditional writes, add conditional=off to the URL",
            (ConditionSupport::Enforced, _) if accepts_true_condition(http, function, uploads).await? => "is supported",
            (ConditionSupport::Enforced, _) => "failed even though it was true",
            (_, Err(error)) if matches!(error.status(), Some((400 | 501, _))) => {
                setup.unsupported.push(function);
                "is rejected, and was not tested"
            }
            (_, Err(error)) => return Err(http.to_client_error("write conditionally", &error)),
        };
        setup.notes.push(format!("{} {note}", condition.header));
    }
    Ok(())
}

async fn accepts_true_condition(
    http: &mut BucketClient,
    function: &str,
    uploads: &OpenUploads,
) -> Result<bool, ClientError> {
    let name = format!("{PROBE}-{function}");
    let prepared = match function {
        "create" => http.delete(&name).await.map(|()| Condition::if_absent()),
        _ => {
            let written = http.write(WriteMethod::Put, &name, PROBE, None, uploads).await;
            written.map(|response| Condition::if_match(response.header("etag").unwrap_or_default().to_owned()))
        }
    };
    let condition = prepared.map_err(|error| http.to_client_error("write an object", &error))?;
    Ok(http
        .write(WriteMethod::Put, &name, PROBE, Some(&condition), uploads)
        .await
        .is_ok())
}
