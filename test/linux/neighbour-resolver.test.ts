/** The times at which a process has its neighbours confirmed, with a kernel in memory. */
import { expect, test } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { NeighbourResolver } from "../../lib/linux/network/neighbour-resolver.js";
import type { NetworkView } from "../../lib/linux/network/network-view.js";

const ROUTER = "10.0.0.1" as IpAddress;

/** Four neighbours that were added at different times, some seconds later. */
function settled() {
  const seen = { nowMs: 0, ticks: 0, probes: 0, isRouterDead: false };
  const entries = new Map<IpAddress, { readonly mac: string | null; readonly isConfirmed: boolean }>();
  const view = {
    neighbour: (_: number, address: IpAddress) => entries.get(address),
    linkAt: () => ({ hasCarrier: true }),
  };
  const resolver: NeighbourResolver = new NeighbourResolver({
    view: () => view as unknown as NetworkView,
    nowMs: () => seen.nowMs,
    request: ({ link, address, how }) => {
      const isConfirmed = !(seen.isRouterDead && address === ROUTER);
      entries.set(address, { mac: isConfirmed || how === "probe" ? "02:00:00:00:00:01" : null, isConfirmed });
      if (how === "probe") seen.probes++;
      if (isConfirmed) resolver.answered(link, address);
    },
  });
  const run = (ms: number): void => {
    const endMs = seen.nowMs + ms;
    for (; seen.nowMs + resolver.pauseMs <= endMs; seen.ticks++) {
      seen.nowMs += resolver.pauseMs;
      resolver.tick();
    }
  };
  for (const last of [1, 2, 3, 4]) {
    resolver.keep(1, `10.0.0.${last}` as IpAddress, last === 1);
    resolver.tick();
    seen.nowMs += 230;
  }
  run(5_000);
  seen.ticks = seen.probes = 0;
  return { resolver, seen, run };
}

test("a few neighbours are confirmed together, once a second", () => {
  const { seen, run } = settled();
  run(10_000);
  expect(seen).toMatchObject({ ticks: 10, probes: 40 });
});

test("a router that dies just after an answer is silent within 2.5 s", () => {
  const { resolver, seen, run } = settled();
  seen.isRouterDead = true;
  run(2_000);
  expect(resolver.stateOf(1, ROUTER).isSilent).toBe(false);
  run(500);
  expect(resolver.stateOf(1, ROUTER).isSilent).toBe(true);
});
