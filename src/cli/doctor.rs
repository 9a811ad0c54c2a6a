//! `tribunal doctor`: tests a system file, its programs and its client, and explains what is wrong. Without a file, it
//! shows which faults this machine allows (`doctor/host.rs`).
//!
//! Each step needs the ones before it, so the steps that a failure prevents are left out. Every write has a key or an
//! element of its own, so a value that is read later identifies its write.

mod host;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use tribunal_history::{Fault, NodeId, Select, Value};
use tribunal_nemesis::Target as _;
use tribunal_workload::{Client as _, Failure, Generator, Lane, MessageSettings, Messages, Next, Op, Workload};

use super::exit::{Exit, usage};
use super::interrupt::until_interrupted;
use tribunal_history::report::RunOutcome;
use tribunal_runner::outcome::exit_code;
use tribunal_runner::program::program;
use tribunal_runner::run_dir::{RunDir, STAMP};
use tribunal_world_process::system::file::{ClientKind, Nodes, SystemFile};
use tribunal_world_process::{Cluster, ClusterConfig, ProcessClient, ProcessWorld, System, ToolEnv};

/// Flags of `tribunal doctor`.
#[derive(Clone, Debug, Args)]
pub struct DoctorArgs {
    /// System file to test, such as toy/store.toml; without one, every fault is tried on this machine
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Time within which a client must answer
    #[arg(long, default_value = "1s", value_parser = super::values::positive_duration, value_name = "TIME")]
    op_timeout: Duration,
    /// Folder for the logs of nodes and clients
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
}

/// Time limit for a client to accept a request: virtual machines start slowly.
const CLIENT_WITHIN: Duration = Duration::from_secs(30);

/// Number of failures before its first request after which a client is given up.
const TRIES: u32 = 3;

/// Time limit for a store to serve again after a fault.
const RECOVERS_WITHIN: Duration = Duration::from_secs(15);

/// The page of the guide that describes what is expected.
const GUIDE: &str = "docs/guide/your-own-store.md";

/// Runs `tribunal doctor`.
pub fn run(args: &DoctorArgs) -> Exit {
    let Some(path) = &args.file else {
        return Ok(host::run(&args.runs_dir));
    };
    let file = Arc::new(SystemFile::load(path).map_err(usage)?);
    file.require_functions().map_err(usage)?;
    let Some(wrong) = until_interrupted(examine(args, file))? else {
        return Ok(exit_code(RunOutcome::Interrupted));
    };
    match wrong {
        0 => answer!("nothing is wrong; next: {} run --system {}", program(), path.display()),
        1 => answer!("1 thing is wrong; {GUIDE} says how it should be"),
        _ => answer!("{wrong} things are wrong; {GUIDE} says how it should be"),
    }
    Ok(u8::from(wrong > 0))
}

/// Starts the system and tests everything. Returns the number of problems.
async fn examine(args: &DoctorArgs, file: Arc<SystemFile>) -> anyhow::Result<u32> {
    let stamp = jiff::Timestamp::now().strftime(STAMP).to_string();
    let dir = RunDir::create(&args.runs_dir, "doctor", &stamp, 0)?;
    let began = Instant::now();
    let nodes = file.count().unwrap_or(3);
    let config = ClusterConfig::new(System::File(file.clone()), nodes, dir.path());
    let cluster = Cluster::start(config, Arc::new(tribunal_world::NoRecorder)).await;
    let cluster = cluster.with_context(|| format!("{} does not start", file.name))?;
    let took = began.elapsed().as_secs_f64();
    answer!("ok     {nodes} nodes are ready after {took:.1} s");
    let mut exam = Exam {
        world: ProcessWorld::new(ToolEnv::new(0), &cluster),
        cluster: &cluster,
        file: &file,
        within: args.op_timeout,
        clients: 0,
        wrong: 0,
    };
    for workload in file.functions().keys() {
        exam.workload(*workload).await;
    }
    for (trouble, times) in cluster.troubles().all() {
        exam.report(Err(format!("{trouble} ({times} times)")), "");
    }
    for exit in cluster.unexpected_exits() {
        exam.report(Err(exit.to_string()), "");
    }
    let wrong = exam.wrong;
    cluster.shutdown().await?;
    if wrong > 0 {
        answer!("logs   {}/nodes/*/", dir.path().display());
    }
    Ok(wrong)
}

/// The outcome of an operation.
#[derive(Clone, Debug, PartialEq)]
enum Answer {
    Done(Value),
    Refused(String),
    Unknown(String),
}

/// A client and its requests.
struct Probe {
    client: ProcessClient,
    messages: Messages,
    within: Duration,
}

impl Probe {
    async fn perform(&mut self, op: &Op) -> Answer {
        let deadline = Instant::now() + CLIENT_WITHIN;
        let mut failed = 0;
        while let Err(failure) = self.client.connect(self.within).await {
            // A client that only needs more time has not failed.
            failed += u32::from(!matches!(failure, Failure::NotSent(_)));
            if Instant::now() > deadline || failed >= TRIES {
                return Answer::Unknown(words(&failure));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let response = match self.client.call(op.call.clone(), self.within).await {
            Ok(response) => response,
            Err(failure) => return Answer::Unknown(words(&failure)),
        };
        match self.messages.proceed(op, &[response]) {
            Ok(Next::Done(output)) => Answer::Done(output),
            Ok(Next::Failed(cause)) => Answer::Refused(cause.text),
            Ok(Next::Ask(..)) => Answer::Unknown("it would take another request".to_owned()),
            Err(bad) => Answer::Unknown(bad.to_string()),
        }
    }

    /// Repeats an operation until it succeeds, for as long as a store may need to recover.
    async fn eventually(&mut self, op: &Op) -> Result<Value, String> {
        let deadline = Instant::now() + RECOVERS_WITHIN;
        loop {
            match self.perform(op).await {
                Answer::Done(output) => return Ok(output),
                Answer::Refused(why) | Answer::Unknown(why) if Instant::now() > deadline => return Err(why),
                _ => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    }
}

fn words(failure: &Failure) -> String {
    match failure {
        Failure::NotSent(why) | Failure::Broken(why) | Failure::Indefinite { text: why, .. } => why.clone(),
        Failure::Deadline => "there was no answer in time".to_owned(),
        Failure::Status { message, .. } => message.clone(),
    }
}

struct Exam<'a> {
    world: ProcessWorld<'a>,
    cluster: &'a Cluster,
    file: &'a SystemFile,
    within: Duration,
    /// Number of clients so far, which gives each its own number and its own values.
    clients: u32,
    wrong: u32,
}

impl Exam<'_> {
    fn report(&mut self, result: Result<(), String>, what: &str) -> bool {
        match &result {
            Ok(()) => answer!("ok     {what}"),
            Err(wrong) if what.is_empty() => answer!("wrong  {wrong}"),
            Err(wrong) => answer!("wrong  {what}: {wrong}"),
        }
        self.wrong += u32::from(result.is_err());
        result.is_ok()
    }

    fn probe(&mut self, workload: Workload, node: NodeId) -> Probe {
        let lane = Lane {
            index: self.clients,
            count: 1_000,
        };
        self.clients += 1;
        Probe {
            client: self.world.honest_client(lane.index, node),
            messages: Messages::new(workload, MessageSettings::default(), lane),
            within: self.within,
        }
    }

    async fn workload(&mut self, workload: Workload) {
        let nodes = self.cluster.hosts();
        if let ClientKind::Etcd(_) = self.file.client {
            answer!("ok     {workload}: etcd's API, which `tribunal run` tries itself");
            return;
        }
        for node in &nodes {
            let mut probe = self.probe(workload, *node);
            let result = functions(&mut probe, workload, self.file, *node).await;
            if !self.report(result, &format!("{workload} through {node}")) {
                // The next nodes would mostly show the same problem.
                return;
            }
        }
        if !matches!(workload, Workload::Register | Workload::Set) {
            return;
        }
        let Nodes::Started(_) = self.file.nodes else {
            answer!("       nodes that run already are neither paused nor restarted");
            return;
        };
        let result = self.refusals(workload, &nodes).await;
        if self.report(
            result,
            &format!("{workload} while a node is paused: what is refused is not done"),
        ) {
            let result = self.restart(workload, &nodes).await;
            self.report(
                result,
                &format!("{workload} after all nodes were killed and started again"),
            );
        }
    }

    /// Writes while each node is paused. A write that is refused must never be visible.
    async fn refusals(&mut self, workload: Workload, nodes: &[NodeId]) -> Result<(), String> {
        let mut refused = Vec::new();
        for paused in nodes {
            let pause = Fault::Pause {
                select: Select::Nodes { nodes: vec![*paused] },
            };
            let mut target = self.cluster.target();
            let started = target.start(&pause, &[*paused]).await;
            let through: BTreeSet<NodeId> = [*paused, *nodes.last().unwrap_or(paused)].into();
            for node in through {
                let mut probe = self.probe(workload, node);
                let key = format!("paused-{paused}-{node}");
                let write = probe.messages.write(&key);
                if let Answer::Refused(why) = probe.perform(&write).await {
                    refused.push((key, write, why));
                }
            }
            let stopped = target.stop(&pause, &[*paused]).await;
            started.and(stopped).map_err(|error| error.to_string())?;
        }
        let mut probe = self.probe(workload, nodes[0]);
        for (key, write, why) in refused {
            let read = probe.messages.read(&key);
            let output = probe.eventually(&read).await?;
            if shows(&output, value_of(&write)) {
                return Err(format!(
                    "{} was answered by {why:?}, a definite error, and took effect all the same; answer with code 0 unless it is \
                     certain that nothing was and will be done",
                    write.function
                ));
            }
        }
        Ok(())
    }

    async fn restart(&mut self, workload: Workload, nodes: &[NodeId]) -> Result<(), String> {
        let mut probe = self.probe(workload, nodes[0]);
        let write = probe.messages.write("restarted");
        probe.eventually(&write).await?;
        let kill = Fault::Kill {
            select: Select::Nodes { nodes: nodes.to_vec() },
        };
        let mut target = self.cluster.target();
        let killed = target.start(&kill, nodes).await;
        let started = target.stop(&kill, nodes).await;
        killed.and(started).map_err(|error| error.to_string())?;
        let ready = target.wait_until_ready(RECOVERS_WITHIN).await;
        ready.map_err(|error| error.to_string())?;
        for node in nodes {
            let mut probe = self.probe(workload, *node);
            let read = probe.messages.read("restarted");
            let output = probe
                .eventually(&read)
                .await
                .map_err(|why| format!("{node} does not serve: {why}"))?;
            if !shows(&output, value_of(&write)) {
                return Err(format!(
                    "a write that was acknowledged before is gone through {node}; does the store sync before it answers?"
                ));
            }
        }
        Ok(())
    }
}

fn value_of(write: &Op) -> &Value {
    write.input.get("value").unwrap_or(&Value::Null)
}

/// Returns true if a read shows a written value: its output is the value, or a list that contains it.
fn shows(output: &Value, value: &Value) -> bool {
    match output {
        Value::List(list) => list.contains(value),
        other => other == value,
    }
}

/// Tests each function of a workload through one node, without concurrent requests.
async fn functions(probe: &mut Probe, workload: Workload, file: &SystemFile, node: NodeId) -> Result<(), String> {
    let key = format!("doctor-{node}");
    let done = |op: &Op, answer: Answer| match answer {
        Answer::Done(output) => Ok(output),
        Answer::Refused(why) | Answer::Unknown(why) => Err(format!("{} was not done: {why}", op.function)),
    };
    let has = |name: &str| {
        file.functions()
            .get(&workload)
            .is_some_and(|functions| functions.contains(name))
    };
    let read = probe.messages.read(&key);
    let before = done(&read, probe.perform(&read).await)?;
    if workload == Workload::Register && !before.is_null() {
        return Err(format!(
            "a key that was never written holds {before}; answer with error 20 or the value null"
        ));
    }
    let write = probe.messages.write(&key);
    done(&write, probe.perform(&write).await)?;
    let after = done(&read, probe.perform(&read).await)?;
    let (value, number) = (value_of(&write), |value: &Value| value.as_int().unwrap_or_default());
    let is_right = match workload {
        Workload::Counter => number(&after) == number(&before) + 1,
        Workload::UniqueIds => after != before,
        Workload::Append | Workload::Bank => after != before,
        _ => shows(&after, value),
    };
    if !is_right {
        let hint = match (&after, value) {
            (Value::Text(text), Value::Int(number)) if *text == number.to_string() => {
                ": that is a text, not the number"
            }
            _ => "",
        };
        return Err(format!(
            "{} answered {after} after {} of {value}{hint}",
            read.function, write.function
        ));
    }
    if !has("cas") {
        return Ok(());
    }
    let expect = number(value);
    let swap = probe.messages.swap(&key, expect);
    done(&swap, probe.perform(&swap).await)?;
    // The register holds another value after the first swap, so the same comparison must fail.
    let again = probe.messages.swap(&key, expect);
    match probe.perform(&again).await {
        Answer::Refused(_) => {}
        answer => {
            return Err(format!(
                "a cas whose `from` is not the value must be answered by error 22, not {answer:?}"
            ));
        }
    }
    let held = done(&read, probe.perform(&read).await)?;
    match held == *value_of(&swap) {
        true => Ok(()),
        false => Err(format!("read answered {held} after a cas to {}", value_of(&swap))),
    }
}
