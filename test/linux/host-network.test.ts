/** Notifications of the kernel, on real interfaces of a network namespace. */
import { once } from "node:events";
import { createServer } from "node:net";
import { afterAll, beforeAll, beforeEach, describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { claimServer, isRunning } from "../../lib/linux/instance.js";
import { Neighbour } from "../../lib/linux/network/neighbour.js";
import { nodeClock } from "../../lib/runtime/node/env.js";
import { enterOwnNetwork, ip, isRoot } from "../kit/own-network.js";
import { until } from "../kit/until.js";

const ROUTER = "10.0.0.1" as IpAddress;
const FIRST_MAC = "02:00:00:00:00:01";
const SECOND_MAC = "02:00:00:00:00:02";

const macText = ({ mac }: Neighbour): string | null =>
  mac === null
    ? null
    : Buffer.from(mac.buffer)
        .toString("hex")
        .replace(/..(?!$)/g, "$&:");

describe.skipIf(!isRoot)("on a server's interface (needs root)", () => {
  let network: HostNetwork;

  beforeAll(() => enterOwnNetwork());
  beforeEach(() => {
    network?.close();
    // eth0 belongs to the server. Its router is at the other end of the cable, behind a bridge that answers for it.
    try {
      ip("link del eth0");
    } catch {
      // the first test
    }
    makeCable();
    network = new HostNetwork(nodeClock);
  });
  afterAll(() => network?.close());

  /** One namespace has both ends. The far one answers ARP because its address is not local to the near one. */
  function makeCable(): void {
    ip(`link add eth0 type veth peer name far address ${FIRST_MAC}`);
    ip("link set eth0 up");
    ip("link set far up");
    ip("address add 10.0.0.5/24 dev eth0");
    ip("route add default via 10.0.0.1 dev eth0");
  }
  const answer = (mac: string): void => void ip(`neigh replace 10.0.0.1 lladdr ${mac} nud reachable dev eth0`);

  it("a neighbour's hardware address is known at once, and updated when it changes", async () => {
    const neighbour = new Neighbour("eth0", ROUTER, network);
    expect(macText(neighbour)).toBeNull();
    answer(FIRST_MAC);
    await until(() => macText(neighbour) === FIRST_MAC);
    answer(SECOND_MAC);
    await until(() => macText(neighbour) === SECOND_MAC);
    ip("neigh change 10.0.0.1 nud failed dev eth0"); // packets go on to the last one known
    expect(macText(neighbour)).toBe(SECOND_MAC);
    neighbour.stop();
    expect(ip("neigh show dev eth0")).toBe("");
  });

  it("a neighbour that the kernel knows already is asked again", async () => {
    answer(FIRST_MAC);
    const neighbour = new Neighbour("eth0", ROUTER, network);
    await until(() => /PROBE|INCOMPLETE|FAILED/.test(ip("neigh show dev eth0")));
    neighbour.stop();
  });

  it("a neighbour is found again when the interface was created again", async () => {
    const neighbour = new Neighbour("eth0", ROUTER, network);
    answer(FIRST_MAC);
    await until(() => macText(neighbour) === FIRST_MAC);
    ip("link del eth0");
    makeCable();
    await until(() => ip("neigh show dev eth0").includes("10.0.0.1"));
    answer(SECOND_MAC);
    await until(() => macText(neighbour) === SECOND_MAC);
    neighbour.stop();
  });

  it("entries of a killed process are removed, those of an operator stay", async () => {
    ip(`neigh replace 10.0.0.9 lladdr ${SECOND_MAC} nud permanent dev eth0`);
    const link = network.view.linkNamed("eth0")!.index;
    network.keepResolved(link, ROUTER); // never removed
    await until(() => network.view.neighbour(link, ROUTER) !== null);
    expect(network.removeNeighbours()).toEqual(["neighbour 10.0.0.1 on eth0"]);
    expect(ip("neigh show dev eth0")).toMatch(/^10\.0\.0\.9 .*PERMANENT\s*$/);
    await until(() => network.view.neighbour(link, ROUTER) === null);
    expect(network.removeNeighbours()).toEqual([]);
  });

  it("a second process of a role is refused, and told the first one's id", async () => {
    const release = await claimServer("ananta-test");
    await expect(claimServer("ananta-test")).rejects.toThrow(
      `ananta-test is running already on this server, as process ${process.pid}; stop it first`,
    );
    (await claimServer("ananta-other"))();
    release();
    (await claimServer("ananta-test"))();
  });

  it.each([
    ["20, which pads names", "\0ananta-old".padEnd(108, "\0")],
    ["22 or later", "\0ananta-old"],
  ])("a process of an older release on Node.js %s has the same lock", async (_, path) => {
    const old = createServer((socket) => socket.on("error", () => undefined).end("42")).listen(path);
    await once(old, "listening");
    await expect(claimServer("ananta-old")).rejects.toThrow("as process 42");
    expect(await isRunning("ananta-old")).toBe(true);
    await once(old.close(), "close");
    expect(await isRunning("ananta-old")).toBe(false);
    const release = await claimServer("ananta-old");
    await expect(once(old.listen(path), "listening")).rejects.toMatchObject({ code: "EADDRINUSE" });
    release();
  });
});
