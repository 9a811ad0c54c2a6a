// The overview of the whole run and the chart of the selected range, with their pointer gestures.

/** @import { Line, Operation } from "./data.js" */
/** @import { Target } from "./plot.js" */
/** @import { View } from "./view.js" */
import { drawLanes, drawLatency, measure } from "./clients.js";
import { drawAxis, drawFaults, drawFindings, drawLeaders, drawNodes } from "./cluster.js";
import { length, moment } from "./data.js";
import { clamp, draw, query } from "./dom.js";
import { Plot } from "./plot.js";

const OVERVIEW_HEIGHT = 30;

/** Distance in pixels from which a press is a drag and not a click. */
const DRAG_MIN = 4;

/** Time after the page scrolled in which the wheel goes on scrolling it, so that the chart does not trap it. */
const SCROLLING_MS = 400;

export class Chart {
  /** @param {View} view */
  constructor(view) {
    this.view = view;
    this.extent = measure(view.run);
    this.plot = new Plot(query("#chart", SVGSVGElement), 0, 1);
    this.overview = new Plot(query("#overview", SVGSVGElement), 0, 1);
    /** What the overview was drawn for. */
    this.overviewInputs = "";
    this.tooltip = query("#tooltip", HTMLElement);
    this.scrolledAt = Number.NEGATIVE_INFINITY;
    this.listen();
  }

  /** @param {{operations: Operation[], lines: Line[]}} visible */
  render({ operations, lines }) {
    const { view, extent } = this;
    const { run, state } = view;
    const plot = new Plot(this.plot.svg, state.from, state.to);
    const ticks = drawAxis(plot, run);
    drawFindings(plot, view);
    const top = plot.y;
    drawFaults(plot, run);
    drawLeaders(plot, run);
    drawNodes(plot, view, lines);
    plot.divide();
    drawLatency(plot, run, extent, operations);
    drawLanes(plot, view, extent, operations);
    for (const fault of run.faults.filter((fault) => plot.shows(fault))) {
      const [x, width] = [plot.x(fault.from), plot.x(fault.to) - plot.x(fault.from)];
      draw(plot.back, "rect", { class: `band ${fault.group}`, x, y: top, width, height: plot.y - top });
    }
    draw(plot.back, "path", { class: "grid", d: ticks.map((x) => `M${x} 0V${plot.y}`).join("") });
    /** @type {(className: string, at: number | undefined) => void} */
    const rule = (className, at) => {
      if (at === undefined || !plot.shows({ from: at, to: at })) return;
      draw(plot.back, "path", { class: className, d: `M${plot.x(at)} ${top - 4}V${plot.y}` });
    };
    rule("violation", view.finding?.at);
    rule("cursor", state.line?.at);
    plot.svg.style.height = `${plot.y}px`;
    this.plot = plot;
    this.tooltip.hidden = true;
    this.renderOverview();
  }

  /** Draws the number of operations over the whole run, and a frame around the selected range. */
  renderOverview() {
    const { run, state, operations, filters } = this.view;
    const inputs = `${this.overview.svg.clientWidth} ${filters.operations}`;
    if (inputs !== this.overviewInputs) {
      this.overviewInputs = inputs;
      const plot = new Plot(this.overview.svg, 0, run.end);
      const top = plot.row(plot.isNarrow ? "run" : "whole run", OVERVIEW_HEIGHT);
      const place = { y: top, height: OVERVIEW_HEIGHT };
      draw(plot.back, "rect", { class: "stripe", x: plot.left, width: plot.right - plot.left, ...place });
      for (const { from, to, group } of run.faults) {
        draw(plot.back, "rect", {
          class: `band ${group}`,
          x: plot.x(from),
          width: plot.x(to) - plot.x(from),
          ...place,
        });
      }
      drawCounts(plot, operations);
      for (const { at } of run.findings) {
        draw(plot.marks, "path", { class: "violation", d: `M${plot.x(at)} ${top}V${plot.y}` });
      }
      drawPhases(plot, this.view);
      plot.svg.style.height = `${plot.y}px`;
      this.overview = plot;
    }
    const { svg } = this.overview;
    const [left, right] = [this.overview.x(state.from), this.overview.x(state.to)];
    svg.querySelector(".brush")?.remove();
    draw(svg, "rect", { class: "brush", x: left, y: 1, width: Math.max(right - left, 2), height: OVERVIEW_HEIGHT - 2 });
  }

  /**
   * Marks a time in the chart, or a range, until the next call.
   * @param {number} [from]
   * @param {number} [to]
   */
  highlight(from, to = from) {
    const { plot } = this;
    plot.svg.querySelector(".highlight")?.remove();
    if (from === undefined || to === undefined) return;
    const [left, right] = [plot.x(Math.min(from, to)), plot.x(Math.max(from, to))];
    draw(plot.svg, "rect", { class: "highlight", x: left, y: 0, width: Math.max(right - left, 0.1), height: plot.y });
  }

  /**
   * @param {MouseEvent} event
   * @param {string} text
   */
  showTooltip(event, text) {
    const { tooltip } = this;
    tooltip.textContent = text.trim().slice(0, 600);
    tooltip.hidden = false;
    const left = clamp(event.clientX + 14, 4, document.documentElement.clientWidth - tooltip.offsetWidth - 4);
    const below = event.clientY + 18 + tooltip.offsetHeight < innerHeight;
    tooltip.style.translate = `${left}px ${below ? event.clientY + 18 : event.clientY - 10 - tooltip.offsetHeight}px`;
  }

  /** @param {Target | undefined} target */
  activate(target) {
    const { view } = this;
    if (target?.finding !== undefined) view.update(view.parse(`finding=${target.finding + 1}`), "step");
    else if (target?.range) view.update(withMargin(...target.range), "step");
    else view.select(target?.operation ?? null, target?.line);
  }

  listen() {
    const { view } = this;
    const { svg } = this.plot;
    addEventListener("scroll", (event) => {
      this.scrolledAt = event.timeStamp;
      this.tooltip.hidden = true;
    });
    svg.addEventListener("wheel", (event) => this.onWheel(event), { passive: false });
    svg.addEventListener("pointermove", (event) => {
      if (event.buttons !== 0) return;
      const [x, y] = position(svg, event);
      const target = this.plot.target(x, y);
      svg.classList.toggle("pointing", target !== undefined);
      this.highlight(x < this.plot.left ? undefined : this.plot.time(x));
      this.showTooltip(event, target?.text ?? moment(view.run, this.plot.time(x), 4));
    });
    svg.addEventListener("pointerleave", () => {
      this.highlight();
      this.tooltip.hidden = true;
    });
    onDrag(svg, (press, [startX, startY]) => {
      const { plot } = this;
      const start = plot.time(startX);
      const pans = press.shiftKey || press.pointerType === "touch";
      const scale = (plot.to - plot.from) / (plot.right - plot.left);
      return {
        click: () => this.activate(plot.target(startX, startY)),
        move: (x, event) => {
          const shift = (startX - x) * scale;
          if (pans) return view.update({ from: plot.from + shift, to: plot.to + shift });
          this.highlight(start, plot.time(x));
          this.showTooltip(event, length(view.run, Math.abs(plot.time(x) - start)));
        },
        end: (x) => pans || view.update(between(start, plot.time(x)), "step"),
      };
    });
    onDrag(this.overview.svg, (_, [startX]) => {
      const { from, to } = view.state;
      const start = this.overview.time(startX);
      const moves = from <= start && start <= to && to - from < view.run.end * 0.9;
      view.update({}, "step");
      return {
        click: () => view.update({ from: start - (to - from) / 2, to: start + (to - from) / 2 }),
        move: (x) => {
          const now = this.overview.time(x);
          view.update(moves ? { from: from + now - start, to: to + now - start } : between(start, now));
        },
      };
    });
  }

  /** @param {WheelEvent} event */
  onWheel(event) {
    const { view, plot } = this;
    const [x] = position(plot.svg, event);
    const unit = event.deltaMode === WheelEvent.DOM_DELTA_PIXEL ? 1 : 30;
    const pans = event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY);
    const isAtLimit = event.deltaY > 0 && view.state.to - view.state.from >= view.run.end;
    const scrollsPage = x < plot.left || isAtLimit || event.timeStamp - this.scrolledAt < SCROLLING_MS;
    if (scrollsPage && !pans && !event.ctrlKey) return;
    event.preventDefault();
    if (pans) return view.pan(((event.deltaX || event.deltaY) * unit) / (plot.right - plot.left));
    // Several events can arrive before the next frame, so the plot may be older than the state.
    const { from, to } = view.state;
    const fixed = from + clamp((x - plot.left) / (plot.right - plot.left), 0, 1) * (to - from);
    view.zoom(Math.exp(clamp(event.deltaY * unit * (event.ctrlKey ? 0.01 : 0.003), -0.7, 0.7)), fixed);
  }
}

/** @type {(one: number, other: number) => {from: number, to: number}} */
const between = (one, other) => ({ from: Math.min(one, other), to: Math.max(one, other) });

/** @type {(from: number, to: number) => {from: number, to: number}} */
export function withMargin(from, to) {
  const margin = Math.max((to - from) / 4, 1000);
  return { from: from - margin, to: to + margin };
}

/** @type {(svg: SVGSVGElement, event: MouseEvent) => [number, number]} */
function position(svg, event) {
  const { left, top } = svg.getBoundingClientRect();
  return [event.clientX - left, event.clientY - top];
}

/**
 * Calls `start` when a pointer is pressed. It returns what a click, a movement and the end of a drag do.
 * @param {SVGSVGElement} svg
 * @param {(press: PointerEvent, at: [number, number]) =>
 *   {click: () => void, move: (x: number, event: PointerEvent) => void, end?: (x: number) => void}} start
 */
function onDrag(svg, start) {
  svg.addEventListener("pointerdown", (press) => {
    if (press.button !== 0 || !press.isPrimary) return;
    const at = position(svg, press);
    const gesture = start(press, at);
    const ended = new AbortController();
    let isDrag = false;
    /** @param {PointerEvent} event */
    const move = (event) => {
      const [x] = position(svg, event);
      isDrag ||= Math.abs(x - at[0]) >= DRAG_MIN;
      if (isDrag) gesture.move(x, event);
    };
    /** @param {PointerEvent} event */
    const release = (event) => (isDrag ? gesture.end?.(position(svg, event)[0]) : gesture.click());
    svg.setPointerCapture(press.pointerId);
    svg.addEventListener("pointermove", move, { signal: ended.signal });
    svg.addEventListener("pointerup", release, { signal: ended.signal });
    svg.addEventListener("lostpointercapture", () => ended.abort(), { signal: ended.signal });
  });
}

/**
 * Draws a column for the operations that began in each three pixels, stacked by result.
 * @param {Plot} plot
 * @param {Operation[]} operations
 */
function drawCounts(plot, operations) {
  const count = Math.ceil((plot.right - plot.left) / 3);
  const columns = Array.from({ length: count }, () => ({ ok: 0, failed: 0, indeterminate: 0, y: plot.y }));
  for (const one of operations) {
    const column = columns[Math.floor((plot.x(one.from) - plot.left) / 3)];
    if (column) column[one.result]++;
  }
  const most = Math.max(...columns.map(({ ok, failed, indeterminate }) => ok + failed + indeterminate));
  for (const result of /** @type {const} */ (["indeterminate", "failed", "ok"])) {
    const path = columns.map((column, index) => {
      if (column[result] === 0) return "";
      const height = Math.max((column[result] / most) * (OVERVIEW_HEIGHT - 6), 1.5);
      column.y -= height;
      return `M${plot.left + 3 * index} ${column.y}h3v${height}h-3z`;
    });
    draw(plot.marks, "path", { class: `count ${result}`, d: path.join("") });
  }
}

/**
 * Labels the start and the end of the run, and the phases that have room.
 * @param {Plot} plot
 * @param {View} view
 */
function drawPhases(plot, { run }) {
  const y = plot.row("", 16) + 11;
  const end = moment(run, run.end, 1);
  draw(plot.labels, "text", { class: "tick", x: plot.left, y }, moment(run, 0, 0));
  draw(plot.labels, "text", { class: "tick end", x: plot.right, y }, end);
  let free = plot.left + 50;
  for (const { at, name } of run.phases) {
    const [x, width] = [plot.x(at), name.length * 6 + 12];
    if (x < free || x + width > plot.right - end.length * 6) continue;
    draw(plot.back, "path", { class: "divider", d: `M${x} ${y - 11}v13` });
    draw(plot.labels, "text", { class: "tick", x: x + 3, y }, name);
    free = x + width;
  }
}
