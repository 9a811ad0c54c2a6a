//! Turns a client program that opens a storage engine itself into a node with clients.
//!
//! An embedded engine has one process, and that process must see the node's disk. So `serve` runs it as the node, and
//! passes it the requests that arrive at the node's address, one at a time. Each client is a `connect` process. Kills,
//! restarts, logs and `doctor` then work as for any server.

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, Read as _, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use serde_json::{Value, json};
use tribunal_maelstrom::{Body, Message};

/// The first argument of both programs.
pub const VERB: &str = "__embedded";

/// The variable from which `serve` takes the workload. The engine starts before any client could name it.
pub(crate) const WORKLOAD_VARIABLE: &str = "TRIBUNAL_WORKLOAD";

/// Maximum length of a message, in bytes.
const LINE_BYTES_MAX: u64 = 64 << 20;

/// Runs `serve ADDRESS PROGRAM...` or `connect ADDRESS`, and returns the exit code.
///
/// # Errors
/// Returns an error if the program does not start or rejects `init`, or the address cannot be used.
pub fn main(words: &[OsString]) -> io::Result<u8> {
    match words {
        [role, address, program, arguments @ ..] if role == "serve" => {
            serve(&address.to_string_lossy(), Command::new(program).args(arguments))
        }
        [role, address] if role == "connect" => run_client(&address.to_string_lossy()).map(|()| 0),
        _ => Err(io::Error::other("this command is started by Tribunal, not by hand")),
    }
}

/// Returns the next line with its line break, or an error at the end of the input.
fn read_line(input: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    input.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    match line.last() {
        Some(b'\n') => Ok(line),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

fn exchange(input: &mut impl Write, output: &mut impl BufRead, request: &[u8]) -> io::Result<Vec<u8>> {
    input.write_all(request)?;
    read_line(output)
}

fn serve(address: &str, program: &mut Command) -> io::Result<u8> {
    let mut child = (program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn())
        .map_err(|error| io::Error::other(format!("cannot execute {:?}: {error}", program.get_program())))?;
    let mut input = child.stdin.take().expect("it is piped");
    let mut output = BufReader::new(child.stdout.take().expect("it is piped"));
    let mut body = Body::init("n1", ["n1".to_owned()]).with("msg_id", 0);
    if let Ok(workload) = std::env::var(WORKLOAD_VARIABLE) {
        body = body.with("workload", workload);
    }
    let init = Message::new("c0", "n1", body);

    // Without a response, the program has exited, and its own last message says why.
    if let Ok(line) = exchange(&mut input, &mut output, init.to_line().as_bytes()) {
        let response: Value = serde_json::from_slice(&line).unwrap_or_default();
        if response["body"]["type"] != "init_ok" {
            let text = response["body"]["text"].as_str().map_or(&line[..], str::as_bytes);
            let text = tribunal_maelstrom::excerpt(text.trim_ascii());
            return Err(io::Error::other(format!(
                "the program responded to `init` with: {text}"
            )));
        }
        // The open port shows that the engine has recovered.
        let listener = TcpListener::bind(address)?;
        let pipes = Arc::new(Mutex::new((input, output)));
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let pipes = Arc::clone(&pipes);
                // An error closes the connection, which the client reports.
                thread::spawn(move || relay(&stream, &pipes));
            }
        });
    }
    let status = child.wait()?;
    Ok(status
        .code()
        .or(status.signal().map(|signal| 128 + signal))
        .unwrap_or(1) as u8)
}

fn relay(mut stream: &TcpStream, pipes: &Mutex<(ChildStdin, BufReader<ChildStdout>)>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut requests = BufReader::new(stream);
    loop {
        let request = read_line(&mut requests)?;
        let response = {
            let (input, output) = &mut *pipes.lock().unwrap_or_else(PoisonError::into_inner);
            exchange(input, output, &request)?
        };
        stream.write_all(&response)?;
    }
}

fn run_client(address: &str) -> io::Result<()> {
    let mut connection = None;
    for line in io::stdin().lines() {
        let line = line? + "\n";
        let request: Value = serde_json::from_str(&line)?;
        let own = |mut body: Value| {
            body["in_reply_to"] = request["body"]["msg_id"].clone();
            format!(
                "{}\n",
                json!({"src": request["dest"], "dest": request["src"], "body": body})
            )
            .into_bytes()
        };
        let error = |code: u8, text: &str| own(json!({"type": "error", "code": code, "text": text}));
        let open = || TcpStream::connect(address).and_then(|stream| stream.set_nodelay(true).map(|()| stream));
        let response = if request["body"]["type"] == "init" {
            own(json!({"type": "init_ok"}))
        } else if let Ok(stream) = connection.take().map_or_else(open, Ok) {
            let response = exchange(&mut &stream, &mut BufReader::new(&stream), line.as_bytes());
            connection = response.is_ok().then_some(stream);
            response.unwrap_or_else(|_| error(13, "the engine exited during the request"))
        } else {
            error(11, "the engine is not running")
        };
        io::stdout().write_all(&response)?;
    }
    Ok(())
}
