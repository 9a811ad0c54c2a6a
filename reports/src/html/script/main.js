// Starts the page: connects the timeline's parts with its controls, the keyboard and the URL.

/** @import { Run } from "./data.js" */
import { Chart, withMargin } from "./chart.js";
import { length, loadRun, moment } from "./data.js";
import { plural, query } from "./dom.js";
import { List, renderDetails } from "./panes.js";
import { connectTrace } from "./trace.js";
import { LEVELS, View } from "./view.js";

class Timeline {
  /** @param {Run} run */
  constructor(run) {
    this.section = query("#timeline", HTMLElement);
    this.section.classList.add("ready");
    this.frame = 0;
    this.view = new View(run, () => this.schedule());
    this.chart = new Chart(this.view);
    this.list = new List(this.view, this.chart);
    this.key = query("#timeline [name=key]", HTMLSelectElement);
    this.node = query("#timeline [name=node]", HTMLSelectElement);
    this.level = query("#timeline [name=level]", HTMLSelectElement);
    this.find = query("#timeline [name=find]", HTMLInputElement);
    this.search = query("#timeline [name=search]", HTMLInputElement);
    /** The entry of the key filter for the keys of a finding that has several. */
    this.severalKeys = new Option("", "several");
    this.fillFilters();
    this.listen();
    if (location.hash.includes("=")) this.follow(location.hash, "from-url");
    else this.render();
    requestAnimationFrame(() => setTimeout(() => performance.mark("timeline-drawn")));
  }

  fillFilters() {
    const { keys, operations, nodes } = this.view.run;
    const { compare } = new Intl.Collator("en", { numeric: true });
    const options = keys.map((key, index) => ({ key, index })).sort((one, other) => compare(one.key, other.key));
    this.key.add(this.severalKeys);
    for (const { key, index } of options.slice(0, 2000)) this.key.add(new Option(key, String(index)));
    this.key.hidden = keys.length === 0;
    const named = operations.filter((one) => one.nodeName);
    const ids = new Set([...nodes.map((node) => node.id), ...named.map((one) => one.node)]);
    for (const id of [...ids].sort((one, other) => one - other)) this.node.add(new Option(`n${id}`, String(id)));
    this.node.hidden = ids.size < 2;
    query("#timeline .charts", HTMLElement).hidden = !this.view.run.timed;
  }

  schedule() {
    this.section.ariaBusy = "true";
    this.frame ||= requestAnimationFrame(() => this.render());
  }

  render() {
    cancelAnimationFrame(this.frame);
    this.frame = 0;
    const { view } = this;
    const { run, state } = view;
    const visible = view.visible();
    renderDetails(view);
    this.chart.render(visible);
    this.list.render(visible);

    const isListed = state.keys.length < 2 && this.key.querySelector(`[value="${state.keys[0] ?? ""}"]`);
    this.severalKeys.text = state.keys.map((key) => run.keys[key]).join(", ");
    this.severalKeys.hidden = Boolean(isListed);
    this.key.value = isListed ? String(state.keys[0] ?? "") : "several";
    this.node.value = String(state.node ?? "");
    if (this.find.value !== state.find) this.find.value = state.find;
    if (this.search.value !== state.search) this.search.value = state.search;
    this.level.value = LEVELS[state.level] ?? "";
    for (const filter of [this.key, this.node, this.level]) filter.classList.toggle("active", filter.value !== "");
    const digits = state.to - state.from < 1e4 ? 6 : 3;
    const range = `${moment(run, state.from, digits)} to ${moment(run, state.to, digits)}`;
    query("#range", HTMLElement).textContent = `${range} (${length(run, state.to - state.from)})`;

    for (const chart of ["clients", "performance"]) {
      query(`[data-action=${chart}]`, HTMLElement).ariaSelected = String(state.chart === chart);
    }

    const showsLogs = state.tab === "logs";
    /** @type {(name: string, text: string) => void} */
    const setTab = (name, text) => {
      const tab = query(`[data-action=${name}]`, HTMLElement);
      [tab.textContent, tab.ariaSelected] = [text, String(state.tab === name)];
    };
    setTab("logs", plural(visible.lines.length, "log line"));
    setTab("operations", plural(visible.operations.length, "operation"));
    [this.level.hidden, this.search.hidden, this.find.hidden] = [!showsLogs, !showsLogs, showsLogs];
    query("[data-action=operations]", HTMLElement).classList.toggle("active", state.find !== "");
    const outside = (showsLogs ? view.lines : view.operations).length - this.list.items.length;
    const more = query("#outside", HTMLElement);
    more.hidden = outside === 0 || !(showsLogs ? state.search || state.level : state.find);
    more.textContent = `${outside.toLocaleString("en-US")} more in the whole run`;
    this.section.ariaBusy = "false";
  }

  /**
   * Shows the view that a URL's fragment describes.
   * @param {string} fragment
   * @param {"step" | "from-url"} kind
   */
  follow(fragment, kind) {
    this.view.update(this.view.parse(fragment), kind);
    this.render();
    this.section.scrollIntoView();
    this.chart.scroller.scrollTop = 0;
    this.chart.scroller.focus({ preventScroll: true });
  }

  /** Returns the actions of buttons and keys, by name. */
  actions() {
    const { view, list } = this;
    /** @type {Record<string, () => void>} */
    const actions = {
      earlier: () => view.pan(-0.25),
      later: () => view.pan(0.25),
      "zoom-in": () => view.zoom(0.5),
      "zoom-out": () => view.zoom(2),
      "whole-run": () => view.update({ from: 0, to: view.run.end }, "step"),
      finding: () => this.follow(`finding=${view.state.finding + 1}`, "step"),
      clients: () => view.update({ chart: "clients" }, "step"),
      performance: () => view.update({ chart: "performance" }, "step"),
      logs: () => view.update({ tab: "logs" }),
      operations: () => view.update({ tab: "operations" }),
      next: () => list.step(1),
      previous: () => list.step(-1),
      deselect: () => view.select(null),
      search: () => (view.state.tab === "logs" ? this.search : this.find).focus(),
      "zoom-to-selection": () => {
        const { operation, line } = view.state;
        if (operation) view.update(withMargin(operation.from, operation.to), "step");
        else if (line) view.update(withMargin(line.at - 50_000, line.at + 50_000), "step");
      },
    };
    return actions;
  }

  listen() {
    const { view, key, node, level, find, search } = this;
    const actions = this.actions();
    key.onchange = () => view.update({ keys: key.value === "" ? [] : [Number(key.value)] }, "step");
    node.onchange = () => view.update({ node: node.value === "" ? null : Number(node.value) }, "step");
    level.onchange = () => view.update({ level: LEVELS.indexOf(level.value) }, "step");
    find.oninput = () => view.update({ find: find.value, operation: null });
    search.oninput = () => view.update({ search: search.value, operation: null });
    addEventListener("click", (event) => {
      const target = event.target instanceof Element ? event.target.closest("[data-action], a.context") : null;
      if (target instanceof HTMLAnchorElement && !event.ctrlKey && !event.metaKey) {
        event.preventDefault();
        this.follow(target.hash, "step");
      } else if (target instanceof HTMLButtonElement) actions[target.dataset.action ?? ""]?.();
    });
    addEventListener("keydown", (event) => {
      if (event.ctrlKey || event.metaKey || event.altKey) return;
      // Elsewhere on the page, and in a menu, the other keys keep their usual meaning.
      const isInside = event.target instanceof Node && this.section.contains(event.target);
      if (event.key !== "/" && (!isInside || event.target instanceof HTMLSelectElement)) return;
      const ofSearch = event.key === "Enter" ? (event.shiftKey ? "previous" : "next") : undefined;
      const action = actions[(event.target instanceof HTMLInputElement ? ofSearch : KEYS[event.key]) ?? ""];
      if (!action) return;
      event.preventDefault();
      action();
    });
    addEventListener("popstate", () => {
      if (/^$|=|^#finding-/.test(location.hash)) view.update(view.parse(location.hash), "from-url");
    });
    const { scroller, overview } = this.chart;
    overview.svg.addEventListener("pointerup", () => scroller.focus({ preventScroll: true }));
    const size = () => `${scroller.clientWidth} ${scroller.clientHeight}`;
    let drawnSize = size();
    new ResizeObserver(() => {
      if (drawnSize !== size()) this.schedule();
      drawnSize = size();
    }).observe(scroller);
  }
}

/** @type {Record<string, string>} */
const KEYS = {
  ArrowLeft: "earlier",
  a: "earlier",
  ArrowRight: "later",
  d: "later",
  "+": "zoom-in",
  "=": "zoom-in",
  w: "zoom-in",
  "-": "zoom-out",
  s: "zoom-out",
  0: "whole-run",
  f: "zoom-to-selection",
  ArrowDown: "next",
  ArrowUp: "previous",
  Escape: "deselect",
  "/": "search",
};

/** Unfolds the finding that the URL points to. */
function unfoldTarget() {
  const target = document.getElementById(location.hash.slice(1));
  if (target instanceof HTMLDetailsElement) target.open = true;
}

unfoldTarget();
addEventListener("hashchange", unfoldTarget);

for (const command of document.querySelectorAll("code.command")) {
  const copy = async () => {
    // Pages that are served over plain HTTP have no clipboard, so the text is selected for copying by hand.
    if (!navigator.clipboard) return getSelection()?.selectAllChildren(command);
    await navigator.clipboard.writeText(command.textContent ?? "");
    command.classList.add("copied");
    setTimeout(() => command.classList.remove("copied"), 1000);
  };
  command.addEventListener("click", copy);
  command.addEventListener("keydown", (event) => {
    if (!(event instanceof KeyboardEvent) || !["Enter", " "].includes(event.key)) return;
    event.preventDefault();
    copy();
  });
}

for (const trace of document.querySelectorAll(".f-trace")) connectTrace(trace);

if (document.getElementById("timeline")) new Timeline(await loadRun());
