/** Which broken connections of a chaos run the docs allow. */
import { describe, expect, it } from "vitest";
import { allowedEnd, type EndedConnection } from "./allowed-ends.js";
import { SiteHistory } from "./site-history.js";

const inbound: EndedConnection = {
  flow: "tcp 198.51.100.10:30000 203.0.113.10:80",
  step: "",
  openedMs: 50_000,
  atMs: 60_000,
  because: "reset",
  dip: "10.1.1.1",
  saw: "198.51.100.10:30000",
  direction: "inbound",
  host: "host-1",
  isGivenUp: false,
  hosts: 2,
  synHosts: 1,
  workedMs: { giveUp: 30_000, queue: 3_000 },
};
const outbound: EndedConnection = { ...inbound, direction: "outbound" };
const allTheTime = Array.from({ length: 100 }, (_, second) => second * 1_000);

function away(because: "killed" | "ended" | "frozen", fromMs: number, toMs: number): SiteHistory {
  const history = new SiteHistory();
  history.agentAway("host-1", because, fromMs);
  history.allServe(toMs);
  return history;
}

const end = (connection: EndedConnection, history: SiteHistory, grantsMs = allTheTime): string | null =>
  allowedEnd(connection, history, grantsMs);

describe("a broken connection", () => {
  it("breaks a promise, also after a restart of its host's agent", () => {
    expect(end(inbound, new SiteHistory())).toBeNull();
    expect(end(inbound, away("killed", 51_000, 55_000))).toBeNull();
    expect(end(outbound, away("ended", 51_000, 55_000))).toBeNull();
    expect(end(outbound, away("killed", 58_000, 59_000))).toBeNull();
    expect(end({ ...outbound, because: "answered by another DIP" }, away("killed", 51_000, 55_000))).toBeNull();
  });

  it("by SNAT may end if it began just before its host's agent was killed", () => {
    expect(end(outbound, away("killed", 51_000, 55_000))).toContain("SNAT");
    expect(end({ ...outbound, host: "host-2" }, away("killed", 51_000, 55_000))).toBeNull();
  });

  it("by SNAT may end if it never got a port", () => {
    const withoutPort = { ...outbound, saw: null, openedMs: 57_000 };
    expect(end(withoutPort, new SiteHistory(), [50_000, 90_000])).toContain("port");
    expect(end({ ...withoutPort, saw: "203.0.113.10:1024" }, new SiteHistory(), [50_000, 90_000])).toBeNull();
    expect(end(withoutPort, new SiteHistory())).toBeNull();
    expect(end({ ...withoutPort, workedMs: { giveUp: 5_000, queue: 500 } }, new SiteHistory())).toContain("Managers");
  });

  it("may end if its pool changed while it sent SYNs", () => {
    const history = new SiteHistory();
    expect(end({ ...inbound, synHosts: 2 }, history)).toBeNull();
    history.memberChanges.push({ atMs: 51_000, isStall: false });
    expect(end({ ...inbound, synHosts: 2 }, history)).toContain("SYN");
    expect(end(inbound, history)).toBeNull();
  });

  it("may end if three hosts passed it on because the machine was too busy for them", () => {
    const stalled = new SiteHistory();
    stalled.hostsSilent(["host-2"], 52_000);
    expect(end({ ...inbound, hosts: 3 }, stalled)).toBeNull();
    stalled.hostsSilent([], 59_000);
    expect(end({ ...inbound, hosts: 3 }, stalled)).toContain("busy");
    expect(end(inbound, stalled)).toBeNull();
    const killed = away("killed", 58_000, 58_500);
    killed.hostsSilent(["host-1"], 59_000);
    expect(end({ ...inbound, hosts: 3 }, killed)).toBeNull();
  });

  it("without an answer for 30 s is judged only if host and machine worked for long enough", () => {
    const hanging = { ...inbound, because: "without progress" as const, isGivenUp: true };
    expect(end(hanging, away("frozen", 35_000, 45_000))).toBeNull();
    expect(end(hanging, away("frozen", 31_000, 55_000))).toContain("work");
    expect(end({ ...hanging, workedMs: { giveUp: 5_000, queue: 500 } }, new SiteHistory())).toContain("work");
  });
});
