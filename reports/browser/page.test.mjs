// Uses the page of a run as a person would. `tests/scripts/first/07-report-page` runs these tests.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { basename, dirname, join } from "node:path";
import { after, afterEach, test } from "node:test";
import { fileURLToPath } from "node:url";
import { launch, layoutProblems, lowContrast, open, settle } from "./browser.mjs";
import { checkRows, cycle, demoReport, history, logs, lossySet, makeRun, reportOf } from "./runs.mjs";

const scratch = mkdtempSync(join(tmpdir(), "report-page-"));
const browser = await launch();
const failing = makeRun(scratch, history(), logs());
// As released versions wrote it: a log, and no stamps.
const passing = makeRun(scratch, history({ fails: false }), { "nodes/n1/log": "started\n" });
const counterexample = reportOf(scratch, "explore", ["explore", "check", "--defect", "vote-not-synced"]);
const set = checkRows(scratch, "lossy-set.jsonl", lossySet());
// It runs during the first tests. The last ones await it, and report its error.
const demo = demoReport(scratch);
const demoEnded = demo.catch(() => {});
const pages = [];

async function visit(file, options) {
  pages.push(await open(browser, file, options));
  return pages.at(-1);
}

afterEach(async () => {
  const visited = pages.splice(0);
  await Promise.all(visited.map((page) => page.close()));
  assert.deepEqual(
    visited.flatMap((page) => page.problems),
    [],
  );
});

after(async () => {
  await Promise.all([browser.close(), demoEnded]);
  rmSync(scratch, { recursive: true });
});

/** Returns the range that the timeline shows, in seconds. */
async function range(page) {
  await settle(page);
  return (await page.textContent("#range"))
    .match(/[\d.]+/g)
    .slice(0, 2)
    .map(Number);
}

/** Returns the point of the chart at a time, in the row with a name. */
async function point(page, seconds, row, svg = "#chart") {
  const [from, to] = svg === "#chart" ? await range(page) : [0, 10];
  const area = await page.locator("#overview .stripe").boundingBox();
  if (svg === "#chart")
    area.width +=
      (await page.locator("#clients").boundingBox()).width - (await page.locator("#overview").boundingBox()).width;
  const name = await page.locator(`${svg} .name`).getByText(row, { exact: true }).boundingBox();
  return [area.x + (area.width * (seconds - from)) / (to - from), name.y + name.height / 2];
}

async function drag(page, start, end) {
  await page.mouse.move(...start);
  await page.mouse.down();
  await page.mouse.move(...end, { steps: 3 });
  await page.mouse.up();
}

async function details(page) {
  await settle(page);
  const [names, values] = await Promise.all(
    ["dt", "dd"].map((tag) => page.locator(`#details ${tag}`).allTextContents()),
  );
  return Object.fromEntries(names.map((name, index) => [name, values[index]]));
}

async function rows(page) {
  await settle(page);
  return page.locator("#list .entry").allTextContents();
}

/** Defines a test of a page on a desktop and on a phone. */
function testAtBothWidths(name, file, check, fragment = "") {
  test(name, async () => {
    for (const width of [1280, 390]) await check(await visit(await file(), { width, fragment }), width);
  });
}

async function unfoldFindings(page) {
  await page.locator("details[id^=finding-]").evaluateAll((all) => all.map((one) => one.toggleAttribute("open", true)));
}

function assertClose(actual, expected) {
  assert.ok(
    expected.every((value, index) => Math.abs(value - actual[index]) < 0.03),
    `${actual} is not ${expected}`,
  );
}

test("dragging selects a range, and the back button undoes it", async () => {
  const page = await visit(passing, { fragment: "#from=0&to=10" });
  await drag(page, await point(page, 6, "client 2"), await point(page, 2, "client 2"));
  assertClose(await range(page), [2, 6]);
  await page.keyboard.down("Shift");
  await drag(page, await point(page, 5, "client 2"), await point(page, 4, "client 2"));
  await page.keyboard.up("Shift");
  assertClose(await range(page), [3, 7]);
  await drag(page, await point(page, 8, "whole run", "#overview"), await point(page, 9, "whole run", "#overview"));
  assertClose(await range(page), [8, 9]);
  await page.goBack();
  assertClose(await range(page), [3, 7]);
});

test("in context, a finding fits the window, and no label covers another operation", async () => {
  const cycles = [6, 24].map((size) => [makeRun(scratch, cycle(size), logs(), "list-append"), size]);
  for (const [file, count] of [[failing, 3], ...cycles]) {
    const page = await visit(file, { width: 1280, height: 800 });
    await page.getByText("Show in context").first().click();
    await settle(page);
    assert.equal(await page.locator("#clients .marked").count(), count);
    assert.ok(await page.locator("#details").isVisible());
    assert.deepEqual(await layoutProblems(page), []);
    if (count > 6) continue;
    assert.equal(await page.locator("#clients .label.strong").count(), count);
    await page.addStyleTag({ content: "#clients .label.above { translate: 0 12px } #clients { margin-top: 500px }" });
    const problems = (await layoutProblems(page)).join();
    assert.match(problems, /not visible: operation/);
    if (file !== failing) assert.match(problems, /overlaps another operation/);
  }
});

test("the wheel scrolls the page, with Ctrl it zooms at the pointer, and keys zoom at the finding", async () => {
  const page = await visit(failing, { fragment: "#from=0&to=10" });
  await page.mouse.move(...(await point(page, 2, "client 2")));
  const scrolled = await page.evaluate(() => scrollY);
  await page.mouse.wheel(0, -10);
  await page.waitForFunction((before) => scrollY < before, scrolled);
  assertClose(await range(page), [0, 10]);
  await page.keyboard.down("Control");
  await page.mouse.wheel(0, -200);
  await page.keyboard.up("Control");
  await page.locator("#range", { hasNotText: "(10 s)" }).waitFor();
  const [from, to] = await range(page);
  assertClose([from + (to - from) / 5], [2]);
  for (const key of "0++++++") await page.keyboard.press(key);
  const closer = await range(page);
  assertClose([closer[1] - closer[0]], [10 / 64]);
  assert.equal(await page.locator("#chart .marked.guilty").count(), 1);
  await page.keyboard.press("ArrowRight");
  assertClose(
    await range(page),
    closer.map((time) => time + 10 / 256),
  );
});

test("a click shows an operation with the model's state, and the URL keeps the view", async () => {
  const page = await visit(passing, { fragment: "#from=0.7&to=1&key=k2" });
  await page.mouse.click(...(await point(page, 0.823, "client 4")));
  const expected = { Summary: "write k2 = 82", "State before": "74", "State after": "82", Revision: "83" };
  const shown = await details(page);
  assert.deepEqual({ ...shown, ...expected }, shown);
  await page.keyboard.press("ArrowDown");
  assert.equal((await details(page)).Summary, "read k2 → 82");
  await page.waitForURL(/op=/);
  await page.selectOption("[name=node]", "n3");
  const copy = await visit(passing, { fragment: new URL(page.url()).hash });
  for (const read of [range, details, rows]) assert.deepEqual(await read(copy), await read(page));
  assert.ok((await rows(copy)).every((row) => /n3.*k2/.test(row)));
});

test("only clients with operations in the range have a row, under their number in the history", async () => {
  const page = await visit(passing, { fragment: "#from=5&to=6" });
  const names = await page.locator("#chart .name", { hasText: "client" }).allTextContents();
  assert.deepEqual(
    names,
    [1, 2, 3, 4, 5, 6].map((number) => `client ${number}`),
  );
  await page.mouse.click(...(await point(page, 5.043, "client 6")));
  await settle(page);
  assert.equal(await page.textContent("#details h3"), "Operation of client 6");
  assert.match(await page.textContent(".facts"), /7 clients, concurrency 6/);
  // The responses of this system have no terms.
  assert.doesNotMatch(await page.textContent("#chart"), /term/);
  assert.match(await page.textContent("#timeline .note"), /did not record the times/);
});

test("searches find log lines and operations, also outside the range", async () => {
  const page = await visit(failing, { fragment: "#from=4&to=6" });
  await page.keyboard.press("/");
  await page.keyboard.type("Compaction");
  assert.deepEqual(await rows(page), []);
  await page.getByText("1 more in the whole run").click();
  assert.deepEqual(await rows(page), ["9.000 sn3ERROR compaction failed"]);
  await page.click("[data-action=operations]");
  await page.fill("[name=find]", "= 816");
  assert.deepEqual(await rows(page), ["8.160 sn1client 6  write k0 = 816"]);
  // The chart marks the finding whatever the filter is.
  assert.equal(await page.locator("#clients .marked.guilty").count(), 1);
});

test("a log search matches all words, and can be limited to a level", async () => {
  const page = await visit(failing);
  await page.keyboard.press("/");
  await page.keyboard.type("term n2 LEADER");
  assert.deepEqual(await rows(page), ["4.790 sn28e9e05c52164694d became leader at term 2"]);
  await page.fill("[name=search]", '"term leader"');
  assert.deepEqual(await rows(page), []);
  await page.fill("[name=search]", "");
  await page.locator(".controls").getByText("Whole run").click();
  await page.selectOption("[name=level]", "warning");
  assert.deepEqual(await rows(page), ["0.900 sn1WARN slow disk", "9.000 sn3ERROR compaction failed"]);
});

test("a pass opens on its latency and throughput", async () => {
  const page = await visit(passing);
  assert.match(await page.textContent("#clients"), /median 6 ms · p99 6 ms/);
  await page.mouse.move(...(await point(page, 8.05, "Throughput")).map((at, axis) => at + 30 * axis));
  assert.match(await page.textContent("#tooltip"), /^10 succeeded, 0 failed, 0 indeterminate\sin the 100 ms/);
});

test("the list of runs can be searched and filtered, and its rows lead to the reports", async () => {
  const page = await visit(join(dirname(failing), "../../index.html"));
  const row = page.locator("a.row");
  for (const [search, isListed] of [
    ["register nothing", false],
    ["register FAIL", true],
  ]) {
    await page.getByLabel("Search runs").fill(search);
    assert.equal(await row.isVisible(), isListed);
  }
  await page.getByText("Passed").click();
  assert.ok(await row.isHidden());
  assert.equal(fileURLToPath(await row.evaluate((link) => link.href)), failing);
});

test("a link opens a finding, and one click shows it in context", async () => {
  const page = await visit(failing, { fragment: "#finding-2" });
  await page.locator("#finding-2").getByText("Show in context").click();
  const [from, to] = await range(page);
  assert.ok(7 < from && from < 8.05 && 8.07 < to && to < 9.5, `${from} to ${to}`);
  assert.equal(await page.locator("[name=key] :checked").textContent(), "k2");
  const shown = await details(page);
  assert.equal(shown.Summary, "read k2 → 794");
  assert.equal(shown["State before"], "802 (counting only the finding's operations)");
  assert.match(shown["State after"], /^not possible/);
  assert.ok(await page.getByText("All runs").isVisible());
  for (const address of await page.locator('a[href^="./"]').evaluateAll((links) => links.map((link) => link.href))) {
    assert.ok(existsSync(fileURLToPath(address)), address);
  }
});

test("rare lines are listed under the finding, and hostile text stays text", async () => {
  const page = await visit(failing);
  const escaped = "</script><img src=x onerror=alert(1)>\"'&{{ 7*7 }}\\u{1b}[2J\\u{202e}";
  const listed = page.locator("#finding-1 > .rare .text");
  assert.deepEqual(await listed.allTextContents(), ["8e9e05c52164694d became leader at term 2", escaped]);
  await listed.last().click();
  assert.equal((await details(page)).Line, escaped);
  assert.equal(await page.textContent("#list [aria-selected=true] .text"), escaped);
  await page.mouse.move(...(await point(page, 5, "faults")));
  assert.ok((await page.textContent("#tooltip")).includes(escaped));
  await page.goto(`${page.url().split("#")[0]}#from=2&to=4&tab=operations&find=${encodeURIComponent("<img")}`);
  await page.locator("#list .entry", { hasText: "onerror" }).click();
  assert.equal((await details(page)).Error, escaped);
  assert.equal(await page.locator("img").count(), 0);
});

test("a huge log is cut around findings and faults, and the page says so", async () => {
  const file = makeRun(scratch, history(), logs(20_000));
  const page = await visit(file, { fragment: "#from=1.2&to=1.8" });
  assert.match(await page.textContent("#timeline .note"), /of 60,010 lines that are closest/);
  assert.deepEqual(await rows(page), []);
  await page.goto(`${page.url().split("#")[0]}#from=2&to=3`);
  await page
    .locator("#list .entry", { hasText: /after [\d,]+ omitted lines/ })
    .first()
    .waitFor();
  await page.getByText("Show in context").first().click();
  assert.ok((await rows(page)).some((row) => row.includes("became leader")));
  assert.ok(statSync(file).size < 1e6);
});

test("the summary is readable without JavaScript", async () => {
  const page = await visit(failing, { javaScriptEnabled: false });
  const text = await page.innerText("main");
  for (const part of ["FAIL", "read k1 → 489", "became leader at term 2", "Correctness", "needs JavaScript"]) {
    assert.ok(text.includes(part), part);
  }
});

test("a history without nodes gets none on its page", async () => {
  const file = join(scratch, "no-nodes.csv");
  const operations = ["1,write,x,1,0,10,ok", "2,write,x,2,20,30,ok", "3,read,x,1,40,50,ok"];
  writeFileSync(file, ["client,operation,key,value,start,end,status", ...operations].join("\n"));
  const page = await visit(reportOf(scratch, "check", ["check", file]), { fragment: "#finding=1" });
  assert.match((await details(page)).Result, /^succeeded after/);
  assert.doesNotMatch(await page.locator("#timeline").textContent(), /n0/);
});

test("every label has enough contrast, and nothing is wider than a phone", async () => {
  const example = (name) => fileURLToPath(new URL(`../../tests/data/histories/${name}`, import.meta.url));
  const others = [
    reportOf(scratch, "check", ["check", example("set-that-lost-elements.edn")]),
    reportOf(scratch, "check", ["check", example("snapshot-isolation.edn")]),
    counterexample,
  ];
  const views = [
    [failing, "#finding=1"],
    [failing, "#from=0&to=10&search=o&line=30"],
    [passing, "#from=2.9&to=3.1"],
    ...[passing, join(dirname(failing), "../../index.html"), ...others].map((file) => [file, ""]),
  ];
  const problems = [];
  for (const [file, fragment] of views) {
    const page = await visit(file, { fragment });
    for (const colorScheme of ["light", "dark"]) {
      await page.emulateMedia({ colorScheme });
      const { low, measured } = await lowContrast(page);
      problems.push(...low.map((text) => `${colorScheme}: ${text}`));
      assert.ok(measured > 15);
    }
    await page.setViewportSize({ width: 420, height: 800 });
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    if (width > 420) problems.push(`${width} pixels wide: ${await page.textContent("h1")}`);
  }
  assert.deepEqual(problems, []);
  const page = await visit(failing);
  await page.addStyleTag({ content: "#chart .leads { fill: black !important }" });
  assert.match((await lowContrast(page)).low.join(), /n1/, "dark text on a dark shape is detected");
});

test("a counterexample steps through the term, role and log of each node", async () => {
  const page = await visit(counterexample);
  const trace = page.locator(".f-trace").first();
  const shown = async () => (await trace.locator(".f-frame:visible").innerText()).replace(/\s+/g, " ");
  const press = (name) => trace.getByRole("button", { name }).click();
  assert.match(await shown(), /Step 5 of 5.* n1 1 leader 1 n2 1 follower, voted for n3 empty n3 1 leader 1 /);

  await press("First");
  await press("Previous");
  assert.match(await shown(), /Step 1 of 5.* n1 1 candidate, votes from n1 empty n2 0 follower empty/);
  await press("Next");
  assert.match(await shown(), /Step 2 of 5.* n2 1 follower, voted for n1 empty/);
  await trace.locator(".f-wide .f-row").nth(2).click();
  assert.match(await shown(), /Step 3 of 5.* n2 1 follower empty/);

  const verdicts = await page.locator("#checks .verdict").allInnerTexts();
  assert.deepEqual(verdicts.slice(0, 2), ["violated", "violated"]);
  assert.ok(!verdicts.includes("inconclusive"), verdicts.join());
});

test("the explorer has its controls on the first screen", async (context) => {
  const listener = createServer().listen(0, "127.0.0.1");
  await once(listener, "listening");
  const { port } = listener.address();
  await once(listener.close(), "close");
  const server = spawn(process.env.TRIBUNAL, ["explore", "serve", "--defect=vote-not-synced", `--port=${port}`]);
  context.after(() => server.kill());
  const [line] = await Promise.race([once(server.stdout, "data"), once(server, "exit")]);
  const address = new URL(String(line)).href;
  // The address is printed just before the server listens.
  while (!(await fetch(address).catch(() => false))) assert.equal(server.exitCode ?? server.signalCode, null);

  const page = await browser.newPage({ viewport: { width: 1280, height: 720 } });
  await page.goto(address);
  for (const text of ["Violated: each term", "n2 votes for n3, if allowed", "n3 syncs its disk"]) {
    const { y, height } = await page.getByText(text).boundingBox();
    assert.ok(y + height < 720, text);
  }
  await page.close();
});

testAtBothWidths(
  "a filter finds as many operations as the header counts",
  () => set,
  async (page) => {
    assert.match(await page.textContent(".facts"), /2,701 succeeded · 300 failed/);
    const counts = { failed: "300", succeeded: "2,701", zzzz: "0", "client 1": "250", "client 0 failed": "50" };
    for (const [filter, count] of Object.entries(counts)) {
      await page.fill("[name=find]", filter);
      await settle(page);
      assert.equal(await page.textContent("[data-action=operations]"), `${count} operations`, filter);
    }
  },
  "#from=0&to=15",
);

testAtBothWidths(
  "a fault with one row for its start and one for its stop ends",
  () => set,
  async (page) => {
    assert.match(await page.innerText("p.context"), /^Earlier fault: start-cut n1 \(3\.000 s to 5\.000 s\)/);
    assert.match(await page.innerText("#faults tr + tr"), /3\.000 s\s+5\.000 s/);
  },
);

testAtBothWidths(
  "the picture of a set shows the shares of lost and kept adds, and the fault",
  () => set,
  async (page) => {
    const figure = page.locator(".f-figure").first();
    assert.match(await figure.innerText(), /Blue: 1,200 returned .* Red: 1,500 missing/);
    assert.equal(await figure.locator("svg:visible .band").count(), 1);
    await figure.scrollIntoViewIfNeeded();
    // Counts the points at which each color is on top.
    const [red, blue] = await figure.locator("svg:visible").evaluate((svg) => {
      const { left, top, width, height } = svg.querySelector(".f-tick:not(.wrong, .other)").getBoundingClientRect();
      const counts = [0, 0];
      for (let x = left; x < left + width; x += 7.3) {
        for (let y = top - 8; y < top + height + 16; y += 1) {
          const tick = document.elementsFromPoint(x, y).find((one) => one.matches(".f-tick"));
          if (tick) counts[tick.matches(".wrong") ? 0 : 1]++;
        }
      }
      return counts;
    });
    assert.ok(Math.abs(red / (red + blue) - 1500 / 2700) < 0.08, `${red} red and ${blue} blue`);
  },
);

testAtBothWidths(
  "the steps that explain an arrow are red",
  () => {
    const steps = [
      (read) => [
        ["r", "p", read],
        ["append", "q", 1],
        ["append", "x", 2],
      ],
      (read) => [
        ["r", "q", read],
        ["append", "q", 3],
        ["append", "p", 4],
      ],
    ];
    const rows = (type, read) => steps.map((of, process) => ({ process, type, f: "txn", value: of(read) }));
    return checkRows(scratch, "skew.jsonl", [...rows("invoke", null), ...rows("ok", [])], "--consistency=serializable");
  },
  async (page) => {
    assert.match(await page.innerText(".f-edges"), /T1 read p as \[\], without the 4 from T2, and both wrote q/);
    assert.deepEqual(await page.locator(".f-step:not(.wrong)").allTextContents(), ["append x 2"]);
    assert.equal(await page.locator(".f-step.wrong:visible").count(), 5);
  },
);

test("a moved report has no link to a list", async () => {
  const moved = join(scratch, "moved/check", basename(dirname(passing)));
  cpSync(dirname(passing), moved, { recursive: true });
  assert.ok(await (await visit(join(moved, "report.html"))).locator("#up").isHidden());
  assert.ok(await (await visit(join(dirname(passing), "../latest/report.html"))).locator("#up").isVisible());
});

test("keys and links reach log lines, commands and the finding that is open", async () => {
  const page = await visit(failing, { fragment: "#finding-2" });
  await page.click("[data-action=finding]");
  assert.equal((await details(page)).Summary, "read k2 → 794");
  await page.locator("#list").press("ArrowDown");
  const first = await details(page);
  await page.keyboard.press("ArrowDown");
  const second = await details(page);
  assert.ok(first.Line && second.Line && second.Time >= first.Time, `${first.Time} and ${second.Time}`);
  assert.equal(await page.locator(".command:not([tabindex='0'])").count(), 0);
});

test("the list of runs names a checked file, keeps its search, and says when it is empty", async () => {
  const page = await visit(join(dirname(set), "../../index.html"));
  assert.equal(await page.innerText("a.row strong"), "check lossy-set.jsonl");
  await page.getByText("Passed").click();
  assert.ok(await page.getByText("No runs match").isVisible());
  await page.getByText("All 1").click();
  await page.getByLabel("Search runs").fill("nothing");
  await page.goto("about:blank");
  await page.goBack();
  await page.getByText("No runs match").waitFor();
  assert.equal(await page.getByLabel("Search runs").inputValue(), "nothing");
});

test("a campaign says whether a symptom is new, and links to its own finding", async () => {
  const file = join(scratch, "nightly.toml");
  const settings = { world: "simulation", defect: "ack-before-quorum", nemesis: "isolate", "time-limit": "8s" };
  const lines = Object.entries(settings).map(([key, value]) => `${key} = "${value}"`);
  writeFileSync(file, ["[[runs]]", "seeds = 1", ...lines].join("\n"));
  const page = await visit(join(dirname(reportOf(scratch, "nightly", ["campaign", file])), "index.html"));
  await page.getByText("All runs").waitFor();
  assert.doesNotMatch(await page.innerText("main"), /`/);

  const symptom = page.locator("section", { hasText: "Another symptom" }).locator(".failure").first();
  assert.match(await symptom.locator(".footnote").first().innerText(), / · new$/);
  const link = new URL(await symptom.locator("a.row").evaluate((row) => row.href));
  const report = await visit(fileURLToPath(link), { fragment: link.hash });
  const sentence = await report.locator("details:target .sentence").innerText();
  assert.equal(sentence, await symptom.locator(".sentence").innerText());
  assert.ok(await report.getByRole("link", { name: "Campaign" }).isVisible());
});

testAtBothWidths(
  "an election has one time in the texts, the lanes and the timeline",
  () => demo,
  async (page) => {
    await unfoldFindings(page);
    const texts = await page.locator("p.context, .f-story li, .f-leader-step").allTextContents();
    const patterns = [
      /(?<time>[\d.]+) s(?:, |.*?)(?<node>n\d) was seen to lead in term (?<term>\d+)/g,
      /(?<node>n\d) \(term (?<term>\d+)\) (?:at|since) (?<time>[\d.]+) s/g,
    ];
    const claims = texts.flatMap((text) => patterns.flatMap((pattern) => [...text.matchAll(pattern)]));
    const elections = Map.groupBy(claims, ({ groups }) => `${groups.node}, term ${groups.term}`);
    // Which elections the findings mention is up to the run. The timeline has only those of its report.
    const { leaders } = JSON.parse(readFileSync(join(dirname(await demo), "report.json"), "utf8"));
    const mentioned = leaders.map(({ node, term }) => `${node}, term ${term}`).filter((one) => elections.has(one));
    assert.ok(mentioned.length > 0, texts.join("\n"));
    for (const leader of mentioned) {
      const times = [...new Set(elections.get(leader).map(({ groups }) => groups.time))];
      assert.equal(times.length, 1, `${leader}: ${times}`);
    }

    const leader = mentioned.at(-1);
    const [{ groups }] = elections.get(leader);
    await page.goto(`${page.url().split("#")[0]}#from=${Number(groups.time) + 0.002}&to=${Number(groups.time) + 0.01}`);
    await settle(page);
    await page.locator("#cluster .leads").last().scrollIntoViewIfNeeded();
    // A scroll hides the tooltip.
    await page.evaluate(() => new Promise((done) => requestAnimationFrame(() => setTimeout(done))));
    const { x, y, width, height } = await page.locator("#cluster .leads").last().boundingBox();
    await page.mouse.move(x + width / 2, y + height / 2);
    const [, shown, from] = (await page.textContent("#tooltip")).match(/^Leader: (.*), from ([\d.]+) s/);
    assert.deepEqual([shown, from], [leader, groups.time]);
  },
);

testAtBothWidths(
  "each step of a finding is a whole sentence on the screen",
  () => demo,
  async (page, width) => {
    await unfoldFindings(page);
    const problems = await page.locator(".f-lanes").evaluateAll((all, width) => {
      const cut = [];
      for (const frame of all.flatMap((lanes) => [...lanes.querySelectorAll(".f-frame")])) frame.hidden = false;
      for (const text of all.flatMap((lanes) => [...lanes.querySelectorAll(".f-frame p, .f-text")])) {
        const isCut = text.scrollWidth > text.clientWidth + 1 || text.getBoundingClientRect().right > width;
        if (isCut || /logged\.$/.test(text.textContent)) cut.push(text.textContent);
      }
      return cut;
    }, width);
    assert.deepEqual(problems, []);
    assert.ok((await page.locator(".f-frame p", { hasText: /n\d logged “.+”/ }).count()) > 0);
  },
);

testAtBothWidths(
  "the story is in order of time, and counts all warnings",
  () => demo,
  async (page) => {
    await unfoldFindings(page);
    const stories = await page.locator(".f-story").all();
    assert.ok(stories.length > 0);
    for (const story of stories) {
      const text = await story.innerText();
      // The cut lasted longer than the write.
      assert.doesNotMatch(text, /Until/);
      const events = text.matchAll(/(?:^At|^The operation .*? at|, and \w+ at) ([\d.]+) s/gm);
      const times = Array.from(events, ([, time]) => Number(time));
      assert.deepEqual(
        times,
        times.toSorted((one, other) => one - other),
        text,
      );
      assert.doesNotMatch(text, /^So (n\d) is the first leader.*\1 was seen to lead/ms);
    }

    const dir = dirname(await demo);
    const firstFault = JSON.parse(readFileSync(join(dir, "report.json"), "utf8")).faults[0].start_ns / 1e9;
    const lines = ["n1", "n2", "n3"].flatMap((node) =>
      readFileSync(join(dir, "nodes", node, "log.stamped"), "utf8").split("\n"),
    );
    const logged = lines.filter((line) => /^\S+ \S+ (WARN|ERROR) /.test(line) && Number.parseFloat(line) >= firstFault);
    for (const listed of await page.locator("h3:has-text('Warnings and errors') + pre").allInnerTexts()) {
      const counts = Array.from(listed.matchAll(/^(?:The logs have )?(\d+) (?:time|more)/gm), ([, count]) =>
        Number(count),
      );
      assert.equal(
        counts.reduce((sum, count) => sum + count),
        logged.length,
        listed,
      );
    }
  },
);
