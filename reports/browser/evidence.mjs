// The commands of `.ci/evidence/report-page`.

import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, statSync } from "node:fs";
import { loadavg, tmpdir } from "node:os";
import { basename, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { launch, lowContrast, open, settle } from "./browser.mjs";
import { history, logs, makeRun } from "./runs.mjs";

const root = fileURLToPath(new URL("../..", import.meta.url));
const kilobytes = (file) => `${Math.round(statSync(file).size / 1000)} kB`;
const median = (values) => values.toSorted((one, other) => one - other)[Math.floor(values.length / 2)];

function regenerate(dir) {
  execFileSync(process.env.TRIBUNAL, ["report", dir]);
  return resolve(dir, "report.html");
}

/** Saves the part of a page from the top of one element to the bottom of another. */
async function save(page, path, first, last = first) {
  await page.evaluate(() => scrollTo(0, 0));
  const [top, bottom] = await Promise.all([first, last].map((one) => page.locator(one).first().boundingBox()));
  const clip = { x: top.x, y: top.y, width: top.width, height: bottom.y + bottom.height - top.y };
  await page.screenshot({ path: join(root, path), clip, fullPage: true });
  console.log(path, kilobytes(join(root, path)));
}

async function images(browser, [dir]) {
  const page = await open(browser, regenerate(dir), { width: 1100 });
  await page.addStyleTag({ content: "#finding-1 > details, .hint { display: none }" });
  await save(page, "docs/report.png", ".banner", "#timeline");
  await save(page, "docs/images/finding.png", ".banner", "#finding-1");
  await save(page, "docs/images/timeline.png", "#timeline");
  await page.close();
}

async function look(browser, dirs) {
  const out = join(root, "target/evidence/report-page");
  mkdirSync(out, { recursive: true });
  for (const dir of dirs) {
    const file = regenerate(dir);
    console.log(`${dir}: ${kilobytes(file)}`);
    for (const width of [1280, 420]) {
      const page = await open(browser, file, { width });
      const path = (part) => join(out, `${basename(dir)}-${width}-${part}.png`);
      const overflow = (await page.evaluate(() => document.documentElement.scrollWidth)) - width;
      const problems = overflow > 0 ? [`${overflow} pixels too wide`] : [];
      await page.screenshot({ path: path("page"), fullPage: true });
      for (const colorScheme of ["dark", "light"]) {
        await page.emulateMedia({ colorScheme });
        problems.push(...(await lowContrast(page)).low.map((text) => `${colorScheme} contrast ${text}`));
      }
      const rare = width === 1280 ? await page.locator("#finding-1 > .rare .entry").allTextContents() : [];
      for (const line of rare) console.log(`  listed: ${line.slice(0, 110)}`);
      for (const button of (await page.getByText("Show in context").all()).slice(0, 1)) {
        await button.click();
        await settle(page);
        await page.screenshot({ path: path("context") });
      }
      for (const problem of [...problems, ...page.problems]) console.log(`  PROBLEM at ${width}: ${problem}`);
      await page.close();
    }
  }
}

async function speed(browser) {
  const scratch = mkdtempSync(join(tmpdir(), "report-page-"));
  const file = makeRun(scratch, history({ fails: false, operations: 100_000 }), logs(2000));
  const [opened, frames, cpu] = [[], [], []];
  for (let round = 0; round < 5; round++) {
    const page = await open(browser, file);
    // The time since the navigation began, so it includes loading, decoding and drawing.
    const drawn = await page.waitForFunction(() => performance.getEntriesByName("timeline-drawn")[0]?.startTime);
    opened.push(await drawn.jsonValue());
    await page.locator("#chart").focus();
    const session = await page.context().newCDPSession(page);
    await session.send("Performance.enable", { timeDomain: "threadTicks" });
    const keys = "+++++ddaa-----";
    for (const key of keys) {
      const began = await page.evaluate(() => performance.now());
      await page.keyboard.press(key);
      await page.evaluate(() => new Promise((done) => requestAnimationFrame(() => setTimeout(done))));
      frames.push((await page.evaluate(() => performance.now())) - began);
    }
    const { metrics } = await session.send("Performance.getMetrics");
    cpu.push((1000 * metrics.find(({ name }) => name === "TaskDuration").value) / keys.length);
    if (round === 0) console.log(await page.textContent("[data-action=operations]"), kilobytes(file), page.problems);
    await page.close();
  }
  console.log(`opens in ${opened.map(Math.round).join(", ")} ms; median ${Math.round(median(opened))} ms`);
  console.log(`a zoom or pan: median ${Math.round(median(frames))} ms, ${Math.round(median(cpu))} ms of CPU time`);
  console.log(`load average ${loadavg()[0].toFixed(1)}`);
  rmSync(scratch, { recursive: true });
}

const [name, ...dirs] = process.argv.slice(2);
const command = { images, look, speed }[name];
if (!command) throw new Error("usage: report-page images DIR | look DIR... | speed");
const browser = await launch();
await command(browser, dirs).finally(() => browser.close());
