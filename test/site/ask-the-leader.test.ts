/**
 * Hosts request ports directly from the leader: after each election they move one of their two streams to it, at random
 * times, and until then any replica forwards their requests. The test uses a whole site with real Managers and kills
 * each leader in turn.
 */
import { expect, it } from "vitest";
import type { TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import { SERVER_PORT } from "../../sandbox/site.js";
import { Call } from "./call.js";
import { destination, poolObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";

/** Stays open after its answer, because another call could take the port of a closed one. */
class OpenCall extends Call {
  close = (): void => undefined;

  override received(connection: TcpHandle, payload: Uint8Array): void {
    this.text += new TextDecoder().decode(payload);
    this.close = () => connection.close();
  }
}

it("one stream of every host follows each change of leader, and connections that need new ports never wait for that", async () => {
  const site = await WholeSite.start(
    { name: "ask the leader", hosts: [["10.0.1.1"], ["10.0.2.1"], ["10.0.3.1"]] },
    poolObject("web", ["10.0.1.1", "10.0.2.1", "10.0.3.1"]),
    vipObject("web", VIP, { outbound: { pools: ["web"] } }),
  );
  const { world, managers } = site;
  const atLeader = (): number => {
    const id = managers.leader();
    const leader = id === null ? "nobody leads" : managers.manager(id).address;
    return site.agents.filter((agent) => {
      const { activeReplica, standbyReplica } = agent.status();
      return activeReplica === leader || standbyReplica === leader;
    }).length;
  };
  await world.runUntil(() => atLeader() === 3, 10_000, "a stream of every host to the first leader");

  for (let round = 1; round <= 3; round++) {
    const leader = managers.leader();
    if (leader === null) throw new Error("nobody leads");
    managers.kill(leader);
    // To one destination every connection needs its own port. They are more than the reserve, so the leader is asked.
    const calls = [1, 2, 3].flatMap((host) =>
      Array.from(
        { length: 100 },
        () => new OpenCall(site, site.backend(host), destination(site.servers[0]!.address, SERVER_PORT)),
      ),
    );
    await world.runUntil(() => calls.every(({ text }) => text !== ""), 10_000, `all answers of round ${round}`);
    for (const call of calls) call.close();
    await world.runUntil(() => calls.every(({ end }) => end === "closed"), 10_000, `all calls of round ${round}`);
    expect(new Set(calls.map(({ text }) => /saw=(\S+)/.exec(text)?.[1])).size, "a port for each").toBe(300);
    await world.runUntil(() => atLeader() === 3, 20_000, `a stream of every host to leader ${round + 1}`);
    await managers.restart(leader);
  }
  await site.stop();
});
