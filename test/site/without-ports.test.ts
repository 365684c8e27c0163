/** `ananta status` reports backends that cannot open connections to the outside. */
import { expect, it } from "vitest";
import { clusterView } from "../../cli/status/cluster-view.js";
import { SERVER_PORT } from "../../sandbox/site.js";
import { OPERATOR_CLUSTER_STATUS } from "../../manager/api/methods.js";
import { managerMetrics } from "../../manager/metrics.js";
import { destination, poolObject, vipObject, WholeSite } from "./whole-site.js";

it("a backend is reported before its ports run out, while its connections find no SNAT port, and for 20 s afterwards", async () => {
  // A SYN is repeated after 3 s. If it crossed the reset at the end of its wait, it would count as another connection.
  const outbound = { pools: ["crawler"], maxPorts: 8, queueSeconds: 2 };
  const site = await WholeSite.start(
    { name: "without ports", hosts: [["10.0.1.1"], ["10.0.2.1"]], muxes: 2, clients: 1 },
    poolObject("crawler", ["10.0.1.1", "10.0.2.1"]),
    vipObject("out", "203.0.113.10", { outbound }),
  );
  const status = async () => {
    const surveys = site.managers.replicas.map(async ({ nodeId, apiAddress }) => ({
      endpoint: apiAddress,
      answer: await site.managers.call(nodeId, OPERATOR_CLUSTER_STATUS, {}),
      error: null,
    }));
    const { health, problems } = clusterView((await Promise.all(surveys)) as Parameters<typeof clusterView>[0], 0);
    return { health, problems };
  };
  await site.advance(10_000);
  expect(await status()).toEqual({ health: "healthy", problems: [] });

  const [server] = site.servers;
  const place = `${server!.address}:${SERVER_PORT}`;
  const remedy = "raise outbound.maxPorts of VIP default/out";
  const warning = (ports: number): string =>
    `host host-1: 10.0.1.1 uses ${ports} of its 8 possible SNAT ports for tcp to ${place}: ${remedy}`;
  const open = (flows: number) =>
    site.flows({
      direction: "outbound",
      flows,
      sources: [site.backend(1)],
      destinations: [destination(server!.address, SERVER_PORT)],
    });
  const first = open(7);
  await site.advance(15_000);
  expect(await status(), "before any connection fails").toEqual({ health: "degraded", problems: [warning(7)] });
  const leader = site.managers.manager(site.managers.leader()!);
  expect(
    managerMetrics(leader)
      .find(({ name }) => name === "ananta_snat_dips_running_short")!
      .read(),
  ).toEqual([
    { labels: { protocol: "tcp" }, value: 1 },
    { labels: { protocol: "udp" }, value: 0 },
  ]);

  const flows = open(5);
  await site.advance(15_000);
  expect(flows.statistics(), "eight ports serve eight connections to one place").toMatchObject({ open: 1 });
  const { health, problems } = await status();
  expect(health).toBe("degraded");
  expect(problems).toEqual([
    expect.stringMatching(/^host host-1: 10\.0\.1\.1 gets no SNAT port: 4 connections failed/),
    warning(8),
  ]);
  await site.advance(35_000);
  expect(await status()).toEqual({ health: "degraded", problems: [warning(8)] });
  first.finish();
  await site.advance(15_000);
  expect(await status()).toEqual({ health: "healthy", problems: [] });
  await site.stop();
});
