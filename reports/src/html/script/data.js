// Reads the data that `timeline.rs` puts into the page. Times are microseconds since the start of the run.

import { duration, plural, query } from "./dom.js";

/**
 * @typedef {object} Operation
 * @property {number} index
 * @property {number} seq
 * @property {number} from
 * @property {number} to The end of the run if it never completed.
 * @property {boolean} completed
 * @property {number} lane
 * @property {number} client
 * @property {number} node
 * @property {string} nodeName Empty if the history does not name the node.
 * @property {"ok" | "failed" | "indeterminate"} result
 * @property {string} label
 * @property {string} error
 * @property {[number, number][]} keys Ranges of indexes into the run's keys, without their ends.
 *
 * @typedef {{index: number, at: number, node: number, level: number, text: string, omitted: number}} Line
 * @typedef {{from: number, to: number, name: string, group: string, nodes: number[], effective: boolean,
 *   detail: string}} Fault
 * @typedef {{from: number, to: number, node: number, term: number | null}} Leader
 * @typedef {{id: number, states: {from: number, state: string, detail: string}[]}} ClusterNode
 * @typedef {{summary: string, at: number, from: number, to: number, keys: number[], operations: number[],
 *   guilty: number[], lines: number[], labels: [number, string][]}} Finding
 *
 * @typedef {object} Run
 * @property {number} end
 * @property {boolean} timed False if the history only has an order. Then events are 1,000 units apart.
 * @property {[string, string]} nouns If it is not timed: the word before a number, such as "line", and its unit.
 * @property {Operation[]} operations In order of invocation.
 * @property {Line[]} lines
 * @property {string[]} keys
 * @property {Fault[]} faults
 * @property {Leader[]} leaders
 * @property {ClusterNode[]} nodes
 * @property {{at: number, name: string}[]} phases
 * @property {Finding[]} findings
 *
 * @typedef {[number, number, number | null, number, number, number, 0 | 1 | 2, string, string, [number, number][]]}
 *   OperationRow
 * @typedef {[number, number, number, string, number]} LineRow
 * @typedef {{operations: [string, string][][], lines: (string | null)[]}} Details
 */

export const RESULTS = /** @type {const} */ (["ok", "failed", "indeterminate"]);

/** Returns an outcome in the words of the page's header. @param {Operation} operation */
export const outcome = ({ result }) => (result === "ok" ? "succeeded" : result);

/** @param {string} selector */
function decode(selector) {
  const binary = atob(query(selector, HTMLScriptElement).text);
  const bytes = new Uint8Array(binary.length);
  for (let index = 0; index < binary.length; index++) bytes[index] = binary.charCodeAt(index);
  return new Response(new Blob([bytes]).stream().pipeThrough(new DecompressionStream("gzip"))).json();
}

/** @returns {Promise<Run>} */
export async function loadRun() {
  /** @type {Omit<Run, "operations" | "lines"> & {operations: OperationRow[], lines: LineRow[]}} */
  const data = await decode("#timeline-data");
  // Node 0 stands for an unknown one, unless the run has such a node, as in a Maelstrom test.
  const hasNodeZero = data.nodes.some((node) => node.id === 0);
  let [seq, from] = [0, 0];
  const operations = data.operations.map((row, index) => {
    const [seqIncrease, fromIncrease, length, lane, client, node, ending, label, error, keys] = row;
    seq += seqIncrease;
    from += fromIncrease;
    const to = length === null ? data.end : from + length;
    const completed = length !== null;
    const nodeName = node > 0 || hasNodeZero ? `n${node}` : "";
    const result = RESULTS[ending];
    return { index, seq, from, to, completed, lane, client, node, nodeName, result, label, error, keys };
  });
  const lines = data.lines.map(([at, node, level, text, omitted], index) => ({
    index,
    at,
    node,
    level,
    text,
    omitted,
  }));
  return { ...data, operations, lines };
}

/** @type {Promise<Details> | undefined} */
let loadedDetails;

/** Returns the complete values of operations and log lines, which are decoded on first use. */
export function loadDetails() {
  loadedDetails ??= decode("#timeline-details");
  return loadedDetails;
}

/** @type {(run: Run, micros: number, digits?: number) => string} */
export const moment = (run, micros, digits = 3) =>
  run.timed ? `${(micros / 1e6).toFixed(digits)} s` : `${run.nouns[0]} ${Math.round(micros / 1e3)}`;

/** @type {(operation: Operation) => string} */
export const onNode = ({ nodeName }) => nodeName && ` on ${nodeName}`;

/** @type {(run: Run, micros: number) => string} */
export const length = (run, micros) => (run.timed ? duration(micros) : plural(Math.round(micros / 1e3), run.nouns[1]));
