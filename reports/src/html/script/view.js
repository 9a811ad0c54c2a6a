// The state of the timeline: its range, its filters and its selection. The URL's fragment mirrors it.

/** @import { Finding, Line, Operation, Run } from "./data.js" */
import { outcome } from "./data.js";
import { clamp, words } from "./dom.js";

/**
 * @typedef {object} State
 * @property {number} from
 * @property {number} to
 * @property {number} finding Index of the finding whose operations and log lines are marked.
 * @property {number[]} keys Indexes of the keys to show; all keys if empty.
 * @property {number | null} node
 * @property {string} find Words that operations must contain.
 * @property {string} search Words that log lines must contain.
 * @property {number} level The lowest level of the log lines to show, as an index into `LEVELS`.
 * @property {"clients" | "performance"} chart
 * @property {"logs" | "operations"} tab
 * @property {Operation | null} operation The selected operation.
 * @property {Line | null} line The selected log line.
 */

/** The names of the log levels in the URL and in the filter. */
export const LEVELS = ["", "warning", "error"];

/** The shortest range, in microseconds. */
const RANGE_MIN = 50;

/** Time after which a continuous change, such as a zoom with the wheel, is written to the URL. */
const SETTLE_MS = 200;

export class View {
  /**
   * @param {Run} run
   * @param {() => void} onChange
   */
  constructor(run, onChange) {
    this.run = run;
    this.onChange = onChange;
    this.state = this.parse(location.hash.includes("=") ? "" : location.hash);
    /** The operations and lines that pass the filters, at any time of the run. */
    this.operations = run.operations;
    this.lines = run.lines;
    this.filters = { operations: "", lines: "" };
    this.timer = 0;
    /** @type {[Operation, string][]} The operations that have a finding's label, with their own labels. */
    this.relabeled = [];
    this.filter();
  }

  /** @returns {Finding | undefined} */
  get finding() {
    return this.run.findings[this.state.finding];
  }

  /**
   * Changes the state. A `step` gets an entry in the browser's history.
   * @param {Partial<State>} changes
   * @param {"step" | "continuous" | "from-url"} kind
   */
  update(changes, kind = "continuous") {
    if (kind === "step" && this.timer) this.writeUrl("replaceState");
    const state = { ...this.state, ...changes };
    const range = clamp(state.to - state.from, RANGE_MIN, this.run.end);
    state.from = Math.round(clamp(state.from, 0, this.run.end - range));
    state.to = Math.round(state.from + range);
    this.state = state;
    this.filter();
    clearTimeout(this.timer);
    this.timer = kind === "continuous" ? setTimeout(() => this.writeUrl("replaceState"), SETTLE_MS) : 0;
    if (kind === "step") this.writeUrl("pushState");
    this.onChange();
  }

  /**
   * Multiplies the range by `factor`. The time `fixed` stays where it is on the screen.
   * @param {number} factor
   * @param {number} fixed
   */
  zoom(factor, fixed = this.focus()) {
    const { from, to } = this.state;
    const scale = Math.max(factor, RANGE_MIN / (to - from));
    this.update({ from: fixed - (fixed - from) * scale, to: fixed + (to - fixed) * scale });
  }

  /** @param {number} fraction */
  pan(fraction) {
    const { from, to } = this.state;
    this.update({ from: from + (to - from) * fraction, to: to + (to - from) * fraction });
  }

  /** Returns the time to zoom around: that of the selection or the finding if it is in view, or else the middle. */
  focus() {
    const { from, to, operation, line } = this.state;
    const times = [operation ? (operation.from + operation.to) / 2 : line?.at, this.finding?.at];
    return times.find((time) => time !== undefined && from <= time && time <= to) ?? (from + to) / 2;
  }

  /**
   * Selects an operation or a line, and moves the range if it is not in view.
   * @param {Operation | null} operation
   * @param {Line | null} line
   */
  select(operation, line = null) {
    const { from, to } = this.state;
    const [start, end] = operation ? [operation.from, operation.to] : line ? [line.at, line.at] : [from, to];
    const shift = end < from || start > to ? start - (from + to) / 2 : 0;
    this.update({ operation, line, from: from + shift, to: to + shift, ...(line && { tab: "logs" }) });
  }

  /** Gives the operations of the current finding the labels from its picture, since names such as T1 are its own. */
  relabel() {
    for (const [operation, label] of this.relabeled.splice(0).reverse()) operation.label = label;
    for (const [index, label] of this.finding?.labels ?? []) {
      const operation = this.run.operations[index];
      if (!operation) continue;
      this.relabeled.push([operation, operation.label]);
      operation.label = label;
    }
  }

  filter() {
    const { keys, node, find, search, level, finding } = this.state;
    const filters = {
      operations: JSON.stringify([keys, node, find, finding]),
      lines: JSON.stringify([node, search, level]),
    };
    if (filters.operations !== this.filters.operations) {
      this.relabel();
      const conditions = words(find).map(operationCondition);
      /** @param {Operation} one */
      const passes = (one) =>
        (node === null || one.node === node) &&
        (keys.length === 0 || one.keys.some(([first, end]) => keys.some((key) => first <= key && key < end))) &&
        conditions.every((holds) => holds(one));
      this.operations = this.run.operations.filter(passes);
    }
    if (filters.lines !== this.filters.lines) {
      const matches = matcher(search);
      this.lines = this.run.lines.filter(
        (line) => (node === null || line.node === node) && line.level >= level && matches(`n${line.node} ${line.text}`),
      );
    }
    this.filters = filters;
  }

  /** Returns the operations and lines that pass the filters and are in the range. */
  visible() {
    const { from, to } = this.state;
    return {
      operations: this.operations.filter((one) => one.from <= to && from <= one.to),
      lines: this.lines.filter((line) => from <= line.at && line.at <= to),
    };
  }

  /**
   * Adds the finding's operations in the range, which the chart marks whatever the filters are.
   * @param {Operation[]} operations
   */
  withFinding(operations) {
    const { from, to } = this.state;
    const own = this.finding?.operations.flatMap((index) => this.run.operations[index] ?? []) ?? [];
    const missing = own.filter((one) => one.from <= to && from <= one.to && !operations.includes(one));
    return missing.length === 0
      ? operations
      : [...operations, ...missing].sort((one, other) => one.index - other.index);
  }

  /**
   * Returns the state that a URL's fragment describes. Without a range, that is the context of a finding.
   * @param {string} fragment
   * @returns {State}
   */
  parse(fragment) {
    const { run } = this;
    const parameters = new URLSearchParams(fragment.replace(/^#/, "").replace(/^finding-/, "finding="));
    /** @param {string} name */
    const number = (name) => {
      const value = Number.parseFloat(parameters.get(name)?.replace(/^n/, "") ?? "");
      return Number.isFinite(value) ? value : null;
    };
    const index = clamp(Math.floor(number("finding") ?? 1), 1, run.findings.length) - 1;
    const finding = run.findings[index];
    const [from, to, seq] = [number("from"), number("to"), number("op")];
    const hasRange = from !== null && to !== null && from < to;
    const named = parameters.getAll("key").map((key) => run.keys.indexOf(key));
    const line = run.lines[number("line") ?? -1] ?? null;
    const isContext = !hasRange && finding !== undefined;
    const guilty = isContext && !line ? run.operations[finding.guilty[0] ?? -1] : undefined;
    const range = hasRange ? { from: from * 1e6, to: to * 1e6 } : (finding ?? { from: 0, to: run.end });
    // A whole run has too many operations to read, so a page without findings opens on the summary charts.
    const wantsPerformance = parameters.get("chart") === "performance" || (!finding && !hasRange && seq === null);
    const margin = (range.to - range.from) / 20;
    return {
      from: isContext && line ? Math.min(range.from, line.at - margin) : range.from,
      to: isContext && line ? Math.max(range.to, line.at + margin) : range.to,
      finding: index,
      keys: isContext && named.length === 0 ? finding.keys : named.filter((key) => key >= 0),
      node: number("node"),
      find: parameters.get("find") ?? "",
      search: parameters.get("search") ?? "",
      level: Math.max(LEVELS.indexOf(parameters.get("level") ?? ""), 0),
      chart: run.timed && wantsPerformance ? "performance" : "clients",
      tab: run.lines.length === 0 || parameters.get("tab") === "operations" ? "operations" : "logs",
      operation: (seq === null ? guilty : run.operations.find((one) => one.seq === seq)) ?? null,
      line,
    };
  }

  /** @param {"pushState" | "replaceState"} method */
  writeUrl(method) {
    const { state, run } = this;
    this.timer = 0;
    const parameters = [
      ["finding", run.findings.length > 0 ? state.finding + 1 : ""],
      ["from", state.from / 1e6],
      ["to", state.to / 1e6],
      ...state.keys.map((key) => ["key", run.keys[key]]),
      ["node", state.node === null ? "" : `n${state.node}`],
      ["find", state.find],
      ["search", state.search],
      ["level", LEVELS[state.level]],
      ["chart", state.chart === "performance" ? state.chart : ""],
      ["tab", state.tab === "operations" && run.lines.length > 0 ? state.tab : ""],
      ["op", state.operation?.seq ?? ""],
      ["line", state.line?.index ?? ""],
    ];
    const given = parameters.filter(([, value]) => value !== "").map((pair) => pair.map(String));
    history[method](null, "", `#${new URLSearchParams(given)}`);
  }
}

/** Returns a test for whether a text contains all words of a search, in any order and case. @param {string} search */
function matcher(search) {
  const wanted = words(search);
  return (/** @type {string} */ text) => wanted.every((word) => text.toLowerCase().includes(word));
}

/**
 * Returns the test for one word of the operations' filter. An outcome or a client selects exactly the operations that
 * have it. Any other word is looked for in the text, where a number matches only as a whole: `k1` is not `k12`.
 * @param {string} word
 * @returns {(one: Operation) => boolean}
 */
function operationCondition(word) {
  if (["succeeded", "ok", "failed", "indeterminate"].includes(word))
    return (one) => outcome(one) === word || one.result === word;
  if (/^client \d+$/.test(word)) return (one) => `client ${one.client}` === word;
  const escaped = word.replace(/[^\w\s]/g, "\\$&");
  const pattern = new RegExp(
    `${/^\d/.test(word) ? "(?<!\\d)" : ""}${escaped}${/\d$/.test(word) ? "(?!\\d)" : ""}`,
    "i",
  );
  return (one) => pattern.test(`client ${one.client} ${one.nodeName} ${outcome(one)} ${one.label} ${one.error}`);
}
