/** Whom a MUX believes about the locators of its server. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { beforeAll, describe, expect, it, onTestFinished, vi } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { followLocators, type LocalLocators, LocatorPublisher } from "../../lib/linux/local-locators.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { OwnAgent } from "../../mux/io/own-agent.js";
import { silentLog } from "../kit/silent-log.js";
import { eventually } from "../kit/until.js";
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

  it("pass between this release and one on Node.js 20, which pads the socket's name", async () => {
    const padded = "\0ananta-locators".padEnd(108, "\0");
    const told = { interface: "br0", locators: ["10.1.1.5" as IpAddress] };
    const oldAgent = createServer((client) => client.end(`${JSON.stringify(told)}\n`)).listen(padded);
    const heard = Promise.withResolvers<LocalLocators>();
    const stop = followLocators(heard.resolve);
    expect(await heard.promise).toEqual(told);
    stop();
    await once(oldAgent.close(), "close");
    const publisher = new LocatorPublisher();
    onTestFinished(() => publisher.close());
    publisher.publish(told);
    expect(JSON.parse(String(await once(connect(padded), "data")))).toEqual(told);
  });

  const OWN = ["10.0.0.2", "fd00::2"] as IpAddress[];
  const knownTo = (agent: OwnAgent, ...locators: readonly string[]): LocalLocators =>
    agent.locators("eth0", OWN, (visit) => {
      for (const locator of locators) visit(Int32Array.from(addressWords(locator)!), 0);
    });

  it("are those of its own addresses that may be one, while no agent has spoken", () => {
    const agent = new OwnAgent(silentLog, null);
    const lists = [[], ["10.0.0.3"], ["10.0.0.3", "10.0.0.2"], ["fd00::2"]];
    expect(lists.map((list) => knownTo(agent, ...list).locators)).toEqual([OWN, [], ["10.0.0.2"], ["fd00::2"]]);
  });

  it("pass to the MUX's next process, but not over a boot", async () => {
    const folder = mkdtempSync(join(tmpdir(), "ananta-locators-"));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    const told = { interface: "br0", locators: ["10.1.1.5" as IpAddress] };
    const publisher = new LocatorPublisher();
    publisher.publish(told);
    const stop = new OwnAgent(silentLog, folder).follow(() => undefined);
    await eventually(() => expect(knownTo(new OwnAgent(silentLog, folder), "10.1.1.5")).toEqual(told));
    stop();
    publisher.close();
    expect(knownTo(new OwnAgent(silentLog, folder), "10.0.0.2").locators).toEqual(["10.1.1.5", "10.0.0.2"]);
    writeFileSync(join(folder, "agent-locators"), `another boot\n${JSON.stringify(told)}\n`);
    expect(knownTo(new OwnAgent(silentLog, folder), "10.1.1.5").locators).toEqual([]);
  });
});
