//! Finds a bug in the toy store with a workload, a check and a fault that are defined here.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fs, io};

use tribunal_runner::{Check, CheckResult, Draw, Fault, FaultKind, History, MessageWorkload, Node, Request};
use tribunal_runner::{Test, TestBuilder};

/// Clients request fencing tokens.
#[derive(Clone)]
struct Tokens;

impl MessageWorkload for Tokens {
    fn name(&self) -> &str {
        "tokens"
    }

    fn next(&mut self, draw: &mut Draw<'_>) -> Request {
        if draw.chance(0.8) {
            Request::write("fence")
        } else {
            Request::read("length")
        }
    }
}

/// No token is issued twice.
struct UniqueTokens;

impl Check for UniqueTokens {
    fn name(&self) -> &str {
        "unique-tokens"
    }

    fn check(&self, history: &History<'_>) -> CheckResult {
        let mut issued = BTreeMap::new();
        for fence in history.successful("fence") {
            let token = fence.output.get("token").expect("a token");
            if let Some(earlier) = issued.insert(token, fence) {
                return CheckResult::violation(format!("Token {token} was issued twice."), [earlier, fence]);
            }
        }
        match issued.len() {
            0 => CheckResult::not_exercised("no token was issued"),
            count => CheckResult::pass(format!("{count} distinct tokens")),
        }
    }
}

/// Deletes the checkpoint of a node while it is down. The store promises to rebuild it.
struct DeleteCheckpoint;

impl Fault for DeleteCheckpoint {
    fn name(&self) -> &str {
        "delete-checkpoint"
    }

    fn during(&self) -> Option<FaultKind> {
        Some(FaultKind::Kill)
    }

    fn start(&self, node: &Node) -> io::Result<String> {
        fs::remove_file(node.data_dir().join("checkpoint"))?;
        Ok("the checkpoint is deleted".to_owned())
    }
}

fn tokens() -> TestBuilder {
    Test::builder()
        .system("store.toml")
        .workload(Tokens)
        .check(UniqueTokens)
        .nemesis("kill")
        .time_limit(Duration::from_secs(10))
}

#[test]
fn tokens_stay_unique_across_restarts() -> anyhow::Result<()> {
    tokens().run()?.assert_passed();
    Ok(())
}

#[test]
fn the_rebuild_of_the_checkpoint_has_a_bug() -> anyhow::Result<()> {
    tokens().fault(DeleteCheckpoint).run()?.assert_violated();
    Ok(())
}
