// Draws the rows above the clients: the axis, findings, faults, the leader and the nodes.

/** @import { Fault, Line, Run } from "./data.js" */
/** @import { Plot, Target } from "./plot.js" */
/** @import { View } from "./view.js" */
import { moment } from "./data.js";
import { draw, plural, roundStep } from "./dom.js";
import { CHARACTER_WIDTH, fit } from "./plot.js";

const ROW = 19;

/** Maximum number of rows for faults that overlap. */
const FAULT_ROWS_MAX = 5;

/** Maximum number of nodes with a row, so that the clients keep most of the window. */
const NODE_ROWS_MAX = 7;

/** @type {(run: Run, period: {from: number, to: number}) => string} */
const during = (run, { from, to }) => `from ${moment(run, from)} to ${moment(run, to)}`;

/**
 * Draws the time axis, and returns the positions of its ticks.
 * @param {Plot} plot
 * @param {Run} run
 */
export function drawAxis(plot, run) {
  const top = plot.row("", 18);
  const step = roundStep(Math.max(((plot.to - plot.from) * 80) / (plot.right - plot.left), run.timed ? 1 : 1000));
  const digits = Math.max(0, 6 - Math.floor(Math.log10(step)));
  const ticks = [];
  for (let time = Math.ceil(plot.from / step) * step; time <= plot.to; time += step) {
    const [x, text] = [Math.round(plot.x(time)) + 0.5, moment(run, time, digits)];
    if (x + text.length * 6 < plot.right) draw(plot.labels, "text", { class: "tick", x: x + 4, y: top + 13 }, text);
    ticks.push(x);
  }
  return ticks;
}

/**
 * @param {Plot} plot
 * @param {View} view
 */
export function drawFindings(plot, view) {
  const { findings } = view.run;
  if (findings.length === 0) return;
  const top = plot.row("findings", ROW, (x) => {
    const one = plot.nearest(findings, x, ({ at }) => [at, at]);
    return one && { text: `Finding ${findings.indexOf(one) + 1}: ${one.summary}`, finding: findings.indexOf(one) };
  });
  const shown = findings.filter(({ at }) => plot.shows({ from: at, to: at }));
  for (const one of shown) {
    const className = one === view.finding ? "flag current" : "flag";
    draw(plot.marks, "path", { class: className, d: `M${plot.x(one.at)} ${top + 15}l-5 -10h10z` });
  }
  if (!view.finding || !shown.includes(view.finding)) return;
  const x = plot.x(view.finding.at);
  const others = shown.filter((one) => one !== view.finding).map((one) => plot.x(one.at));
  const before = x - Math.max(plot.left, ...others.filter((other) => other < x - 8));
  const after = Math.min(plot.right, ...others.filter((other) => other > x + 8)) - x;
  const text = fit(`${view.state.finding + 1}. ${view.finding.summary}`, Math.max(before, after) - 22);
  const start =
    after >= before || after > text.length * CHARACTER_WIDTH + 22 ? x + 14 : x - 14 - text.length * CHARACTER_WIDTH;
  draw(plot.labels, "text", { class: "label guilty", x: start, y: top + 14 }, text);
}

/**
 * @param {Plot} plot
 * @param {Run} run
 */
export function drawFaults(plot, run) {
  /** @type {Fault[][]} */
  const rows = [];
  for (const fault of run.faults.filter((fault) => plot.shows(fault))) {
    const free = rows.find((row) => (row.at(-1)?.to ?? 0) <= fault.from) ?? rows[FAULT_ROWS_MAX - 1];
    if (free) free.push(fault);
    else rows.push([fault]);
  }
  for (const row of rows) {
    const top = plot.row(row === rows[0] ? "faults" : "", ROW, (x) => {
      const fault = plot.nearest(row, x, ({ from, to }) => [from, to]);
      if (!fault) return undefined;
      const effect = fault.effective ? "" : "Its effect was not confirmed.\n";
      return { text: `${fault.name} ${during(run, fault)}\n${effect}${fault.detail}`, range: [fault.from, fault.to] };
    });
    for (const fault of row) {
      const names = [
        fault.name,
        fault.name.replace(/ \(.*/, ""),
        fault.name.replace(/ .*/, ""),
        fault.name.replace(/[ -].*/, ""),
      ];
      plot.box(fault, `fault${fault.effective ? "" : " unconfirmed"}`, [top + 1, ROW - 3], names);
    }
  }
}

/**
 * @param {Plot} plot
 * @param {Run} run
 */
export function drawLeaders(plot, run) {
  if (run.leaders.length === 0) return;
  /** @param {{node: number, term: number | null}} leader */
  const name = ({ node, term }) => (term === null ? `n${node}` : `n${node}, term ${term}`);
  const top = plot.row("leader", ROW, (x) => {
    const leader = plot.nearest(run.leaders, x, ({ from, to }) => [from, to]);
    return leader && { text: `Leader: ${name(leader)}, ${during(run, leader)}`, range: [leader.from, leader.to] };
  });
  for (const leader of run.leaders) {
    plot.box(leader, "leads", [top + 1, ROW - 3], [name(leader), `n${leader.node}`]);
  }
}

/**
 * Draws the states of each node, a tick for each of its log lines, and a diamond for each notable line.
 * @param {Plot} plot
 * @param {View} view
 * @param {Line[]} lines
 */
export function drawNodes(plot, view, lines) {
  const { run } = view;
  const notable = new Set(view.finding?.lines);
  const height = run.lines.length > 0 ? ROW + 2 : ROW - 3;
  const nodes = relevantNodes(plot, view);
  for (const { id, states } of nodes) {
    const periods = states.map((state, index) => ({ ...state, to: states[index + 1]?.from ?? run.end }));
    const partitions = run.faults.filter((fault) => fault.group === "partition" && fault.nodes.includes(id));
    const own = lines.filter((line) => line.node === id);
    const marked = own.filter((line) => notable.has(line.index));
    /** @type {(x: number, y: number) => Target | undefined} */
    const find = (x, y) => {
      /** @param {Line[]} some */
      const near = (some) => plot.nearest(some, x, ({ at }) => [at, at]);
      const line = y > top + 10 ? (near(marked) ?? near(own)) : undefined;
      if (line) return { text: `n${id} at ${moment(run, line.at)}\n${line.text}`, line };
      const period = plot.nearest(periods, x, ({ from, to }) => [from, to]);
      return period && { text: `n${id}: ${period.state} ${during(run, period)}\n${period.detail}` };
    };
    const top = plot.row(`n${id}`, height, find);
    for (const period of periods) {
      plot.box(period, `state ${period.state}`, [top + 1, 13], period.state === "up" ? [] : [period.state]);
    }
    for (const fault of partitions) {
      for (const up of periods.filter(({ state }) => state === "up")) {
        const both = { from: Math.max(up.from, fault.from), to: Math.min(up.to, fault.to) };
        if (both.from < both.to) plot.box(both, "state partitioned", [top + 1, 13], ["partitioned"]);
      }
    }
    for (const level of [0, 1, 2]) {
      const columns = new Set(own.filter((line) => line.level === level).map((line) => Math.round(plot.x(line.at))));
      const path = [...columns].map((x) => `M${x} ${top + 15}v5`).join("");
      draw(plot.marks, "path", { class: `logged level-${level}`, d: path });
    }
    for (const { at } of marked) {
      draw(plot.marks, "path", { class: "notable", d: `M${plot.x(at)} ${top + 12}l5 5l-5 5l-5 -5z` });
    }
  }
  if (nodes.length === run.nodes.length) return;
  const note = `${plural(run.nodes.length - nodes.length, "more node")}; select one in the node filter`;
  draw(plot.labels, "text", { class: "tick", x: plot.left + 4, y: plot.row("", 16) + 12 }, note);
}

/**
 * Returns the nodes that get a row. If there are too many, it prefers the selected node, then those of the finding,
 * and then those with a fault in the range.
 * @param {Plot} plot
 * @param {View} view
 */
function relevantNodes(plot, { run, state, finding }) {
  const ofFinding = finding?.operations.map((index) => run.operations[index]?.node) ?? [];
  const ofFaults = run.faults.filter((fault) => plot.shows(fault)).flatMap((fault) => fault.nodes);
  const all = new Set(run.nodes.map(({ id }) => id));
  const ranked = [...new Set([state.node, ...ofFinding, ...ofFaults, ...all])].filter((id) => all.has(id ?? -1));
  return run.nodes.filter(({ id }) => ranked.indexOf(id) < NODE_ROWS_MAX);
}
