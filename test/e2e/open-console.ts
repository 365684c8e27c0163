/** `ananta console` beside a running site, with its page in a headless browser. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { resolve } from "node:path";
import type { Browser, Page } from "playwright-core";
import { openBrowser } from "../kit/browser.js";
import { DEADLINE_MS } from "../kit/until.js";

export class OpenConsole {
  readonly page: Page;
  readonly #browser: Browser;
  readonly #process: ChildProcess;

  private constructor(process: ChildProcess, browser: Browser, page: Page) {
    this.#process = process;
    this.#browser = browser;
    this.page = page;
  }

  static async open(variables: NodeJS.ProcessEnv): Promise<OpenConsole> {
    const command = [resolve(import.meta.dirname, "../../dist/cli/main.js"), "console"];
    const child = spawn(process.execPath, command, { env: variables, stdio: ["ignore", "pipe", "inherit"] });
    const [address] = (await once(child.stdout, "data")) as [Buffer];
    const browser = await openBrowser();
    const page = await browser.newPage({ viewport: { width: 1_360, height: 900 } });
    page.setDefaultTimeout(DEADLINE_MS);
    await page.goto(address.toString("utf8").trim());
    return new OpenConsole(child, browser, page);
  }

  /** Waits until the page shows another Manager as the leader. */
  async leaderOtherThan(nodeId: number): Promise<void> {
    await this.page
      .locator("#replicas")
      .getByText(new RegExp(`^[^${nodeId}] leads$`))
      .waitFor();
  }

  async close(): Promise<void> {
    await this.#browser.close();
    this.#process.kill("SIGINT");
    if (this.#process.exitCode === null) await once(this.#process, "exit");
  }
}
