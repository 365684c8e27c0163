/** Whom a MUX believes about the locators of its server. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer, type Socket } from "node:net";
import { beforeAll, describe, expect, it, vi } from "vitest";
import { followLocators } from "../../lib/linux/local-locators.js";
import { enterNetwork, isRoot, needsRoot } from "./namespace.js";

const NOBODY = 65_534;
/** Tells its first client a locator, and ends when that client has gone. */
const STRANGER = `
  process.setuid(${NOBODY});
  require("net").createServer((client) => {
    client.on("error", () => {}).on("close", () => process.exit()).resume();
    client.write('{"interface":"eth0","locators":["10.0.0.9"]}\\n');
  }).listen("\\0ananta-locators");`;

describe.skipIf(!isRoot)(`the locators of a MUX's server (${needsRoot})`, () => {
  beforeAll(() => enterNetwork());

  it("are not taken from another user", async () => {
    const changed = vi.fn();
    const stop = followLocators(changed);
    expect(await once(spawn(process.execPath, ["-e", STRANGER]), "exit")).toEqual([0, null]);
    stop();
    expect(changed).not.toHaveBeenCalled();
  });

  it("are taken from the own user, until a line is too long", async () => {
    const changed = vi.fn();
    const server = createServer().listen("\0ananta-locators");
    const stop = followLocators(changed);
    const [client] = (await once(server, "connection")) as [Socket];
    client.on("error", () => undefined).resume();
    client.write(`{"interface":"eth0","locators":["10.0.0.9"]}\n${"x".repeat(300_000)}`);
    await new Promise((resolve) => client.on("close", resolve));
    stop();
    server.close();
    expect(changed.mock.calls).toEqual([[{ interface: "eth0", locators: ["10.0.0.9"] }]]);
  });
});
