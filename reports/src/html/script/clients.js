// Draws a row for each client that has operations in the range. The clients of the current finding come first.
//
// A label is inside its own bar, or above it in space that is reserved for labels, so it never covers another
// operation. Narrow bars are merged into one path for each color, which bounds the number of elements.

/** @import { Operation, Run } from "./data.js" */
/** @import { Plot, Target } from "./plot.js" */
/** @import { View } from "./view.js" */
import { length, onNode, outcome, RESULTS } from "./data.js";
import { clamp, draw } from "./dom.js";
import { CHARACTER_WIDTH, fit } from "./plot.js";

/**
 * @typedef {{operation: Operation, text: string, left: number, right: number, level: number}} Label
 * @typedef {{operations: Operation[], labels: Label[], barHeight: number, isPinned: boolean}} Row
 */

/** Minimum height of a row with text, and the height of a row that has all the room it needs. */
const [TEXT_HEIGHT, ROW_HEIGHT] = [15, 24];

/** Height of a level of labels above the bars. */
const LABEL_HEIGHT = 14;

/** Number of clients above which those outside the finding share thin rows without names. */
const NAMED_ROWS_MAX = 120;

/** Width from which a bar is an element of its own. */
const BAR_WIDTH_MIN = 40;

/** @type {(run: Run, operation: Operation | undefined) => Target | undefined} */
export function operationTarget(run, operation) {
  if (!operation) return undefined;
  const { label, client, from, to, error } = operation;
  const text = `${label}\nclient ${client}${onNode(operation)}, ${outcome(operation)} after ${length(run, to - from)}\n${error}`;
  return { text, operation };
}

/**
 * @param {Plot} plot
 * @param {View} view
 * @param {Operation[]} operations
 * @param {number} room The height that is visible without scrolling.
 */
export function drawClients(plot, view, operations, room) {
  const inFinding = new Set(view.finding?.operations);
  const pinned = new Set(operations.filter((one) => inFinding.has(one.index)).map((one) => one.client));
  const byClient = groupBy(operations, (one) => one.client);
  const pinnedRows = fitPinned(
    plot,
    [...pinned].map((client) => byClient.get(client) ?? []),
    inFinding,
    room - 6,
  );
  for (const row of pinnedRows) drawRow(plot, view, row, inFinding);
  if (pinned.size > 0) plot.divide();

  const others = operations.filter((one) => !pinned.has(one.client));
  const isCrowded = byClient.size - pinned.size > NAMED_ROWS_MAX;
  const groups = [...groupBy(others, (one) => (isCrowded ? one.lane : one.client))];
  if (isCrowded || operations.length === 0) {
    const note = isCrowded ? "Zoom in to see a row for each client." : "No operations here.";
    draw(plot.labels, "text", { class: "tick", x: plot.left + 4, y: plot.row("", ROW_HEIGHT) + 14 }, note);
  }
  const barHeight = isCrowded ? 5 : clamp(Math.floor((room - plot.y) / groups.length), TEXT_HEIGHT, ROW_HEIGHT);
  for (const [, own] of groups.sort(([one], [other]) => one - other)) {
    drawRow(plot, view, { operations: own, labels: [], barHeight, isPinned: false }, inFinding);
  }
}

/** @type {(operations: Operation[], key: (one: Operation) => number) => Map<number, Operation[]>} */
function groupBy(operations, key) {
  const groups = new Map();
  for (const one of operations) groups.get(key(one))?.push(one) ?? groups.set(key(one), [one]);
  return groups;
}

/**
 * Lays out the rows of a finding within `room`. It gives up levels of labels first, and then the height of the bars.
 * @type {(plot: Plot, clients: Operation[][], inFinding: Set<number>, room: number) => Row[]}
 */
function fitPinned(plot, clients, inFinding, room) {
  for (let levels = 3; ; levels--) {
    const labels = clients.map((own) =>
      placeLabels(
        plot,
        own.filter((one) => inFinding.has(one.index)),
        levels,
      ),
    );
    const left = room - labels.reduce((sum, own) => sum + labelsHeight(own), 0);
    const barHeight = clamp(Math.floor(left / clients.length), 3, ROW_HEIGHT);
    if (barHeight < TEXT_HEIGHT && levels > 0) continue;
    return clients.map((operations, index) => ({ operations, labels: labels[index] ?? [], barHeight, isPinned: true }));
  }
}

/** @type {(labels: Label[]) => number} */
const labelsHeight = (labels) => LABEL_HEIGHT * Math.max(0, ...labels.map(({ level }) => level + 1));

/**
 * Places the labels that do not fit into their bars above them, on at most `levels` levels. Later operations get the
 * lower levels, so that the line from a label down to its bar passes to the left of the other labels.
 * @type {(plot: Plot, operations: Operation[], levels: number) => Label[]}
 */
function placeLabels(plot, operations, levels) {
  /** The position from which each level is taken. */
  const taken = Array.from({ length: levels }, () => plot.right + 8);
  return operations.toReversed().flatMap((operation) => {
    const [start, end] = extent(plot, operation);
    // A label that starts before its bar looks like that of an earlier one, so near the edge it is shortened first.
    const whole = fit(operation.label, clamp(plot.right - start, 17 * CHARACTER_WIDTH, 60 * CHARACTER_WIDTH));
    if (levels === 0 || whole.length * CHARACTER_WIDTH + 10 <= end - start) return [];
    const left = Math.min(start, plot.right - whole.length * CHARACTER_WIDTH);
    const free = taken.findIndex((from) => left + whole.length * CHARACTER_WIDTH + 8 <= from);
    const level = free >= 0 ? free : taken.indexOf(Math.max(...taken));
    const text = free >= 0 ? whole : fit(whole, (taken[level] ?? 0) - 8 - left);
    if (!text) return [];
    taken[level] = left;
    return [{ operation, text, left, right: left + text.length * CHARACTER_WIDTH, level }];
  });
}

/**
 * Returns the ends of a bar that is wide enough to be seen.
 * @type {(plot: Plot, one: Operation) => [number, number]}
 */
function extent(plot, one) {
  const start = Math.min(plot.x(one.from), plot.right - 3);
  return [start, Math.max(plot.x(one.to), start + 3)];
}

/** @type {(plot: Plot, view: View, row: Row, inFinding: Set<number>) => void} */
function drawRow(plot, view, { operations, labels, barHeight, isPinned }, inFinding) {
  const marked = operations.filter((one) => inFinding.has(one.index) || one === view.state.operation);
  const height = labelsHeight(labels) + barHeight;
  const barTop = plot.y + height - barHeight;
  const top = plot.row("", height, (x, y) => {
    /** @param {Operation[]} some */
    const near = (some) => plot.nearest(some, x, ({ from, to }) => [from, to]);
    const level = Math.floor((barTop - y) / LABEL_HEIGHT);
    const label = labels.find((one) => one.level === level && one.left <= x && x <= one.right);
    return operationTarget(view.run, label?.operation ?? near(marked) ?? near(operations));
  });
  if (plot.rows.length % 2 === 0) draw(plot.back, "rect", { class: "stripe", y: top, width: plot.right + 4, height });
  const [first, baseline, hasText] = [marked[0] ?? operations[0], barTop + barHeight / 2 + 4, barHeight >= 11];
  if (first && hasText) {
    plot.name(`${plot.isNarrow ? "c" : "client "}${first.client}`, baseline, isPinned ? "name strong" : "name");
    plot.tick(first.nodeName, baseline);
  }

  const gap = barHeight > 20 ? 3.5 : barHeight > 17 ? 2.5 : hasText ? 1.5 : 0.5;
  const place = { y: barTop + gap, height: barHeight - 2 * gap };
  const plain = operations.filter((one) => !marked.includes(one));
  /** @param {Operation} one */
  const isWide = (one) => plot.x(one.to) - plot.x(one.from) >= BAR_WIDTH_MIN;
  drawNarrowBars(
    plot,
    plain.filter((one) => !isWide(one)),
    place,
  );
  for (const one of [...plain.filter(isWide), ...marked]) {
    const [start, end] = extent(plot, one);
    const role = view.finding?.guilty.includes(one.index) ? "guilty" : one.result;
    const [isMarked, owner] = [marked.includes(one), { "data-seq": one.seq }];
    const emphasis = isMarked ? ` marked${isWide(one) ? "" : " short"}` : "";
    const className = `bar ${role}${emphasis}${one === view.state.operation ? " selected" : ""}`;
    draw(plot.marks, "rect", { class: className, x: start, width: end - start, rx: 2, ...place, ...owner });
    const label = labels.find(({ operation }) => operation === one);
    if (label) {
      const y = barTop - 2 - label.level * LABEL_HEIGHT;
      draw(plot.marks, "path", { class: `stem ${role}`, d: `M${start} ${y + 1}V${place.y}` });
      draw(plot.labels, "text", { class: `label above strong ${role}`, x: label.left, y, ...owner }, label.text);
    } else if (hasText && isWide(one)) {
      const attributes = { class: `label ${role}${isMarked ? " strong" : ""}`, x: start + 5, y: baseline, ...owner };
      const text = fit(one.label, end - start - 10);
      if (text) draw(plot.labels, "text", attributes, text);
    }
  }
}

/** @type {(plot: Plot, operations: Operation[], place: {y: number, height: number}) => void} */
function drawNarrowBars(plot, operations, { y, height }) {
  for (const result of RESULTS) {
    /** @type {[number, number][]} */
    const bars = [];
    for (const one of operations) {
      if (one.result !== result) continue;
      const left = Math.floor(plot.x(one.from));
      const right = Math.max(Math.floor(plot.x(one.to)), left + 1);
      const last = bars.at(-1);
      if (last && left <= last[1] && right - left < 3) last[1] = Math.max(last[1], right);
      else bars.push([left, right]);
    }
    const path = bars.map(([left, right]) => `M${left + 0.5} ${y}h${right - left - 1}v${height}H${left + 0.5}z`);
    if (bars.length > 0) draw(plot.marks, "path", { class: `bar ${result}`, d: path.join("") });
  }
}
