// The overview of the whole run and the chart of the selected range, with their pointer gestures.

/** @import { Line, Operation } from "./data.js" */
/** @import { Target } from "./plot.js" */
/** @import { View } from "./view.js" */
import { drawClients } from "./clients.js";
import { drawAxis, drawFaults, drawFindings, drawLeaders, drawNodes } from "./cluster.js";
import { length, moment } from "./data.js";
import { clamp, draw, query } from "./dom.js";
import { countByInterval, drawColumns, drawPerformance } from "./performance.js";
import { Plot } from "./plot.js";

const OVERVIEW_HEIGHT = 26;

/** Distance in pixels from which a press is a drag and not a click. */
const DRAG_MIN = 4;

export class Chart {
  /** @param {View} view */
  constructor(view) {
    this.view = view;
    this.scroller = query("#chart", HTMLElement);
    /** The rows that stay in place while those of `clients` scroll. */
    this.cluster = new Plot(query("#cluster", SVGSVGElement), 0, 1);
    this.clients = new Plot(query("#clients", SVGSVGElement), 0, 1);
    this.overview = new Plot(query("#overview", SVGSVGElement), 0, 1);
    /** The width and the filters with which the overview was drawn. */
    this.overviewInputs = "";
    this.tooltip = query("#tooltip", HTMLElement);
    this.listen();
  }

  /** @param {{operations: Operation[], lines: Line[]}} visible */
  render({ operations, lines }) {
    const { view } = this;
    const { run, state } = view;
    const cluster = new Plot(this.cluster.svg, state.from, state.to);
    const ticks = drawAxis(cluster, run);
    drawFindings(cluster, view);
    const top = cluster.y;
    drawFaults(cluster, run);
    drawLeaders(cluster, run);
    drawNodes(cluster, view, lines);
    cluster.y += 2;
    draw(cluster.marks, "path", { class: "divider", d: `M0 ${cluster.y - 0.5}H${cluster.right + 4}` });
    const clients = new Plot(this.clients.svg, state.from, state.to);
    const room = this.scroller.clientHeight - cluster.y - 1;
    if (state.chart === "performance") drawPerformance(clients, run, operations, room);
    else drawClients(clients, view, view.withFinding(operations), room);
    clients.y = Math.max(clients.y, room);
    this.drawBackground(cluster, ticks, top);
    this.drawBackground(clients, ticks, 0);
    [this.cluster, this.clients] = [cluster, clients];
    this.tooltip.hidden = true;
    this.renderOverview();
  }

  /**
   * Sets the height of a plot, and draws what crosses all its rows from `top` on: faults, the grid and markers.
   * @type {(plot: Plot, ticks: number[], top: number) => void}
   */
  drawBackground(plot, ticks, top) {
    const { run, state, finding } = this.view;
    for (const fault of run.faults.filter((fault) => plot.shows(fault))) {
      const [x, width] = [plot.x(fault.from), plot.x(fault.to) - plot.x(fault.from)];
      draw(plot.back, "rect", { class: "band", x, y: top, width, height: plot.y - top });
    }
    draw(plot.back, "path", { class: "grid", d: ticks.map((x) => `M${x} 0V${plot.y}`).join("") });
    for (const [className, at] of Object.entries({ violation: finding?.at, cursor: state.line?.at })) {
      if (at === undefined || !plot.shows({ from: at, to: at })) continue;
      draw(plot.back, "path", { class: className, d: `M${plot.x(at)} ${top - 4}V${plot.y}` });
    }
    plot.svg.style.height = `${plot.y}px`;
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
      for (const { from, to } of run.faults) {
        draw(plot.back, "rect", { class: "band", x: plot.x(from), width: plot.x(to) - plot.x(from), ...place });
      }
      const columns = countByInterval(plot, operations, (3 * run.end) / (plot.right - plot.left), (one) => one.from);
      drawColumns(plot, columns, (OVERVIEW_HEIGHT - 6) / Math.max(1, ...columns.map(({ total }) => total)));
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
    for (const plot of [this.cluster, this.clients]) {
      plot.svg.querySelector(".highlight")?.remove();
      if (from === undefined || to === undefined) continue;
      const [left, right] = [plot.x(Math.min(from, to)), plot.x(Math.max(from, to))];
      const place = { x: left, y: -1, width: Math.max(right - left, 0.1), height: plot.y + 2 };
      draw(plot.svg, "rect", { class: "highlight", ...place });
    }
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
    addEventListener("scroll", () => this.tooltip.toggleAttribute("hidden", true), { capture: true });
    this.scroller.addEventListener("wheel", (event) => this.onWheel(event), { passive: false });
    this.listenToPlot(() => this.cluster);
    this.listenToPlot(() => this.clients);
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

  /** @param {() => Plot} current Returns the plot, which each frame replaces. */
  listenToPlot(current) {
    const { view } = this;
    const { svg } = current();
    svg.addEventListener("pointermove", (event) => {
      if (event.buttons !== 0) return;
      const [x, y] = position(svg, event);
      const target = current().target(x, y);
      svg.classList.toggle("pointing", target !== undefined);
      this.highlight(x < current().left ? undefined : current().time(x));
      this.showTooltip(event, target?.text ?? moment(view.run, current().time(x), 4));
    });
    svg.addEventListener("pointerleave", () => {
      this.highlight();
      this.tooltip.hidden = true;
    });
    onDrag(svg, (press, [startX, startY]) => {
      const plot = current();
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
  }

  /** Zooms with Ctrl, which is also how browsers report a pinch, and pans sideways. @param {WheelEvent} event */
  onWheel(event) {
    const { view, cluster: plot } = this;
    const [x] = position(plot.svg, event);
    const unit = event.deltaMode === WheelEvent.DOM_DELTA_PIXEL ? 1 : 30;
    const pans = event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY);
    if (!pans && !event.ctrlKey && !event.metaKey) return;
    event.preventDefault();
    if (pans) return view.pan(((event.deltaX || event.deltaY) * unit) / (plot.right - plot.left));
    // Several events can arrive before the next frame, so the plot may be older than the state.
    const { from, to } = view.state;
    const fixed = from + clamp((x - plot.left) / (plot.right - plot.left), 0, 1) * (to - from);
    view.zoom(Math.exp(clamp(event.deltaY * unit * 0.01, -0.4, 0.4)), fixed);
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
 * Labels the start and the end of the run, and the phases that have room.
 * @param {Plot} plot
 * @param {View} view
 */
function drawPhases(plot, { run }) {
  const y = plot.row("", 16) + 11;
  const end = moment(run, run.end, run.end < 1e6 ? 3 : 1);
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
