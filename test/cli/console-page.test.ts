/** The console's page in a real browser, with a large site whose data the test makes up. */
import type { Browser, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import type { RecentFlow, VipPage } from "../../cli/console/vip-page.js";
import { WebServer } from "../../cli/console/web-server.js";
import { ownPackage } from "../../cli/package-folder.js";
import { timeText } from "../../cli/terminal/times.js";
import { browserPath, cutTexts, openBrowser, screenshot } from "../kit/browser.js";
import { DEADLINE_MS, eventually } from "../kit/until.js";

const TOKEN = "0123456789abcdef";
const NASTY = '<img src=x onerror="document.title=1">';

const LONG = "host-7.rack-12.row-4.hall-2.eu-central-1.compute.example.com";
const ADDRESS = "2001:db8:1234:5678:9abc:def0:1234:5678";

const host = (n: number) => ({
  name: n === 70 ? LONG : `host-${n}`,
  state: n === 70 ? "silent" : n < 20 ? "drained" : "up",
  packets: (n * 7_919) % 40_000,
  cpu: 0.05,
  machines: range(n % 3).map((one) => ({
    address: n === 70 ? ADDRESS : `10.${one}.${n >> 8}.${n & 255}`,
    packets: n * 40,
  })),
});
const vip = (n: number) => ({
  name: n === 3 ? NASTY : `web-${n}`,
  tenant: "shop",
  address: n === 4 ? ADDRESS : `203.0.${n >> 8}.${n & 255}`,
  rules: [{ name: "http", protocol: "tcp", port: 80 }],
  state: n === 5 ? "no live MUX has it" : "serving",
  members: [
    { dip: "10.0.0.1", health: "up", reason: "", share: 75 },
    { dip: "10.0.0.3", health: "up", reason: "", share: 25 },
    ...(n % 500 === 0 ? [{ dip: "10.0.0.2", health: "down", reason: "connection refused", share: 0 }] : []),
  ],
});
const COUNTS = {
  connections: 1_000,
  packetsIn: 123_400,
  packetsOut: 999_900,
  bytesIn: 2e9,
  bytesOut: 123.4e9,
  resetsByRemote: 3,
  resetsByMember: 2,
  resetsByHost: 1,
  redispatched: 4,
};
function vipPage(atMs: number): VipPage {
  const named = { tenant: "shop", vip: "web-4", address: ADDRESS, flows: "inbound" } as const;
  const row = { ...named, open: 12, total: COUNTS, perSecond: COUNTS, since: "2026-05-01T12:00:00Z", missingHosts: 0 };
  const unknown = { open: null, total: null, perSecond: null, since: null, missingHosts: 1 };
  const whole = { ...row, members: { up: 1, down: 1, silent: 1 }, missingHosts: 1 };
  return {
    address: ADDRESS,
    description: NASTY,
    state: "serving",
    rules: [{ name: "r".repeat(63), protocol: "tcp_udp", port: "443", pools: ["p".repeat(63)], backendPort: "8443" }],
    problems: [`no numbers from ${LONG}: it answered no replica in time`],
    traffic: {
      at: timeText(atMs),
      windowMs: 1_000,
      hasMore: false,
      missingHosts: [],
      vips: [whole, { ...whole, flows: "outbound" }],
      members: [
        { ...row, dip: "10.0.0.1", host: "host-1", health: "up", reason: "" },
        { ...row, dip: "10.0.0.2", host: "host-2", health: "down", reason: "connection refused" },
        { ...row, ...unknown, dip: ADDRESS, host: LONG, health: "silent", reason: "its host does not answer" },
      ],
      clients: [{ ...row, remote: ADDRESS }],
    },
  };
}
const RESET_FLOW: RecentFlow = {
  lastAtMs: 1,
  protocol: "tcp",
  remote: `[${ADDRESS}]:40000`,
  member: `[${ADDRESS}]:8443`,
  isOutbound: false,
  lastedMs: 5_000,
  bytes: 1_234,
  result: "reset by the server after 5.0 s without data",
  isFine: false,
};
/** Number of pixels by which the page is wider than the window. */
const overflow = (page: Page): Promise<number> =>
  page.evaluate<number>("document.documentElement.scrollWidth - innerWidth");
const range = (count: number): readonly number[] => Array.from({ length: count }, (_, at) => at + 1);

describe.skipIf(browserPath === null)("the console's page", () => {
  /** 0: none, and all replicas are candidates. */
  let leader = 1;
  let tick = 1_700_000_000_000;
  const forms: unknown[] = [];
  const flowForms: unknown[] = [];
  const answers: Readonly<Record<string, (body: unknown) => unknown>> = {
    "/api/cluster": () => ({
      atMs: (tick += 100),
      health: "healthy",
      problems: [],
      holders: [{ address: ADDRESS, text: "mux-1 (eth0) since 2026-05-01T12:00:03Z: mux-2 stopped answering" }],
      replicas: range(5).map((id) => ({
        id,
        address: `127.0.0.1:740${id}`,
        state: leader === 0 ? "pre-candidate" : id === leader ? "leader" : "follower",
        applied: 9,
      })),
      muxes: range(8).map((n) => ({
        name: `mux-${n}`,
        state: "live",
        packets: 96_000 + 900 * n + ((tick / 100) % 50) * 400,
        cpu: 0.4,
        flows: 5,
        drops: 0,
        clients: [{ client: "198.51.100.7", vip: "203.0.0.9", percent: 31 }],
        routers: range(2).map((one) => ({ address: `10.20.0.${one}`, isUp: n !== 3 || one !== 2 })),
      })),
      hosts: range(500).map(host),
    }),
    "/api/vips": () => range(2_000).map(vip),
    "/api/snat": () => [
      { vip: "203.0.0.9", inUse: 812, owned: 900, stock: 1_000, exhaustedInSeconds: 7_200 },
      { vip: "203.0.0.1", inUse: 3_100, owned: 9_000, stock: 129_024, exhaustedInSeconds: null },
    ],
    "/api/events": () => [{ index: 1, atMs: 1, actor: "operator/anna", action: "created", kind: "Vip", name: NASTY }],
    "/api/vip": () => vipPage(tick),
    "/api/vip-flows": (body) => {
      flowForms.push(body);
      return { flows: (body as { failed: boolean }).failed ? [] : [RESET_FLOW], missingHosts: [LONG] };
    },
    "/api/scope": (body) => {
      forms.push(body);
      return { code: 1, text: `LB configuration: ${NASTY}` };
    },
  };
  const server = new WebServer({
    port: 0,
    token: TOKEN,
    folder: ownPackage().folder,
    answer: (path, body) => Promise.resolve(answers[path]?.(body)),
  });
  let browser: Browser;
  let page: Page;
  let address = "";
  const errors: string[] = [];

  beforeAll(async () => {
    address = `http://127.0.0.1:${await server.start()}/`;
    browser = await openBrowser();
    page = await browser.newPage();
    page.setDefaultTimeout(DEADLINE_MS);
    page.on("pageerror", ({ message }) => errors.push(message));
    page.on("console", (message) => {
      if (message.type() === "error") errors.push(message.text());
    });
  });
  afterEach(() => expect(errors.splice(0)).toEqual([]));
  afterAll(async () => {
    await browser?.close();
    await server.stop();
  });

  test("draws routers, MUXes, and the hosts with their backends; 500 hosts have room", async () => {
    await page.goto(`${address}#${TOKEN}`);
    await page.getByText("1 leads", { exact: true }).waitFor();
    expect(page.url(), "the token leaves the address line").toBe(address);
    const names = (list: string) => page.locator(`#${list} > li > .node .name`).allInnerTexts();
    expect(await names("routers")).toEqual(["10.20.0.1", "10.20.0.2"]);
    expect(await names("muxes")).toHaveLength(8);
    const drawn = await names("hosts");
    expect(drawn, "one with a problem is drawn, whatever is drained").toContain(LONG);
    expect(await page.locator(".field button").count()).toBe(500 - drawn.length);
    expect(await overflow(page), "long names take more lines").toBeLessThanOrEqual(0);
    expect(await page.locator("#links path.down").count(), "a BGP session that is down, and a silent host").toBe(2);
    await page.getByRole("button", { name: /^mux-3/ }).click();
    const detail = page.getByText("BGP with 10.20.0.1, 10.20.0.2 (down)");
    await detail.waitFor();
    const box = await detail.boundingBox();
    expect((box?.y ?? NaN) + (box?.height ?? NaN), "it is on the screen").toBeLessThanOrEqual(720);
    await page.screenshot({ path: screenshot("console-light"), fullPage: true });
  });

  test("finds one of 2,000 VIPs, lists those with problems, and shows names as text", async () => {
    await page.getByText("1–25 of 2,000 VIPs").waitFor();
    await page.getByRole("rowheader", { name: `shop/${NASTY}` }).waitFor();
    expect(await page.title(), "no markup from names").toBe("Ananta");
    await page.getByRole("searchbox").fill("web-1500");
    await page.getByText("1 VIP", { exact: true }).waitFor();
    expect(await page.locator("#vips tr").innerText()).toContain("2 of 3 up");
    await page.getByRole("searchbox").fill("");
    await page.getByRole("checkbox", { name: "6 with problems" }).check();
    await page.getByText("6 VIPs", { exact: true }).waitFor();
    await page.getByRole("checkbox").uncheck();
  });

  test("shows a new leader", async () => {
    leader = 0;
    await page.getByText("4 pre-candidate", { exact: true }).waitFor();
    leader = 4;
    await page.getByText("4 leads", { exact: true }).waitFor();
    await page.getByText("Manager 4 leads now").waitFor();
    expect(await page.locator("#events").innerText(), "candidates are no events").not.toContain("candidate");
  });

  test("runs scope with the keyboard alone", async () => {
    await page.getByRole("textbox", { name: "VIP", exact: true }).first().focus();
    await page.keyboard.type("203.0.0.9");
    await page.keyboard.press("Tab");
    await page.keyboard.type("80");
    await page.keyboard.press("Enter");
    await page.getByText("LB configuration").waitFor();
    expect(forms).toEqual([{ vip: "203.0.0.9", port: "80", from: "" }]);
  });

  test("an address in the table runs scope, and the keyboard continues at the answer", async () => {
    await page.getByRole("button", { name: "203.0.0.2", exact: true }).press("Enter");
    await page.locator("#result:focus").getByText("LB configuration").waitFor();
    expect(forms.at(-1)).toEqual({ vip: "203.0.0.2", port: "80", from: "" });
  });

  test("events of other days have their date and time", async () => {
    expect(await page.locator("#events time").last().innerText()).toMatch(/^\d+ [A-Z][a-z]+ \d\d:\d\d$/);
  });

  test("fits a screen of 400 px, in the dark", async () => {
    await page.emulateMedia({ colorScheme: "dark" });
    await page.setViewportSize({ width: 400, height: 900 });
    expect(await overflow(page)).toBeLessThanOrEqual(0);
    const name = await page.getByRole("rowheader", { name: "shop/web-4" }).boundingBox();
    expect(name?.width, "a long address leaves room for the name").toBeGreaterThan(150);
    await page.screenshot({ path: screenshot("console-dark-400px"), fullPage: true });
  });

  test.each([400, 800, 1_400])("cuts off no text at %i px, on either page", async (width) => {
    await page.setViewportSize({ width, height: 900 });
    await eventually(async () => expect(await cutTexts(page)).toEqual([]));
    await page.getByRole("link", { name: "shop/web-4", exact: true }).click();
    await page.getByText("reset by the server").waitFor();
    await page.getByText("down: connection refused").waitFor();
    await eventually(async () => expect(await cutTexts(page)).toEqual([]));
    await page.screenshot({ path: screenshot(`console-vip-${width}px`), fullPage: true });
    await page.goBack();
    await page.getByRole("searchbox").waitFor();
  });

  test("the page of a VIP adds up both kinds of flows, and marks numbers that lack a host", async () => {
    await page.getByRole("link", { name: "shop/web-4", exact: true }).click();
    await page.getByText(`no numbers from ${LONG}`).waitFor();
    expect(await page.title()).toBe("shop/web-4 – Ananta");
    expect(await page.locator("#vip-totals dd").allInnerTexts()).toEqual([
      ...["1 of 3", "2.0 k+", "4.0 GB+", "246.8 GB+", "6+", "4+", "2+", "8+"],
    ]);
    expect(await page.locator("#vip-open-legend b").innerText()).toBe("24");
    const silent = await page
      .locator("#vip-members tbody tr", { hasText: "silent" })
      .locator(".number")
      .allInnerTexts();
    expect(new Set(silent)).toEqual(new Set(["?"]));
    await page.getByRole("checkbox", { name: "only failed ones" }).check();
    await page.getByText("The hosts have no such record.").waitFor();
    expect(flowForms.at(-1)).toEqual({ tenant: "shop", name: "web-4", failed: true });
    await page.getByRole("link", { name: "VIPs" }).click();
    await page.getByRole("searchbox").waitFor();
  });

  test("notes that data is old: a list among the problems, the state of the site in the header", async () => {
    const other = await browser.newPage();
    other.setDefaultTimeout(DEADLINE_MS);
    await other.clock.install();
    await other.goto(`${address}#${TOKEN}`);
    await other.getByText("healthy", { exact: true }).waitFor();
    await other.route("**/api/vips", (route) => route.fulfill({ status: 502, json: { error: "no replica answers" } }));
    await other.clock.runFor(3_000);
    await other.getByRole("listitem").getByText("no new data about VIPs: no replica answers").waitFor();
    expect(await other.locator("#health").innerText()).toBe("healthy");
    await other.route("**/api/cluster", () => undefined); // it never answers
    await other.clock.runFor(6_000);
    await other.getByText("no new data: no answer for 5 s").waitFor();
    await other.close();
  });

  test("asks for the token if it is missing or wrong, and says so", async () => {
    const other = await browser.newPage();
    other.setDefaultTimeout(DEADLINE_MS);
    await other.goto(`${address}#${"0".repeat(16)}`);
    await other.getByText("the token is missing or wrong").waitFor();
    await other.getByRole("textbox", { name: "Token" }).fill(`${address}#${TOKEN}`);
    await other.getByRole("button", { name: "Open" }).click();
    await other.getByText("4 leads", { exact: true }).waitFor();
    await other.close();
  });
});
