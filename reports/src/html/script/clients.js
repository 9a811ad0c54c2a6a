// Draws the operations: their latency, and a lane for each client.
//
// The number of elements depends on the size of the drawing, not on the number of operations: bars and dots that fall
// on the same pixels are merged, and all that have the same color are one path.

/** @import { Operation, Run } from "./data.js" */
/** @import { Plot, Target } from "./plot.js" */
/** @import { View } from "./view.js" */
import { length } from "./data.js";
import { clamp, draw, duration } from "./dom.js";
import { CHARACTER, fit } from "./plot.js";

const LATENCY_HEIGHT = 46;

/** Height that the lanes share, as far as their own bounds allow. */
const LANES_HEIGHT = 270;

/** Number of lanes above which they are too thin for text. */
const NAMED_LANES_MAX = 64;

/**
 * Facts about all operations of a run, which keep the layout steady while the view changes.
 * @typedef {{firsts: Operation[], fastest: number, slowest: number}} Extent
 */

/**
 * @param {Run} run
 * @returns {Extent}
 */
export function measure(run) {
  /** @type {Extent} */
  const extent = { firsts: [], fastest: Number.POSITIVE_INFINITY, slowest: 0 };
  for (const one of run.operations) {
    extent.firsts[one.lane] ??= one;
    if (one.result !== "ok") continue;
    extent.fastest = Math.min(extent.fastest, Math.max(one.to - one.from, 1));
    extent.slowest = Math.max(extent.slowest, one.to - one.from, 1);
  }
  return extent;
}

/** @type {(run: Run, operation: Operation | undefined) => Target | undefined} */
function operationTarget(run, operation) {
  if (!operation) return undefined;
  const { label, client, node, result, from, to, error } = operation;
  const text = `${label}\nclient ${client} on n${node}, ${result === "ok" ? "succeeded" : result} after ${length(run, to - from)}\n${error}`;
  return { text, operation };
}

/**
 * Draws the latency of successful operations at the time of their request, on a logarithmic scale.
 * @param {Plot} plot
 * @param {Run} run
 * @param {Extent} extent
 * @param {Operation[]} operations
 */
export function drawLatency(plot, run, extent, operations) {
  if (!run.timed || extent.slowest === 0) return;
  const low = Math.floor(Math.log10(extent.fastest));
  const high = Math.max(Math.ceil(Math.log10(extent.slowest)), low + 1);
  /** @param {Operation} one */
  const y = (one) => top + 2 + ((LATENCY_HEIGHT - 4) * (high - Math.log10(one.to - one.from || 1))) / (high - low);
  const dots = operations.filter((one) => one.result === "ok" && one.from >= plot.from);
  const top = plot.row(plot.isNarrow ? "" : "latency", LATENCY_HEIGHT, (pointerX, pointerY) => {
    const level = dots.filter((one) => Math.abs(y(one) - pointerY) < 4);
    return operationTarget(
      run,
      plot.nearest(level, pointerX, ({ from }) => [from, from]),
    );
  });
  const tick = { class: "tick end", x: plot.left - 6 };
  draw(plot.labels, "text", { ...tick, y: top + 10 }, duration(10 ** high));
  draw(plot.labels, "text", { ...tick, y: top + LATENCY_HEIGHT - 2 }, duration(10 ** low));
  const cells = new Set();
  let path = "";
  for (const one of dots) {
    const [column, row] = [Math.round(plot.x(one.from) / 2), Math.round(y(one) / 2)];
    if (cells.has(column * 1024 + row)) continue;
    cells.add(column * 1024 + row);
    path += `M${2 * column - 1} ${2 * row}h2`;
  }
  draw(plot.marks, "path", { class: "dots", d: path });
  plot.divide();
}

/**
 * @param {Plot} plot
 * @param {View} view
 * @param {Extent} extent
 * @param {Operation[]} operations
 */
export function drawLanes(plot, view, extent, operations) {
  const count = extent.firsts.length;
  const height = count > NAMED_LANES_MAX ? 5 : clamp(Math.floor(LANES_HEIGHT / count), 15, 22);
  const marked = new Set([...(view.finding?.operations ?? []), view.state.operation?.index]);
  /** @type {Operation[][]} */
  const lanes = Array.from(extent.firsts, () => []);
  for (const one of operations) lanes[one.lane]?.push(one);
  extent.firsts.forEach((first, index) => {
    const lane = lanes[index] ?? [];
    const chosen = lane.filter((one) => marked.has(one.index));
    // A client gets a new number after an indeterminate operation, so the name follows the view.
    const named = chosen[0] ?? lane[0] ?? latest(view.run, index, plot.from) ?? first;
    const more = chosen.length === 0 && lane.at(-1) && lane.at(-1)?.client !== named.client ? "…" : "";
    const name = plot.isNarrow ? `c${named.client}${more}` : `client ${named.client}${more}`;
    /** @type {{operation: Operation, left: number, right: number}[]} */
    const tags = [];
    const top = plot.row(height > 5 ? name : "", height, (x) => {
      /** @param {Operation[]} some */
      const near = (some) => plot.nearest(some, x, ({ from, to }) => [from, to]);
      const tag = tags.find(({ left, right }) => left <= x && x <= right);
      return operationTarget(view.run, near(chosen) ?? tag?.operation ?? near(lane));
    });
    if (index % 2 === 1) draw(plot.back, "rect", { class: "stripe", x: 0, y: top, width: plot.right, height });
    const gap = height > 17 ? 2 : 1;
    drawBars(plot, lane, top + gap, height - 2 * gap);
    for (const one of chosen) drawMarked(plot, view, one, top, height);
    if (height <= 5) return;
    draw(plot.labels, "text", { class: "tick end", x: plot.left - 6, y: top + height / 2 + 4 }, `n${named.node}`);
    tags.push(...drawTags(plot, view, chosen, top, height));
    drawLabels(plot, lane, tags, top + height / 2 + 4);
  });
}

/**
 * Returns the last operation of a lane before `time`, whatever the filters.
 * @type {(run: Run, lane: number, time: number) => Operation | undefined}
 */
const latest = (run, lane, time) => run.operations.findLast((one) => one.lane === lane && one.from <= time);

/** @type {(plot: Plot, lane: Operation[], top: number, height: number) => void} */
function drawBars(plot, lane, top, height) {
  for (const result of ["ok", "failed", "indeterminate"]) {
    /** @type {[number, number][]} */
    const bars = [];
    for (const one of lane) {
      if (one.result !== result) continue;
      const left = Math.floor(plot.x(one.from));
      const right = Math.max(Math.floor(plot.x(one.to)), left + 1);
      const last = bars.at(-1);
      if (last && left <= last[1] && right - left < 3) last[1] = Math.max(last[1], right);
      else bars.push([left, right]);
    }
    const path = bars.map(([left, right]) => `M${left + 0.5} ${top + 0.5}H${right - 0.5}v${height - 1}H${left + 0.5}z`);
    if (bars.length > 0) draw(plot.marks, "path", { class: `bar ${result}`, d: path.join("") });
  }
}

/** @type {(view: View, one: Operation) => string} */
function role(view, one) {
  const selected = one === view.state.operation ? " selected" : "";
  return (view.finding?.guilty.includes(one.index) ? "guilty" : one.result) + selected;
}

/** @type {(plot: Plot, view: View, one: Operation, top: number, height: number) => void} */
function drawMarked(plot, view, one, top, height) {
  const width = Math.max(plot.x(one.to) - plot.x(one.from), 4);
  const x = Math.min(plot.x(one.from), plot.right - width);
  draw(plot.marks, "rect", { class: `marked ${role(view, one)}`, x, y: top + 1, width, height: height - 2, rx: 1 });
}

/**
 * Draws the labels of marked operations, over any others, and returns their places.
 * @param {Plot} plot
 * @param {View} view
 * @param {Operation[]} chosen
 * @param {number} top
 * @param {number} height
 */
function drawTags(plot, view, chosen, top, height) {
  // The labels of a large finding would hide everything else.
  const isCrowded = (view.finding?.operations.length ?? 0) > 5;
  let free = plot.left;
  return chosen.flatMap((operation, index) => {
    const { label } = operation;
    const [start, end] = [plot.x(operation.from), Math.max(plot.x(operation.to), plot.x(operation.from) + 4)];
    const wanted = Math.min(label.length, isCrowded ? 16 : 70) * CHARACTER + 9;
    const isInside = end - start >= Math.min(wanted, isCrowded ? 30 : 140);
    const [before, after] = [start - free, plot.x(chosen[index + 1]?.from ?? plot.to) - end - 4];
    const isAfter = after >= wanted || after >= before;
    const room = (isInside ? end - start : Math.min(wanted, isAfter ? after : before)) - 8;
    const text = fit(label, room) || fit(label.replace(/:? .*/, ""), room);
    const width = isInside ? end - start : text.length * CHARACTER + 8;
    const left = isInside ? start : isAfter ? end : start - width;
    free = Math.max(end, left + width) + 4;
    if (!text) return [];
    const className = role(view, operation);
    const tag = `${isInside ? "marked inside" : "tag"} ${className}`;
    draw(plot.labels, "rect", { class: tag, x: left, y: top + 1.5, width, height: height - 3, rx: 1 });
    draw(plot.labels, "text", { class: `label strong ${className}`, x: left + 4, y: top + height / 2 + 4 }, text);
    return [{ operation, left, right: left + width }];
  });
}

/**
 * Draws the labels that fit into their bars, or between their bars and the next ones.
 * @param {Plot} plot
 * @param {Operation[]} lane
 * @param {{operation: Operation, left: number, right: number}[]} tags
 * @param {number} y
 */
function drawLabels(plot, lane, tags, y) {
  lane.forEach((one, index) => {
    const [start, end, next] = [plot.x(one.from), plot.x(one.to), plot.x(lane[index + 1]?.from ?? plot.to)];
    if (next - start < 40 || tags.some((tag) => tag.operation === one)) return;
    const isInside = end - start > Math.min(one.label.length * CHARACTER + 8, next - end);
    const x = (isInside ? start : end) + 4;
    const obstacles = tags.filter((tag) => tag.right > x).map((tag) => tag.left);
    const text = fit(one.label, Math.min(isInside ? end : next, ...obstacles) - x - 4);
    if (text) draw(plot.labels, "text", { class: "label quiet", x, y }, text);
  });
}
