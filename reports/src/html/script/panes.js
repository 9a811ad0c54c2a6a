// The panes under the chart: the list of log lines or operations in the range, and the details of the selection.

/** @import { Chart } from "./chart.js" */
/** @import { Line, Operation } from "./data.js" */
/** @import { View } from "./view.js" */
import { length, loadDetails, moment, onNode, outcome } from "./data.js";
import { html, plural, query, words } from "./dom.js";

/** A list that only creates the rows that are scrolled into view. */
export class List {
  /**
   * @param {View} view
   * @param {Chart} chart
   */
  constructor(view, chart) {
    this.view = view;
    this.chart = chart;
    this.scroller = query("#list", HTMLElement);
    this.content = query("#list > div", HTMLElement);
    /** @type {(Line | Operation)[]} */
    this.items = [];
    /** The tab, the range and the filters that selected the items. */
    this.inputs = "";
    /** @type {Line | Operation | null} */
    this.selected = null;
    this.scroller.addEventListener("scroll", () => this.renderRows());
    new ResizeObserver(() => this.renderRows()).observe(this.scroller);
    this.scroller.addEventListener("pointerleave", () => chart.highlight());
  }

  get rowHeight() {
    return Number.parseFloat(getComputedStyle(this.scroller).getPropertyValue("--row"));
  }

  /** @param {{operations: Operation[], lines: Line[]}} visible */
  render(visible) {
    const { state, finding, filters, run } = this.view;
    const showsLogs = state.tab === "logs";
    this.items = showsLogs ? visible.lines : visible.operations;
    // The padding lets the list end with a whole row at its top.
    const padding = this.scroller.clientHeight % this.rowHeight;
    this.content.style.height = `${this.items.length * this.rowHeight + padding}px`;
    this.scroller.dataset.empty = this.items.length > 0 ? "" : `No ${showsLogs ? "log lines" : "operations"} here.`;
    const selected = showsLogs ? state.line : state.operation;
    const inputs = JSON.stringify([state.tab, state.from, state.to, filters]);
    if (inputs !== this.inputs) {
      const first = showsLogs ? run.lines[finding?.lines[0] ?? -1] : run.operations[finding?.operations[0] ?? -1];
      const index = [selected, first].map((item) => (item ? this.items.indexOf(item) : -1)).find((at) => at >= 0);
      this.scroller.scrollTop = ((index ?? 0) - 2) * this.rowHeight;
    } else if (selected && selected !== this.selected) {
      const top = this.items.indexOf(selected) * this.rowHeight;
      const { scrollTop, clientHeight } = this.scroller;
      const isHidden = top < scrollTop || top + this.rowHeight > scrollTop + clientHeight;
      if (top >= 0 && isHidden) this.scroller.scrollTop = top - 2 * this.rowHeight;
    }
    [this.inputs, this.selected] = [inputs, selected];
    this.renderRows();
  }

  renderRows() {
    const { rowHeight, scroller } = this;
    const first = Math.max(Math.floor(scroller.scrollTop / rowHeight) - 2, 0);
    const items = this.items.slice(first, first + Math.ceil(scroller.clientHeight / rowHeight) + 5);
    const rows = items.map((item, index) => {
      const row = "text" in item ? this.lineRow(item) : this.operationRow(item);
      row.style.top = `${(first + index) * rowHeight}px`;
      row.role = "option";
      row.ariaSelected = String(item === this.selected);
      return row;
    });
    this.content.replaceChildren(...rows);
  }

  /** @param {Line} line */
  lineRow(line) {
    const { view } = this;
    const isNotable = view.finding?.lines.includes(line.index);
    const text = html("span", "text", ...highlighted(line.text, view.state.search));
    if (line.omitted > 0) text.prepend(html("i", "", `[after ${plural(line.omitted, "omitted line")}] `));
    const row = this.row(`level-${line.level}${isNotable ? " notable" : ""}`, line.at, `n${line.node}`, text);
    row.onclick = () => view.select(null, line);
    row.onpointerenter = () => this.chart.highlight(line.at);
    return row;
  }

  /** @param {Operation} one */
  operationRow(one) {
    const { view } = this;
    const text = html("span", "text", ...highlighted(one.label, view.state.find));
    text.prepend(html("i", "", `client ${one.client}  `));
    if (one.result !== "ok") text.append(html("i", one.result, `  ${one.result}${one.error && `: ${one.error}`}`));
    const role = view.finding?.guilty.includes(one.index) ? "guilty " : "";
    const isMarked = view.finding?.operations.includes(one.index);
    const row = this.row(role + (isMarked ? "notable" : ""), one.from, one.nodeName, text);
    row.onclick = () => view.select(one);
    row.onpointerenter = () => this.chart.highlight(one.from, one.to);
    return row;
  }

  /** @type {(className: string, at: number, node: string, text: HTMLElement) => HTMLElement} */
  row(className, at, node, text) {
    const time = html("span", "time", moment(this.view.run, at));
    return html("div", `entry ${className}`, time, html("span", "node", node), text);
  }

  /**
   * Selects the item after or before the selected one, also beyond the range. In the list, that is one of the list's kind.
   * @param {1 | -1} direction
   */
  step(direction) {
    const { view, scroller } = this;
    const { tab, operation, line } = view.state;
    const stepsLines = tab === "logs" && (!operation || document.activeElement === scroller);
    /** @type {(Line | Operation)[]} */
    const all = stepsLines ? view.lines : view.operations;
    const current = stepsLines ? line : operation;
    const index = current ? all.indexOf(current) : -1;
    const topmost = this.items[Math.ceil(scroller.scrollTop / this.rowHeight)];
    const next = index >= 0 ? all[index + direction] : (topmost ?? all[0]);
    if (next) "text" in next ? view.select(null, next) : view.select(next);
  }
}

/**
 * Returns a text with the first match of each word of a search marked.
 * @param {string} text
 * @param {string} search
 */
function highlighted(text, search) {
  const matches = words(search).map((word) => ({ start: text.toLowerCase().indexOf(word), size: word.length }));
  const parts = [];
  let done = 0;
  for (const { start, size } of matches.sort((one, other) => one.start - other.start)) {
    if (start < done) continue;
    // The row has room for about one line, and the matches must be in it.
    const before = text.slice(done, start);
    parts.push(before.length > 80 ? `${before.slice(0, 40)} … ${before.slice(-30)}` : before);
    done = start + size;
    parts.push(html("mark", "", text.slice(start, done)));
  }
  return [...parts, text.slice(done)];
}

/** @type {Line | Operation | null} */
let detailed = null;

/**
 * Shows the details of the selected operation or line.
 * @param {View} view
 */
export async function renderDetails(view) {
  const { run } = view;
  const item = view.state.operation ?? view.state.line;
  if (item === detailed) return;
  detailed = item;
  query("#details", HTMLElement).hidden = item === null;
  if (!item) return;
  const [title, list] = [query("#details h3", HTMLElement), query("#details dl", HTMLElement)];
  title.textContent = "text" in item ? `Log line of n${item.node}` : `Operation of client ${item.client}`;
  list.replaceChildren();
  const details = await loadDetails();
  if (item !== detailed) return;
  const [from, to] = "text" in item ? [item.at, item.at] : [item.from, item.to];
  const faults = run.faults.filter((fault) => fault.from <= to && from <= fault.to).map((fault) => fault.name);
  /** @type {[string, string][]} */
  const properties =
    "text" in item
      ? [
          ["Line", details.lines[item.index] ?? item.text],
          ["Time", moment(run, from, 6)],
        ]
      : [
          ["Summary", item.label],
          ["Result", `${outcome(item)}${onNode(item)}${item.completed ? ` after ${length(run, to - from)}` : ""}`],
          ["Error", item.error],
          ...(details.operations[item.index] ?? []),
          ["Sent", moment(run, from, 6)],
          ["Completed", item.completed ? moment(run, to, 6) : "never"],
        ];
  properties.push(["Faults", faults.join(", ")]);
  const given = properties.filter(([, value]) => value);
  list.replaceChildren(...given.flatMap(([name, value]) => [html("dt", "", name), html("dd", "", value)]));
  list.scrollTop = 0;
}
