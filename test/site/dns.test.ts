/** DNS servers of five Managers: names follow the replicated state, on every replica. */
import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { decode } from "dns-packet";
import { describe, expect, it } from "vitest";
import { operator } from "../../lib/client/methods.js";
import { dnsConfigOf, dnsSettings } from "../../manager/dns/settings.js";
import { SETTINGS, queryFor } from "../manager/dns/questions.js";
import { VirtualWorld, testSeed } from "../kit/virtual-world.js";
import { VirtualManagers } from "./virtual-managers.js";

const CHECKER = "named-checkzone";
const lacksChecker = spawnSync(CHECKER, ["-v"]).status !== 0;

async function managersWithDns(name: string): Promise<VirtualManagers> {
  const world = new VirtualWorld({ seed: testSeed(name) });
  const managers = new VirtualManagers(world, { overrides: { dns: dnsConfigOf(dnsSettings.parse(SETTINGS)) } });
  await managers.startAll();
  return managers;
}

let sessions = 0;

async function apply(managers: VirtualManagers, vips: Readonly<Record<string, string>>): Promise<void> {
  const objects = Object.entries(vips).map(([name, address]) => {
    const [vip = "", tenant = "default"] = name.split(".");
    return { metadata: { tenant, name: vip }, vip: { address } };
  });
  const origin = { session: (++sessions).toString(16).padStart(32, "0"), sequence: 1 };
  await managers.call(2, operator.apply, { origin, objects });
}

/** Response code and addresses that a replica answers with. */
function resolve(managers: VirtualManagers, replica: number, name: string): string {
  const query = queryFor(`${name}.west.example.com`);
  const response = managers.manager(replica).dns?.server.answer(query, "198.51.100.7", "udp") ?? null;
  if (response === null) return "no response";
  const { rcode, answers } = decode(response) as unknown as { rcode: string; answers: { data: string }[] };
  return [rcode, ...answers.map(({ data }) => data)].join(" ");
}

describe("the DNS servers of the Managers", () => {
  it("all answer for a new VIP, also without a majority, and a replica that returns answers when it is in step", async () => {
    const managers = await managersWithDns("names of VIPs");
    const { world } = managers;
    await apply(managers, { "web.shop": "203.0.113.10" });
    const all = (): readonly string[] => [1, 2, 3, 4, 5].map((replica) => resolve(managers, replica, "web.shop"));
    await world.runUntil(() => all().every((answer) => answer === "NOERROR 203.0.113.10"), 2_000, "all replicas");
    for (const replica of [3, 4, 5]) managers.kill(replica);
    await world.advance(10_000);
    expect([1, 2].map((replica) => resolve(managers, replica, "web.shop"))).toEqual(
      Array(2).fill("NOERROR 203.0.113.10"),
    );
    await managers.restart(3);
    expect(resolve(managers, 3, "web.shop")).toBe("SERVFAIL");
    await world.runUntil(() => resolve(managers, 3, "web.shop") === "NOERROR 203.0.113.10", 10_000, "replica 3");
    await managers.stopAll();
    expect(managers.failures).toEqual([]);
  });

  it("export a zone that a checker accepts, in pages", async () => {
    const managers = await managersWithDns("export of a zone");
    await apply(
      managers,
      Object.fromEntries(Array.from({ length: 600 }, (_, at) => [`v${at}`, `10.0.${at >> 8}.${at & 255}`])),
    );
    await apply(managers, { "v6.shop": "2001:db8::10" });
    const lines: string[] = [];
    let page = "";
    do {
      const answer = await managers.call(1, operator.dnsZone, { page });
      lines.push(...answer.lines);
      page = answer.nextPage;
    } while (page !== "");
    expect(lines).toHaveLength(1 + 2 + 2 + 2 * 600 + 1); // SOA, NS, addresses of ns1, both names of each VIP
    expect(new Set(lines).size).toBe(lines.length);
    expect(lines[0]).toMatch(
      /^west\.example\.com\.\t3600\tIN\tSOA\tns1\.west\.example\.com\. dns\\\.admin\.example\.com\. 1 /,
    );
    const unknown = await managers.refusal(1, operator.dnsZone, { zone: "example.org" });
    expect(unknown.code).toBe("NOT_FOUND");
    await managers.stopAll();
    if (lacksChecker) return; // the next test says so
    expect(check(lines)).toMatchObject({ status: 0 });
  });

  it.skipIf(lacksChecker)("the checker finds mistakes (needs the Debian package bind9-utils)", () => {
    expect(check(["west.example.com. 60 IN A 203.0.113.1"]).status).not.toBe(0);
  });
});

function check(lines: readonly string[]): ReturnType<typeof spawnSync> {
  const folder = mkdtempSync(join(tmpdir(), "ananta-zone-"));
  try {
    writeFileSync(join(folder, "zone"), `${lines.join("\n")}\n`);
    return spawnSync(CHECKER, ["-i", "full", "west.example.com", join(folder, "zone")], { encoding: "utf8" });
  } finally {
    rmSync(folder, { recursive: true });
  }
}
