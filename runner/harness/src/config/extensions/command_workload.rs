//! A workload whose operations a command prints, one JSON object on each line.
//!
//! The command runs before the clients start, so a mistake ends the run early and the command's speed does not affect
//! the test. The operations are dealt to the clients in turn, and none is sent twice.
#![expect(clippy::disallowed_methods, reason = "child processes run in real time")]

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::{Map, Value as Json};
use tribunal_workload::definition::{Demand, GeneratorContext, Profile, Protocol, Workload};
use tribunal_workload::{Draw, Generator, MessageWorkload, Request};

use super::table_workload::{OperationError, WorkloadBase, check_field};
use crate::support::threads::lock;
use crate::support::user_program::UserProgram;

/// Time limit for printing all operations.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// Maximum size of all operations as JSON. Clients stop when they have sent them.
const BYTES_MAX: usize = 256 << 20;

/// Maximum number of distinct types. More of them mean that the command puts data into `type`.
const TYPES_MAX: usize = 1_000;

#[derive(Clone)]
pub(super) struct CommandWorkload {
    command: Vec<OsString>,
    directory: PathBuf,
    base: Arc<WorkloadBase>,
    /// The share of the first client; empty until the workload is prepared.
    printed: Arc<Mutex<ClientOperations>>,
}

impl CommandWorkload {
    pub(crate) fn new(base: WorkloadBase, command: Vec<OsString>, directory: &Path) -> Self {
        let share = ClientOperations {
            base: Arc::new(base),
            lines: Arc::default(),
            next: 0,
            clients: 1,
        };
        Self {
            command,
            directory: directory.to_owned(),
            base: Arc::clone(&share.base),
            printed: Arc::new(Mutex::new(share)),
        }
    }
}

impl Workload for CommandWorkload {
    fn name(&self) -> &str {
        &self.base.name
    }

    fn supports(&self, protocol: Protocol) -> bool {
        protocol == Protocol::Messages
    }

    fn profile(&self) -> Profile {
        lock(&self.printed).profile()
    }

    fn prepare(&self, demand: &Demand) -> Result<(), String> {
        let fill = |word: &OsString| {
            let word = word.to_string_lossy().replace("{seed}", &demand.seed.to_string());
            OsString::from(word.replace("{count}", &demand.operations.to_string()))
        };
        let command: Vec<OsString> = self.command.iter().map(fill).collect();
        let mut program = UserProgram::start("generator", &command, &self.directory)?;
        program.close_input();
        let deadline = Instant::now() + TIME_LIMIT;
        let mut lines = Vec::new();
        let mut types = BTreeSet::new();
        let mut bytes = 0;
        while (lines.len() as u64) < demand.operations && bytes < BYTES_MAX {
            let Some(fields) = program.read::<Map<String, Json>>(deadline)? else {
                break;
            };
            let line = Json::Object(fields.clone()).to_string();
            let invalid = |why| {
                program.error(format_args!(
                    "printed an invalid operation on line {}: {why}",
                    lines.len() + 1
                ))
            };
            types.insert(parse_request(&self.base, fields).map_err(invalid)?.function());
            if types.len() > TYPES_MAX {
                return Err(program.error(format_args!("printed more than {TYPES_MAX} types of operations")));
            }
            bytes += line.len();
            lines.push(line);
        }
        if lines.is_empty() {
            return Err(program.error("printed no operations"));
        }
        let mut printed = lock(&self.printed);
        printed.lines = lines.into();
        printed.clients = demand.clients as usize;
        Ok(())
    }

    fn generator(&self, context: &GeneratorContext) -> Box<dyn Generator> {
        let mut share = lock(&self.printed).clone();
        share.next = context.lane.index as usize;
        share.generator(context)
    }
}

/// Converts a line of the command's output.
fn parse_request(base: &WorkloadBase, mut fields: Map<String, Json>) -> Result<Request, OperationError> {
    let Some(Json::String(function)) = fields.shift_remove("type") else {
        return Err(OperationError::NoType);
    };
    fields
        .into_iter()
        .try_fold(base.empty_request(&function)?, |request, (name, value)| {
            check_field(&name, &value)?;
            Ok(request.with(&name, value))
        })
}

/// The operations of one client: every `clients`-th line, from `next` on.
#[derive(Clone)]
struct ClientOperations {
    base: Arc<WorkloadBase>,
    /// Kept as text, which takes a tenth of the memory of parsed requests.
    lines: Arc<[String]>,
    next: usize,
    clients: usize,
}

impl MessageWorkload for ClientOperations {
    fn name(&self) -> &str {
        &self.base.name
    }

    fn next(&mut self, _: &mut Draw<'_>) -> Request {
        let fields = serde_json::from_str(&self.lines[self.next]).expect("the line was parsed before");
        self.next += self.clients;
        parse_request(&self.base, fields).expect("the line was validated before")
    }

    fn is_exhausted(&self) -> bool {
        self.next >= self.lines.len()
    }

    fn setup(&self) -> Vec<Request> {
        self.base.setup.clone()
    }

    fn final_reads(&self) -> Vec<Request> {
        self.base.last.clone()
    }
}
