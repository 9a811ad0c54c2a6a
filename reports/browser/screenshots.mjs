// Takes the pictures of the README and the manual from the runs that `.ci/screenshots` makes.

import { execFileSync } from "node:child_process";
import { statSync } from "node:fs";
import { join } from "node:path";
import { launch, open, showInContext } from "./browser.mjs";
import { regenerate } from "./runs.mjs";

const [runs, out] = process.argv.slice(2);
const browser = await launch();

/** Opens the newest run with this name, or the list of runs. */
function page(name, width = 1000) {
  const dir = name ? join(runs, name, "latest") : runs;
  return open(browser, regenerate(dir), { width, deviceScaleFactor: 1.5 });
}

/** Saves the window, or the page from the top of the element `first` to the bottom of `last`. */
async function save(page, name, first, last = first, margin = 10) {
  const options = {};
  if (first) {
    await page.evaluate(() => scrollTo(0, 0));
    const [top, bottom] = await Promise.all([first, last].map((one) => page.locator(one).first().boundingBox()));
    const [y, end] = [Math.max(0, top.y - margin), bottom.y + bottom.height + margin];
    Object.assign(options, { clip: { x: 0, y, width: page.viewportSize().width, height: end - y }, fullPage: true });
  }
  const path = join(out, `${name}.png`);
  execFileSync("pngquant", ["--force", "--nofs", "--output", path, "-"], { input: await page.screenshot(options) });
  if (page.problems.length > 0) throw new Error(`${name}: ${page.problems}`);
  console.log(`${name}.png ${Math.round(statSync(path).size / 1000)} kB`);
}

/** Saves the first finding that has the element `last`, from the element `first` down to that one. */
async function saveFinding(run, name, last, first = ".sentence") {
  const report = await page(run);
  const selector = await report.evaluate((last) => {
    const finding = document.querySelector(last).closest("[id^=finding-]");
    finding.open = true;
    for (const one of document.querySelectorAll("h2, summary, .actions, .footnote")) one.style.visibility = "hidden";
    for (const one of document.querySelectorAll("details:not([open])")) one.hidden = true;
    return `#${finding.id}`;
  }, last);
  await save(report, name, `${selector} ${first}`, `${selector} ${last}`);
}

try {
  await saveFinding("demo", "finding", ".f-figure");
  await saveFinding("cycle", "finding-cycle", ".f-cycle");
  await saveFinding("watch", "finding-watch", ".f-figure");
  await saveFinding("set", "finding-set", ".f-figure");
  await saveFinding("lock", "finding-lock", ".f-figure");
  await saveFinding("quorum", "finding-quorum", ".f-figure");
  await saveFinding("invariant", "finding-invariant", ".f-state");
  await saveFinding("maelstrom-lin-kv", "finding-messages", ".f-figure:has(.f-messages)", ".f-messages");
  await save(await page("demo"), "report", "nav", "#finding-1 .actions");
  await save(await page("pass", 1100), "pass", "nav", "#chart", 0);
  await save(await page("nightly", 1100), "campaign", "nav", "#cases");
  await save(await page("", 1280), "index", "nav", ".runs");
  const demo = await open(browser, regenerate(join(runs, "demo", "latest")));
  await showInContext(demo);
  await save(demo, "timeline");
} finally {
  await browser.close();
}
