/** `npm run screenshot`: makes the picture of the console for the README (usage.txt). */
import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Page } from "playwright-core";
import { Site } from "../e2e/embedded-site.js";
import { OpenConsole } from "../e2e/open-console.js";
import { browserPath, cutTexts, screenshot } from "../kit/browser.js";

const PICTURE = resolve(import.meta.dirname, "../../docs/console.png");
const PORT_BASE = 17_400;
/** Time in ms after which the lines fill their charts. */
const CHARTS_MS = 31_000;
const WIDTH = 1_200;

async function resize(page: Page, width: number): Promise<void> {
  await page.setViewportSize({ width, height: 900 });
  await sleep(500); // the charts follow
  const cut = await cutTexts(page);
  if (cut.length > 0) throw new Error(`texts are cut off at ${width} px:\n${cut.join("\n")}`);
}

async function takePictures(page: Page): Promise<void> {
  await page.getByRole("link", { name: "default/demo", exact: true }).click();
  await page.locator("#vip-open-legend b", { hasText: /\d/ }).waitFor();
  await sleep(CHARTS_MS);
  for (const width of [400, 1_400]) {
    await resize(page, width);
    await page.screenshot({ path: screenshot(`vip-${width}`), fullPage: true });
  }
  await resize(page, WIDTH);
  const { y = 0, height = 0 } = (await page.locator("#vip-members").boundingBox()) ?? {};
  await page.screenshot({ path: PICTURE, fullPage: true, clip: { x: 0, y: 0, width: WIDTH, height: y + height + 15 } });
}

if (browserPath === null || process.argv.length > 2) {
  process.stderr.write("ananta: this program takes no arguments and needs Chromium; --help says more\n");
  process.exit(2);
}
const site = new Site(PORT_BASE);
try {
  await site.untilHealthy();
  const opened = await OpenConsole.open(site.variables);
  await takePictures(opened.page).finally(() => opened.close());
  process.stdout.write(`${PICTURE}\n`);
} finally {
  await site.stop();
  site.removeData();
}
