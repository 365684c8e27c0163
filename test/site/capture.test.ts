/** An operator captures packets of a running site and reads them with tshark (virtual time, real tshark). */
import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, describe, expect, test } from "vitest";
import { parseIdentity } from "../../lib/core/identity.js";
import type { Port } from "../../lib/core/brands.js";
import type { TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import * as methods from "../../manager/api/methods.js";
import { Call } from "./call.js";
import { ananta as run, type Run } from "./desk.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const folder = mkdtempSync(join(tmpdir(), "ananta-capture-"));
afterAll(() => rmSync(folder, { recursive: true }));

let site: WholeSite;
afterEach(() => site.stop());

async function start(name: string): Promise<void> {
  const hosts = [["10.0.1.1"], ["10.0.2.1"]];
  site = await WholeSite.start(
    { name, hosts, muxes: 3 },
    poolObject("web", hosts.flat()),
    vipObject("web", VIP, {
      rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`), ruleObject("udp/53 -> web:8080")],
    }),
  );
}

const ananta = (...words: readonly string[]): Promise<Run> => run(site, site.clients[1]!, words); // it has 20

interface Shown {
  readonly at: string;
  readonly comment: string;
  readonly protocols: string;
  readonly destination: string;
}

/** Copies a file of the simulated machine to a real one, and returns its packets as tshark shows them. */
async function shown(path: string): Promise<readonly Shown[]> {
  const file = await site.world.run(site.world.env("desk").disk.openFile(path));
  const bytes = await site.world.run(file.readAt(0, await site.world.run(file.size())));
  await site.world.run(file.close());
  const real = join(folder, "packets.pcapng");
  writeFileSync(real, bytes);
  const fields = ["frame.interface_name", "frame.comment", "frame.protocols", "ip.dst"].flatMap((name) => ["-e", name]);
  const result = spawnSync("tshark", ["-r", real, "-T", "fields", ...fields], { encoding: "utf8" });
  expect(result.stderr.replace(/^Running as user.*\n/m, ""), "tshark warns about nothing").toBe("");
  return result.stdout
    .split("\n")
    .filter((line) => line !== "")
    .map((line) => {
      const [at = "", comment = "", protocols = "", to = ""] = line.split("\t");
      return { at, comment, protocols, destination: to };
    });
}

const hasTshark = spawnSync("tshark", ["--version"]).status === 0;
if (!hasTshark) console.warn("tshark is not installed: captures of a site are not checked with it");

describe.skipIf(!hasTshark)("ananta capture", () => {
  test("shows a datagram at the MUX, and at the host before and after translation", async () => {
    await start("capture a datagram");
    const started = await ananta("capture", "start", "--dip", "10.0.1.1", "--filter", "udp port 8080", "--name", "dns");
    expect(started).toMatchObject({ code: 0, err: "" });
    expect(started.out).toBe("dns captures on mux/mux-1, mux/mux-2, mux/mux-3, host/host-1 for 5m\n");
    const client = site.clients[0]!; // the site has some
    const to = destination(VIP, 53);
    for (let port = 5_001; port <= 5_020; port++) {
      const tuple = { source: client.address, sourcePort: port as Port };
      client.sendUdp(
        { ...tuple, destination: to.address, destinationPort: to.port },
        new TextEncoder().encode("test message"),
      );
    }
    await site.advance(100);
    const { out } = await ananta("capture", "list");
    expect(out).toContain("dip default/10.0.1.1");
    expect((await ananta("capture", "stop")).out).toMatch(/^dns stopped with [1-9]\d* packets/);
    expect(await ananta("capture", "get", "/home/dns.pcapng")).toMatchObject({ code: 0, err: "" });
    const packets = await shown("/home/dns.pcapng");
    const received = packets.filter(({ at }) => at === "host-1 received");
    const toBackend = packets.filter(({ at }) => at === "host-1 to-machine");
    expect(received.length, "about half of the datagrams").toBeGreaterThan(3);
    expect(received.length).toBeLessThan(17);
    expect(toBackend).toHaveLength(received.length);
    expect(received[0]).toMatchObject({
      comment: "host host-1: from the network, before translation",
      protocols: expect.stringMatching(/^raw:ip:udp:gre:ip:udp/) as string,
      destination: `10.0.1.1,${VIP}`,
    });
    expect(toBackend[0]!.destination).toBe("10.0.1.1");
    expect((await ananta("capture", "get", "/home/dns.pcapng")).err).toContain("exists already");
  });

  test("follows the packets of a VIP over all hops, and says why one was dropped", async () => {
    await start("capture a VIP");
    await ananta("capture", "start", "--vip", "web", "--filter", "tcp");
    const [client] = site.clients;
    const call = new Call(site, client!, destination(VIP, 80));
    new Call(site, client!, destination(VIP, 81));
    await site.advance(500);
    expect(call.end).toBe("closed");
    await ananta("capture", "stop");
    await ananta("capture", "get", "/home/vip.pcapng");
    const list = await ananta("flow", "list", "--vip", "web");
    expect(list.out).toMatch(/RESULT +CAPTURES\n.* closed by the client .* capture-[0-9a-f]{6}\n/);
    const [, flow = ""] = /(tcp:\S+)/.exec(list.out) ?? [];
    expect((await ananta("flow", "why", flow)).out).toMatch(
      /Captured: +(capture-\w+); save the packets with: ananta capture get FILE \1\n/,
    );
    const packets = await shown("/home/vip.pcapng");
    const hops = packets.slice(0, 20).map(({ at }) => at.replace(/-\d/, ""));
    for (const hop of [
      "mux received",
      "mux sent",
      "host received",
      "host to-machine",
      "host from-machine",
      "host sent",
    ])
      expect(hops).toContain(hop);
    expect(packets.filter(({ comment }) => comment.endsWith("; dropped here: no_rule")).length).toBeGreaterThan(0);
  });

  test("waits a day for a reset, and has the packets before it", async () => {
    await start("capture a reset");
    await ananta("capture", "start", "--vip", "web", "--ring", "24h", "--trigger", "rst", "--name", "rare");
    const count = async (file: string): Promise<number> => {
      const { out } = await ananta("capture", "get", `/home/${file}`);
      return Number(/: (\d+) packets of rare/.exec(out)?.[1]);
    };
    const to = destination(VIP, 80);
    let open: TcpHandle | null = null;
    const application = { connected: (it: TcpHandle) => void (open = it), received: () => {}, ended: () => {} };
    site.clients[0]!.connect(to.address, to.port, application, site.nowMs); // the site has some
    await site.advance(1_000);
    expect(await count("none.pcapng")).toBe(0);
    (open as TcpHandle | null)?.abort();
    await site.advance(500);
    expect(await count("reset.pcapng")).toBeGreaterThan(10);
    const packets = await shown("/home/reset.pcapng");
    expect(packets.filter(({ at }) => at.endsWith(" to-machine")).length, "from the SYN to the reset").toBeGreaterThan(
      2,
    );
    expect((await ananta("capture", "list")).out).toMatch(/rare +vip default\/web +<none> +until 2030-01-02/);
  });

  test.each(["--vip web", "--dip 10.0.1.1"])("with %s has the resets of a host to both ends", async (selection) => {
    await start(`capture both resets ${selection}`);
    await site.apply(poolObject("web", ["10.0.1.1"]));
    const to = destination(VIP, 80);
    const application = { connected: () => {}, received: () => {}, ended: () => {} };
    site.clients[0]!.connect(to.address, to.port, application, site.nowMs); // the site has some
    await site.advance(1_000);
    await ananta("capture", "start", ...selection.split(" "), "--filter", "tcp[tcpflags] & tcp-rst != 0");
    expect((await ananta("flow", "reset", "--vip", "web")).code).toBe(0);
    await site.advance(500);
    await ananta("capture", "get", "/home/both.pcapng");
    const places = (await shown("/home/both.pcapng")).map(({ at }) => at);
    expect(places).toEqual(["host-1 to-machine", "host-1 sent"]);
  });

  test("ends at its time, and names what is wrong with a request", async () => {
    await start("capture ends");
    const started = await ananta("capture", "start", "--host", "host-2", "--for", "10", "--name", "short");
    expect(started.out, "a number without a unit is in seconds").toMatch(/ for 10s\n$/);
    await site.advance(12_000);
    expect((await ananta("capture", "list")).out).toMatch(/short +host host-2 .*time is over/);
    const toOthers = await site.managers.call(1, methods.OPERATOR_READ_CAPTURE, {
      kind: "mux",
      place: "mux-1",
      name: "short",
    });
    expect(toOthers.packets, "no MUX sent anything to host-2").toEqual([]);
    const refusals = [
      [["--dip", "10.0.1.1", "--filter", "vlan 3"], 1, '"vlan" at character 1 is not supported'],
      [["--dip", "10.9.9.9"], 1, "DIP default/10.9.9.9 is not known"],
      [["--dip", "10.0.1.1", "--vip", VIP], 2, "give one of --dip, --vip and --host"],
      [["--dip", "10.0.1.1", "--snaplen", "7"], 2, "use 64 to 65535"],
      [["--host", "host-9"], 1, 'host "host-9" has never registered'],
    ] as const;
    for (const [words, code, reason] of refusals) {
      const refused = await ananta("capture", "start", ...words);
      expect(refused.code, reason).toBe(code);
      expect(refused.err).toContain(reason);
    }
    expect((await ananta("capture", "stop")).err).toContain("no capture is running");
    expect((await ananta("capture", "stop", "other")).err).toContain('has a capture "other"');
  });
});

test("the name of a capture is not given to one of other hosts", async () => {
  await start("name of a capture");
  await ananta("capture", "start", "--dip", "10.0.1.1", "--name", "one");
  await ananta("capture", "stop");
  const { code, err } = await ananta("capture", "start", "--vip", "web", "--name", "one");
  expect([code, err]).toEqual([1, expect.stringContaining('capture "one" takes other packets')]);
  expect((await ananta("capture", "list")).out).not.toContain("host-2");
});

test("only operators read packets, and the history names them", async () => {
  await start("capture rights");
  const call = async (
    path: string,
    run: (channel: ReturnType<ReturnType<typeof site.world.env>["network"]["connect"]>) => Promise<unknown>,
  ) => {
    const identity = parseIdentity(`spiffe://site/${path}`)!;
    const channel = site.world
      .env(path.replaceAll("/", "-"), { identity })
      .network.connect(site.managers.apiAddresses[0]!);
    return site.world.run(run(channel).finally(() => channel.close()));
  };
  const request = { name: "all", dip: "10.0.1.1", forSeconds: 60 };
  const limits = { deadlineMs: 5_000 };
  for (const path of ["viewer/vera", "tenant/default/tom", "host/host-1"])
    await expect(
      call(path, (channel) => channel.call(methods.OPERATOR_START_CAPTURE, request, limits)),
    ).rejects.toThrow("may not capture packets");
  await call("operator/olga", (channel) => channel.call(methods.OPERATOR_START_CAPTURE, request, limits));
  const read = { kind: "host", place: "host-1", name: "all" };
  for (let time = 0; time < 3; time++)
    await call("operator/carl", (channel) => channel.call(methods.OPERATOR_READ_CAPTURE, read, limits));
  const { changes } = await site.managers.call(1, methods.OPERATOR_HISTORY, { limit: 2 });
  expect(changes?.map(({ actor, action, kind, name }) => [actor, action, kind, name].join(" "))).toEqual([
    "operator/carl read Capture all",
    "operator/olga captured Dip 10.0.1.1",
  ]);
});
