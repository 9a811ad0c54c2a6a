//! Runs tests from Rust with a workload, a check, a client and a fault that are defined here.
//!
//! The node is a process that only sleeps. The store is a counter in this process, which the fault can reset.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tempfile::TempDir;
use tribunal_runner::{
    Body, BoxClient, Call, Check, CheckResult, Client, ClientContext, ClientFactory, Draw, ErrorCode,
};
use tribunal_runner::{Failure, Fault, FaultKind, History, MessageWorkload, Node, NodeId, Registry, Request, Response};
use tribunal_runner::{Model, ModelCheck, RunOutcome, Test, TestBuilder, TestResult};

#[derive(Clone)]
struct Take;

impl MessageWorkload for Take {
    fn name(&self) -> &str {
        "take"
    }

    fn next(&mut self, draw: &mut Draw<'_>) -> Request {
        Request::write(if draw.chance(0.9) { "take" } else { "hang" })
    }

    fn setup(&self) -> Vec<Request> {
        vec![Request::write("open")]
    }

    fn final_reads(&self) -> Vec<Request> {
        vec![Request::read("close")]
    }
}

#[derive(Clone, Default)]
struct Counter(Arc<AtomicI64>);

struct CounterClient(Counter, NodeId);

impl ClientFactory for Counter {
    fn name(&self) -> &str {
        "counter"
    }

    fn client(&self, context: &ClientContext<'_>) -> BoxClient {
        BoxClient::new(CounterClient(self.clone(), context.node().id()))
    }
}

impl Client for CounterClient {
    fn node(&self) -> NodeId {
        self.1
    }

    async fn connect(&mut self, _: Duration) -> Result<(), Failure> {
        Ok(())
    }

    async fn call(&mut self, call: Call, _: Duration) -> Result<Response, Failure> {
        let Call::Message(request) = call else {
            panic!("{call:?}")
        };
        Ok(Response::Message(match request.kind().expect("a type") {
            "hang" => Body::error(ErrorCode::TIMEOUT, "too slow"),
            kind => Body::of_type(&format!("{kind}_ok")).with("number", self.0.0.fetch_add(1, SeqCst)),
        }))
    }
}

struct Closure<F>(F);

impl<F: Fn(&History<'_>) -> CheckResult + Send + Sync + 'static> Check for Closure<F> {
    fn name(&self) -> &str {
        "own"
    }

    fn check(&self, history: &History<'_>) -> CheckResult {
        self.0(history)
    }
}

fn unique(history: &History<'_>) -> CheckResult {
    let functions: Vec<&str> = history
        .operations()
        .iter()
        .map(|operation| &*operation.function)
        .collect();
    assert_eq!((functions.first(), functions.last()), (Some(&"open"), Some(&"close")));
    let mut seen = std::collections::BTreeMap::new();
    for take in history.successful("take") {
        if let Some(earlier) = seen.insert(&take.output, take) {
            return CheckResult::violation("A number was taken twice.", [earlier, take]);
        }
    }
    CheckResult::pass("all distinct")
}

/// Logs its calls. With a counter it resets that; without one it fails.
#[derive(Clone, Default)]
struct Reset(Option<Counter>, Arc<Mutex<Vec<&'static str>>>);

impl Fault for Reset {
    fn name(&self) -> &str {
        "reset"
    }

    fn during(&self) -> Option<FaultKind> {
        Some(FaultKind::Pause)
    }

    fn start(&self, node: &Node) -> io::Result<String> {
        assert!(node.data_dir().is_dir());
        self.1.lock().unwrap().push("start");
        self.0
            .as_ref()
            .ok_or(io::Error::other("nothing to reset"))?
            .0
            .store(0, SeqCst);
        Ok("it is 0".to_owned())
    }

    fn stop(&self, _: &Node) -> io::Result<()> {
        self.1.lock().unwrap().push("stop");
        Ok(())
    }
}

fn system(directory: &TempDir) -> PathBuf {
    let path = directory.path().join("store.toml");
    std::fs::write(&path, "ready = \"true\"\n[node]\ncount = 1\ncommand = \"sleep 600\"\n").unwrap();
    path
}

fn builder(directory: &TempDir, counter: &Counter, seconds: f64) -> TestBuilder {
    let builder = Test::builder()
        .system(system(directory))
        .runs_dir(directory.path())
        .seed(1);
    let builder = builder
        .workload(Take)
        .client(counter.clone())
        .nemesis("none")
        .set("min-ok", "1");
    builder
        .set("nemesis-interval", "1s")
        .time_limit(Duration::from_secs_f64(seconds))
}

fn detail<'a>(result: &'a TestResult, id: &str) -> &'a str {
    let found = result.report().properties.iter().find(|property| property.id == id);
    &found.unwrap_or_else(|| panic!("no {id}: {result}")).detail
}

#[test]
fn a_correct_store_passes_and_a_timeout_is_indeterminate() {
    let directory = TempDir::new().unwrap();
    let result = builder(&directory, &Counter::default(), 1.0)
        .check(Closure(unique))
        .run()
        .unwrap();
    result.assert_passed();
    let hang = result
        .report()
        .operations
        .iter()
        .find(|counts| counts.function == "hang");
    assert!(
        hang.is_some_and(|counts| counts.info > 0 && counts.fail == 0),
        "{hang:?}"
    );
    assert!(result.report().commands[0].starts_with("TRIBUNAL_SEED=1 cargo test"));
    assert!(result.dir().join("report.html").is_file());
}

#[test]
fn custom_fault_is_injected_undone_and_named_in_finding() {
    let directory = TempDir::new().unwrap();
    let counter = Counter::default();
    let fault = Reset(Some(counter.clone()), Arc::default());
    let result = builder(&directory, &counter, 3.0)
        .check(Closure(unique))
        .fault(fault.clone())
        .run()
        .unwrap();
    result.assert_violated();
    let finding = &result.report().findings[0];
    assert_eq!((&*finding.property, finding.operations.len()), ("own", 2));
    assert!(finding.context.as_str().contains("reset"), "{}", finding.context);
    assert_eq!(detail(&result, "faults-effective"), "reset 1 of 1");
    assert_eq!(*fault.1.lock().unwrap(), ["start", "stop"]);
    let failure = std::panic::catch_unwind(|| result.assert_passed()).expect_err("it did not pass");
    let message = failure.downcast_ref::<String>().expect("a message");
    assert!(
        message.contains("taken twice") && message.contains("report.html"),
        "{message}"
    );
}

#[test]
fn ineffective_fault_is_undone_and_fails_coverage() {
    let directory = TempDir::new().unwrap();
    let fault = Reset::default();
    let builder = builder(&directory, &Counter::default(), 3.0).check(Closure(unique));
    let result = builder.fault(fault.clone()).run().unwrap();
    assert_eq!(result.outcome(), RunOutcome::InsufficientCoverage, "{result}");
    assert!(detail(&result, "faults-effective").contains("reset 0 of 1 (nothing to reset)"));
    assert_eq!(*fault.1.lock().unwrap(), ["start", "stop"]);
}

#[test]
fn a_check_that_panics_is_a_harness_error() {
    let directory = TempDir::new().unwrap();
    let check = Closure(|_: &History<'_>| -> CheckResult { panic!("out of cheese") });
    let result = builder(&directory, &Counter::default(), 0.2)
        .check(check)
        .run()
        .unwrap();
    assert_eq!(result.outcome(), RunOutcome::HarnessError);
    assert_eq!(detail(&result, "own"), "the check own panicked: out of cheese");
}

#[test]
fn rejects_incompatible_builder_settings_before_start() {
    let directory = TempDir::new().unwrap();
    let counter = Counter::default();
    let base = || builder(&directory, &counter, 1.0);
    let checked = || base().check(Closure(unique));
    for (builder, expected) in [
        (base(), "nothing checks the workload take"),
        (checked().set("workload", "tkae"), "did you mean \"take\"?"),
        (
            checked().set("workload", "watch"),
            "watch needs a client for etcd's API",
        ),
        (checked().set("nodes", "0"), "expected a number from 1 to 9"),
        (checked().nemesis("reset"), "\"reset\""),
        (checked().fault(FaultKind::MemberGrow), "does not support"),
        (Test::builder().system(system(&directory)), "expected a table [client]"),
        (
            Test::builder().set("world", "simulation").fault(Reset::default()),
            "the fault reset needs real processes",
        ),
    ] {
        let error = builder.build().expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn registered_faults_are_selected_by_name_like_built_in_ones() {
    let directory = TempDir::new().unwrap();
    let mut registry = Registry::default();
    registry.add_fault(Reset::default());
    let builder = TestBuilder::with_registry(registry)
        .system(system(&directory))
        .client(Counter::default());
    let schedule = builder.nemesis("kill,reset").seed(1).build().unwrap().schedule();
    let kinds: std::collections::BTreeSet<_> = schedule.steps.iter().map(|step| step.fault.kind()).collect();
    assert_eq!(kinds, [FaultKind::Kill, FaultKind::Recorded].into());
    assert!(
        schedule
            .steps
            .windows(2)
            .all(|pair| pair[0].at_ms + pair[0].duration_ms < pair[1].at_ms)
    );
}

#[test]
fn simulation_runs_custom_and_built_in_checks() {
    let directory = TempDir::new().unwrap();
    let check =
        Closure(|history: &History<'_>| CheckResult::violation("A write.", history.successful("write").take(1)));
    let builder = Test::builder()
        .set("world", "simulation")
        .seed(1)
        .nemesis("none")
        .runs_dir(directory.path());
    let result = builder.check(check).time_limit(Duration::from_secs(1)).run().unwrap();
    result.assert_violated();
    assert_eq!(detail(&result, "own"), "A write.");
    assert!(!detail(&result, "linearizable").is_empty());
}

/// Hands out the numbers that are this far apart.
#[derive(Clone)]
struct Steps(i64);

impl Model for Steps {
    type State = i64;
    type Op = bool;
    type Ret = i64;

    fn initial(&self) -> i64 {
        0
    }

    fn step(&self, next: &mut i64, counts: &bool) -> i64 {
        let number = *next;
        *next += self.0 * i64::from(*counts);
        number
    }
}

#[test]
fn each_model_check_reports_separate_property() {
    let directory = TempDir::new().unwrap();
    let model = |step| {
        ModelCheck::new(Steps(step), |operation| {
            let number = operation.output.get("number").and_then(|number| number.as_int());
            Some((operation.function != "hang", number))
        })
    };
    let right = Closure(move |history: &History<'_>| model(1).check(history));
    let builder = builder(&directory, &Counter::default(), 0.3).check(right);
    builder.run().unwrap().assert_passed();
    let result = builder.client(Counter::default()).check(model(2)).run().unwrap();
    result.assert_violated();
    assert_eq!(result.report().findings[0].property, "linearizable_2");
}
