// A drawing with a time axis, and the parts that its rows share.

/** @import { Line, Operation } from "./data.js" */
import { clamp, draw } from "./dom.js";

/**
 * Something under the pointer.
 * @typedef {{text: string, operation?: Operation, line?: Line, finding?: number, range?: [number, number]}} Target
 */

/** Width of a character of a label, which has a monospaced font. */
export const CHARACTER_WIDTH = 6.65;

/** Distance in pixels within which the pointer hits something. */
const REACH = 6;

export class Plot {
  /**
   * Clears `svg` for a drawing of the times from `from` to `to`.
   * @param {SVGSVGElement} svg
   * @param {number} from
   * @param {number} to
   */
  constructor(svg, from, to) {
    const width = svg.clientWidth;
    this.isNarrow = width < 600;
    this.left = this.isNarrow ? 64 : 124;
    this.right = Math.max(width - 4, this.left + 1);
    this.from = from;
    this.to = to;
    this.svg = svg;
    /** The top of the next row. */
    this.y = 0;
    /** @type {{top: number, bottom: number, find: (x: number, y: number) => Target | undefined}[]} */
    this.rows = [];
    svg.replaceChildren();
    this.back = draw(svg, "g", {});
    this.marks = draw(svg, "g", {});
    this.labels = draw(svg, "g", {});
  }

  /** Returns the position of a time, within the plot. @param {number} time */
  x(time) {
    return this.left + clamp((time - this.from) / (this.to - this.from), 0, 1) * (this.right - this.left);
  }

  /** @param {number} x */
  time(x) {
    return this.from + clamp((x - this.left) / (this.right - this.left), 0, 1) * (this.to - this.from);
  }

  /** Returns true if any part of a period is in view. @param {{from: number, to: number}} period */
  shows({ from, to }) {
    return from <= this.to && this.from <= to;
  }

  /**
   * Adds a row and returns its top.
   * @param {string} name
   * @param {number} height
   * @param {(x: number, y: number) => Target | undefined} find
   */
  row(name, height, find = () => undefined) {
    const top = this.y;
    this.y += height;
    this.rows.push({ top, bottom: this.y, find });
    if (name) this.name(name, top + Math.min(height, 20) / 2 + 4);
    return top;
  }

  /** Writes a text to the left of the plot. @type {(text: string, y: number, className?: string) => void} */
  name(text, y, className = "name") {
    draw(this.labels, "text", { class: className, x: this.isNarrow ? 4 : 8, y }, text);
  }

  /** Writes a text at the vertical axis. @type {(text: string, y: number) => void} */
  tick(text, y) {
    draw(this.labels, "text", { class: "tick end", x: this.left - 6, y }, text);
  }

  /** Ends a group of rows with a line. */
  divide() {
    this.y += 5;
    draw(this.back, "path", { class: "divider", d: `M0 ${this.y - 2.5}H${this.right + 4}` });
  }

  /**
   * Draws a period as a box, with the first of `texts` that fits into it.
   * @param {{from: number, to: number}} period
   * @param {string} className
   * @param {[number, number]} place Top and height.
   * @param {string[]} texts
   */
  box(period, className, [y, height], texts = []) {
    if (!this.shows(period)) return;
    const x = this.x(period.from);
    const width = Math.max(this.x(period.to) - x, 2);
    draw(this.marks, "rect", { class: className, x, y, width, height, rx: 2 });
    const text = texts.find((text) => text.length * CHARACTER_WIDTH + 8 <= width);
    if (text) draw(this.labels, "text", { class: "label", x: x + 4, y: y + height / 2 + 4 }, text);
  }

  /**
   * Returns the item that is nearest to `x`, if it is within reach. Of overlapping items, the first wins.
   * @template T
   * @param {T[]} items
   * @param {number} x
   * @param {(item: T) => [number, number]} period
   */
  nearest(items, x, period) {
    let [best, bestDistance] = [/** @type {T | undefined} */ (undefined), REACH];
    for (const item of items) {
      const [from, to] = period(item);
      const distance = Math.max(this.x(from) - x, x - this.x(to), 0);
      if (distance < bestDistance && this.shows({ from, to })) [best, bestDistance] = [item, distance];
    }
    return best;
  }

  /** @type {(x: number, y: number) => Target | undefined} */
  target(x, y) {
    return x < this.left ? undefined : this.rows.find((row) => row.top <= y && y < row.bottom)?.find(x, y);
  }
}

/**
 * Shortens a text to fit into `width` pixels. Returns "" if too little of it would remain.
 * @param {string} text
 * @param {number} width
 */
export function fit(text, width) {
  const count = Math.floor(width / CHARACTER_WIDTH);
  if (text.length <= count) return text;
  return count < 12 ? "" : `${text.slice(0, count - 1)}…`;
}
