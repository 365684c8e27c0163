/** An agent at rest reads the kernel's log only every 400 ms. Its answers must not be that old. */
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest";
import { agentMetrics } from "../../agent/metrics.js";
import { Metrics } from "../../lib/runtime/metrics.js";
import { IDLE_TICKER_MS } from "../../lib/runtime/periodic.js";
import { OPERATOR_HOST_CONNECTIONS } from "../../manager/api/methods.js";
import { type EverydaySite, everydaySite } from "./everyday-site.js";
import { destination } from "./whole-site.js";

const VIP = "10.0.0.50";
const [REST_MS, PHASE_MS, HANDSHAKE_MS] = [10 * IDLE_TICKER_MS, 110, 20];

let made: EverydaySite;
afterEach(() => made.site.stop());

async function scrape(name: string): Promise<number> {
  const metric = agentMetrics(made.site.agents[0]!).find((one) => one.name === name)!;
  await metric.prepare?.();
  return metric.read().reduce((sum, { value }) => sum + value, 0);
}

describe("a connection that begins between two ticks of a resting agent", () => {
  let packetsBefore = 0;

  beforeEach(async () => {
    made = await everydaySite(expect.getState().currentTestName!, { hosts: [["10.0.0.11"]] });
    const { site } = made;
    await made.ok(`expose web --address ${VIP} --port 80 --to host-1`);
    await site.advance(REST_MS - (site.nowMs % IDLE_TICKER_MS) + PHASE_MS);
    packetsBefore = await scrape("ananta_agent_tracked_packets_total");
    const { address, port } = destination(VIP, 80);
    site.clients[0]!.connect(address, port, { received: () => undefined, ended: () => undefined }, site.nowMs);
    await site.advance(HANDSHAKE_MS);
  });

  it("is in the next scrape", async () => {
    const tracked = (await scrape("ananta_agent_tracked_packets_total")) - packetsBefore;
    expect(tracked).toBe(made.site.kernels === null ? 0 : 3);
  });

  it("costs each scrape one status", async () => {
    const status = vi.spyOn(made.site.agents[0]!, "status");
    const metrics = new Metrics(agentMetrics(made.site.agents[0]!));
    await metrics.text();
    await metrics.text();
    expect(status).toHaveBeenCalledTimes(2);
  });

  it("is in the next list of flows", async () => {
    expect(await made.ok("flow list --vip web --open")).toContain(made.site.clients[0]!.address);
  });

  it("counts for the next question whether the host has drained", async () => {
    const { managers } = made.site;
    const answer = await managers.call(managers.leader()!, OPERATOR_HOST_CONNECTIONS, { host: "host-1" });
    expect(answer).toMatchObject({ answered: true, open: 1 });
  });
});
