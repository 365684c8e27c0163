/** A headless Chromium for tests of pages. It is found on the PATH, or in the variable CHROMIUM. */
import { accessSync, constants, mkdirSync } from "node:fs";
import { delimiter, join } from "node:path";
import { type Browser, chromium, type Page } from "playwright-core";
import { DEADLINE_MS } from "./until.js";

const NAMES = ["chromium", "chromium-browser", "google-chrome"];

function isProgram(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}

/** Path of the browser; null: there is none, and the tests are skipped. */
export const browserPath: string | null =
  process.env["CHROMIUM"] ??
  (process.env["PATH"] ?? "")
    .split(delimiter)
    .flatMap((folder) => NAMES.map((name) => join(folder, name)))
    .find(isProgram) ??
  null;

if (browserPath === null) console.warn("Chromium is not installed: the console's page is not tested");

/** Background requests to other servers are switched off. */
const QUIET = ["--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update"];

export const openBrowser = (): Promise<Browser> =>
  chromium.launch({ executablePath: browserPath ?? "", args: [...QUIET, "--disable-sync"], timeout: DEADLINE_MS });

/** Returns the path of a screenshot, in a folder that git ignores. */
export function screenshot(name: string): string {
  const folder = join(import.meta.dirname, "../../.ananta/screenshots");
  mkdirSync(folder, { recursive: true });
  return join(folder, `${name}.png`);
}

/** Runs in the page. Lists that scroll up and down show all their text, and so does a chart in its frame. */
const CUT_TEXTS = `(() => {
  const pen = document.createElement("canvas").getContext("2d");
  const isCut = (node) => {
    const style = getComputedStyle(node);
    if (node.placeholder) {
      pen.font = style.font || style.fontSize + " " + style.fontFamily;
      const room = node.clientWidth - parseFloat(style.paddingLeft) - parseFloat(style.paddingRight);
      return pen.measureText(node.placeholder).width > room;
    }
    if (node.textContent.trim() === "") return false;
    const isTooHigh = style.overflowY === "hidden" && node.scrollHeight > node.clientHeight + 1;
    const isTooWide = node.clientWidth > 0 && node.scrollWidth > node.clientWidth + 1;
    return isTooHigh || isTooWide || node.getBoundingClientRect().right > innerWidth + 1;
  };
  return [...document.querySelectorAll("body *")]
    .filter((node) => node.checkVisibility() && isCut(node))
    .map((node) => node.tagName + "#" + node.id + ": " + (node.placeholder || node.textContent.trim().slice(0, 60)));
})()`;

/** Returns the beginnings of the texts that are cut off, or that leave their box or the window. */
export const cutTexts = (page: Page): Promise<readonly string[]> => page.evaluate<string[]>(CUT_TEXTS);
