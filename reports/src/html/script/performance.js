// Draws the latency and the throughput of the operations in the range.

/** @import { Operation, Run } from "./data.js" */
/** @import { Plot } from "./plot.js" */
import { operationTarget } from "./clients.js";
import { moment, RESULTS } from "./data.js";
import { draw, duration, roundStep } from "./dom.js";

/** Height of the line above each chart. */
const HEADING_HEIGHT = 24;

/**
 * @param {Plot} plot
 * @param {Run} run
 * @param {Operation[]} operations
 * @param {number} room The height that is visible without scrolling.
 */
export function drawPerformance(plot, run, operations, room) {
  const height = Math.max(room, 220) - 2 * HEADING_HEIGHT - 12;
  const completed = operations.filter((one) => one.completed);
  drawLatency(plot, run, completed, Math.floor(height * 0.6));
  plot.divide();
  drawThroughput(plot, run, completed, Math.floor(height * 0.4));
}

/** @type {(plot: Plot, name: string, summary: string) => void} */
function drawHeading(plot, name, summary) {
  const y = plot.row("", HEADING_HEIGHT) + 14;
  plot.name(name, y, "name strong");
  draw(plot.labels, "text", { class: "tick", x: Math.max(plot.left, 90) + 4, y }, summary);
}

/** @type {(plot: Plot, text: string, y: number) => void} */
function drawLevel(plot, text, y) {
  draw(plot.back, "path", { class: "divider", d: `M${plot.left} ${Math.round(y) + 0.5}H${plot.right}` });
  plot.tick(text, y + 4);
}

/**
 * Draws a dot for each operation at the time of its request, on a logarithmic scale.
 * @type {(plot: Plot, run: Run, operations: Operation[], height: number) => void}
 */
function drawLatency(plot, run, operations, height) {
  /** @param {Operation} one */
  const latency = (one) => Math.max(one.to - one.from, 1);
  const dots = operations.filter((one) => one.from >= plot.from);
  const succeeded = dots.filter((one) => one.result === "ok");
  const sorted = Float64Array.from(succeeded, latency).sort();
  /** @param {number} fraction */
  const quantile = (fraction) => duration(sorted[Math.ceil(sorted.length * fraction) - 1] ?? 0);
  const summary = `median ${quantile(0.5)} · p99 ${quantile(0.99)}${plot.isNarrow ? "" : " of successful operations"}`;
  drawHeading(plot, "Latency", sorted.length > 0 ? summary : "no successful operations");

  // The scale covers the whole run, so that it stays put while the range changes.
  let [fastest, slowest] = [1e6, 1];
  for (const one of run.operations) {
    if (one.completed) [fastest, slowest] = [Math.min(fastest, latency(one)), Math.max(slowest, latency(one))];
  }
  const high = Math.log10(slowest) + 0.1;
  // Two decades ensure that the axis has at least two labels.
  const low = Math.min(Math.log10(fastest) - 0.1, high - 2);
  /** @param {number} micros */
  const y = (micros) => top + 2 + ((height - 8) * (high - Math.log10(micros))) / (high - low);
  const top = plot.row("", height, (pointerX, pointerY) => {
    const level = dots.filter((one) => Math.abs(y(latency(one)) - pointerY) < 4);
    return operationTarget(
      run,
      plot.nearest(level, pointerX, ({ from }) => [from, from]),
    );
  });
  const stride = Math.ceil(((high - low) * 16) / height);
  for (let power = Math.max(Math.ceil(low), 0); power <= high; power += stride)
    drawLevel(plot, duration(10 ** power), y(10 ** power));
  for (const result of RESULTS) {
    // Dots are snapped to a grid of two pixels, so that the size of the path depends only on that of the chart.
    const cells = new Set();
    for (const one of dots) {
      if (one.result === result) cells.add(Math.round(plot.x(one.from) / 2) * 1024 + Math.round(y(latency(one)) / 2));
    }
    const path = [...cells].map((cell) => `M${2 * Math.floor(cell / 1024)} ${2 * (cell % 1024)}h0`);
    draw(plot.marks, "path", { class: `dots ${result}`, d: path.join("") });
  }
}

/**
 * Draws the operations that completed in each interval as a rate, stacked by outcome.
 * @type {(plot: Plot, run: Run, operations: Operation[], height: number) => void}
 */
function drawThroughput(plot, run, operations, height) {
  const interval = roundStep(Math.max(((plot.to - plot.from) * 8) / (plot.right - plot.left), 1));
  drawHeading(plot, "Throughput", `operations per second, in steps of ${duration(interval)}`);
  const columns = countByInterval(plot, operations, interval, (one) => one.to);
  const perSecond = 1e6 / interval;
  const highest = Math.max(1, ...columns.map(({ total }) => total)) * perSecond;
  const step = roundStep(highest / Math.max(Math.floor(height / 24), 1));
  const ceiling = Math.ceil(highest / step) * step;
  const top = plot.row("", height, (x) => {
    const column = plot.nearest(columns, x, ({ from, to }) => [from, to]);
    if (!column) return undefined;
    const counts = `${column.ok} succeeded, ${column.failed} failed, ${column.indeterminate} indeterminate`;
    return { text: `${counts}\nin the ${duration(interval)} from ${moment(run, column.from)}` };
  });
  const scale = (height - 4) / ceiling;
  for (let rate = 0; rate <= ceiling; rate += step) {
    drawLevel(plot, rate.toLocaleString("en-US"), top + height - rate * scale);
  }
  drawColumns(plot, columns, scale * perSecond);
  plot.row("", 6);
}

/** @typedef {{from: number, to: number, total: number, ok: number, failed: number, indeterminate: number}} Column */

/** @type {(plot: Plot, operations: Operation[], interval: number, time: (one: Operation) => number) => Column[]} */
export function countByInterval(plot, operations, interval, time) {
  const first = Math.floor(plot.from / interval);
  const columns = Array.from({ length: Math.ceil(plot.to / interval) - first }, (_, index) => {
    const from = (first + index) * interval;
    return { from, to: from + interval, total: 0, ok: 0, failed: 0, indeterminate: 0 };
  });
  for (const one of operations) {
    const column = columns[Math.floor(time(one) / interval) - first];
    if (!column) continue;
    column[one.result]++;
    column.total++;
  }
  return columns;
}

/**
 * Draws stacked columns that stand on the bottom of the last row. An operation is `scale` pixels high.
 * @type {(plot: Plot, columns: Column[], scale: number) => void}
 */
export function drawColumns(plot, columns, scale) {
  const tops = columns.map(() => plot.y);
  for (const result of RESULTS) {
    const path = columns.map((column, index) => {
      if (column[result] === 0) return "";
      const [left, right, bottom] = [plot.x(column.from), plot.x(column.to), tops[index] ?? 0];
      tops[index] = bottom - Math.max(column[result] * scale, 1);
      return `M${left} ${bottom}V${tops[index]}H${right - left > 5 ? right - 1 : right}V${bottom}z`;
    });
    draw(plot.marks, "path", { class: `column ${result}`, d: path.join("") });
  }
}
