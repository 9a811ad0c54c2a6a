// Makes run directories with the `tribunal` binary, from an invented history and invented logs.

import { execFile, spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { promisify } from "node:util";

export const HOSTILE = `</script><img src=x onerror=alert(1)>"'&{{ 7*7 }}\u001b[2J\u202e`;

/** Runs `tribunal`, which must exit with one of `codes`. */
function tribunal(words, codes) {
  const { status, stderr, error } = spawnSync(process.env.TRIBUNAL, words, { encoding: "utf8" });
  if (!codes.includes(status)) throw new Error(`tribunal ${words.join(" ")}: ${error ?? stderr}`);
}

/** Returns the page in a directory. That of a run is regenerated if the directory has its history. */
export function regenerate(dir) {
  if (!existsSync(join(dir, "report.json"))) return resolve(dir, "index.html");
  const hasHistory = ["history.jsonl", "history.jsonl.gz"].some((name) => existsSync(join(dir, name)));
  if (hasHistory) tribunal(["report", dir], [0]);
  return resolve(dir, "report.html");
}

/** Runs a command that writes one report, and returns the path of the page. */
export function reportOf(scratch, name, words) {
  const runs = mkdtempSync(join(scratch, "runs-"));
  tribunal([...words, "--runs-dir", runs], [0, 1]);
  return join(realpathSync(join(runs, name, "latest")), "report.html");
}

/** Runs `tribunal demo` on a real cluster in the background, and returns the path of the page. */
export async function demoReport(scratch) {
  const runs = mkdtempSync(join(scratch, "runs-"));
  await promisify(execFile)(process.env.TRIBUNAL, ["demo", "--quiet", "--runs-dir", runs]);
  return join(realpathSync(join(runs, "demo", "latest")), "report.html");
}

/** Checks a history in another tool's format, and returns the path of the page. */
export function checkRows(scratch, name, rows, ...flags) {
  const file = join(mkdtempSync(join(scratch, "history-")), name);
  writeFileSync(file, rows.map((row) => `${JSON.stringify(row)}\n`).join(""));
  return reportOf(scratch, "check", ["check", file, ...flags]);
}

/**
 * Returns the rows of 3,000 adds in 12 seconds by twelve clients, and a read. Every tenth add fails, and of the others
 * those of the odd clients are lost. The nemesis has one row for the start of a cut at 3 s, and one for its end at 5 s.
 */
export function lossySet() {
  const row = (process, type, f, value, seconds) => ({ process, type, f, value, time: Math.round(seconds * 1e9) });
  const rows = [row("nemesis", "info", "start-cut", "n1", 3), row("nemesis", "info", "stop-cut", null, 5)];
  const kept = [];
  for (let value = 0; value < 3000; value++) {
    const [client, at, fails] = [value % 12, 1 + value / 250, value % 10 === 0];
    rows.push(row(client, "invoke", "add", value, at), row(client, fails ? "fail" : "ok", "add", value, at + 0.001));
    if (!fails && client % 2 === 0) kept.push(value);
  }
  rows.push(row(12, "invoke", "read", null, 14), row(12, "ok", "read", kept, 14.1));
  return rows.sort((one, other) => one.time - other.time);
}

/**
 * Returns a history of 10 seconds in which six clients take turns to write and read four registers.
 *
 * n1 is isolated from 4 s to 6 s, and n2 becomes leader at 4.8 s. A write of client 0 times out, and the client goes on
 * as client 6. If `fails` is set, the first read of k1 after 5 s and the first of k2 after 8 s are stale.
 */
export function history({ fails = true, operations = 1000 } = {}) {
  const events = [];
  const add = (seconds, type, fields) => events.push({ type, time_ns: Math.round(seconds * 1e9), ...fields });
  for (const node of ["n1", "n2", "n3"]) add(0, "node", { node, incarnation: 0, state: "ready", detail: "" });
  add(0, "leader", { node: "n1", term: 1 });
  add(4.8, "leader", { node: "n2", term: 2 });
  const select = { who: "nodes", nodes: ["n1"] };
  const isolate = { step: 0, kind: "isolate", fault: { kind: "isolate", select, direction: "both" }, nodes: ["n1"] };
  for (const [at, action] of [
    [4, "start"],
    [4.1, "effective"],
    [6, "stop"],
  ]) {
    add(at, "nemesis", { ...isolate, action, detail: HOSTILE });
  }
  for (const [at, state] of [
    [1, "paused"],
    [2, "resumed"],
    [6.5, "killed"],
    [7.5, "started"],
    [8.5, "ready"],
  ]) {
    add(at, "node", { node: "n3", incarnation: 0, state, detail: "" });
  }
  const values = [[null], [null], [null], [null]];
  const staleAfter = fails ? { k1: 5, k2: 8 } : {};
  const processes = [0, 1, 2, 3, 4, 5];
  for (let index = 0; index < operations; index++) {
    const [at, client, key] = [(10 * index) / operations, index % 6, `k${index % 4}`];
    const [process, written, end] = [processes[client], values[index % 4], at + 6 / operations];
    const invoke = (name, input) => add(at, "invoke", { process, node: `n${(client % 3) + 1}`, function: name, input });
    if (process === 0 && at >= 3) {
      invoke("write", { key, value: -1 });
      add(end, "info", { process, cause: { code: "timeout", text: HOSTILE } });
      processes[0] = 6;
    } else if (index % 8 < 4) {
      invoke("write", { key, value: index });
      add(end, "ok", { process, revision: index + 1 });
      written.push(index);
    } else {
      const isStale = at >= staleAfter[key] && delete staleAfter[key];
      invoke("read", { key });
      add(end, "ok", { process, output: written.at(isStale ? -2 : -1) });
    }
  }
  add(10, "phase", { phase: "end" });
  return jsonLines(events);
}

function jsonLines(events) {
  events.sort((one, other) => one.time_ns - other.time_ns);
  const rows = [
    { format: "tribunal-history", version: 4 },
    ...events.map(({ type, ...rest }, seq) => ({ type, seq, ...rest })),
  ];
  return `${rows.map((row) => JSON.stringify(row)).join("\n")}\n`;
}

/**
 * Returns a history of list appends whose finding is a cycle of `size` transactions: each reads one key as empty and
 * appends to the next. Right after that, their clients and 20 others append to the same keys.
 */
export function cycle(size) {
  const events = [];
  const transaction = (process, from, to, steps) => {
    const time = (seconds) => Math.round(seconds * 1e9) + process;
    events.push({ type: "invoke", time_ns: time(from), process, node: "n1", function: "txn", input: steps });
    events.push({ type: "ok", time_ns: time(to), process, output: steps });
  };
  for (let client = 0; client < size + 20; client++) {
    const key = (offset) => `k${(client + offset) % size}`;
    const steps = [
      ["r", key(0), []],
      ["append", key(1), client],
    ];
    if (client >= 20) transaction(client, 1, 1.002, steps);
    transaction(client, 1.003, 1.04, [["append", key(0), 100 + client]]);
  }
  return jsonLines(events);
}

/** Returns stamped logs for that history: `heartbeats` common lines for each node, and a few rare ones. */
export function logs(heartbeats = 100) {
  const common = Array.from({ length: heartbeats }, (_, index) => [
    (10 * index) / heartbeats,
    `2026-01-01T12:00:00Z INFO sent heartbeat ${index} to 127.0.0.1:2380 ${"and waited ".repeat(8)}`,
  ]);
  const rare = {
    n1: [
      [0.9, "WARN slow disk"],
      [5.02, HOSTILE],
    ],
    n2: [[4.79, '{"level":"info","ts":"2026-01-01T12:00:04Z","msg":"8e9e05c52164694d became leader at term 2"}']],
    // Elections far from the violation must not make the one that matters look common.
    n3: [[9, "ERROR compaction failed"], ...[0, 1, 6, 7, 8, 9].map((at) => [at + 0.1, "3f became leader at term 1"])],
  };
  const stamped = (lines) =>
    lines.sort(([one], [other]) => one - other).map(([at, text]) => `${at.toFixed(6)} ${text}\n`);
  const files = Object.entries(rare).map(([node, lines]) => [
    `nodes/${node}/log.stamped`,
    stamped([...common, ...lines]).join(""),
  ]);
  return Object.fromEntries(files);
}

/** Checks a history, adds files to its run directory, and returns the path of the page. */
export function makeRun(scratch, text, files = {}, spec = "register") {
  const source = join(mkdtempSync(join(scratch, "history-")), "history.jsonl");
  writeFileSync(source, text);
  const page = reportOf(scratch, "check", ["check", "--spec", spec, source]);
  const dir = dirname(page);
  const report = JSON.parse(readFileSync(join(dir, "report.json"), "utf8"));
  for (const [name, content] of Object.entries({ ...files, "history.jsonl": text })) {
    mkdirSync(dirname(join(dir, name)), { recursive: true });
    writeFileSync(join(dir, name), content);
    report.files.push(name);
  }
  writeFileSync(join(dir, "report.json"), JSON.stringify(report));
  tribunal(["report", dir], [0]);
  return page;
}
