/** Traffic counters of hosts, which report them only while an operator looks. */
import { expect, test } from "vitest";
import type { DipId, HostId } from "../../../lib/core/brands.js";
import { HostTraffics } from "../../../manager/projection/host-traffic.js";
import { virtualTime } from "../../kit/virtual-time.js";
import { ananta } from "../../../proto/gen/wire.js";
import { decoded } from "../../kit/decoded.js";

const HOST = 1 as HostId;

test("hosts are asked for 15 s after each request", async () => {
  const { time, clock } = virtualTime();
  const traffic = new HostTraffics(clock);
  expect(traffic.isWanted).toBe(false);
  traffic.want();
  await time.advance(14_000);
  expect(traffic.isWanted).toBe(true);
  await time.advance(2_000);
  expect(traffic.isWanted).toBe(false);
});

test("the newest report counts until its stream ends", () => {
  const traffic = new HostTraffics(virtualTime().clock);
  const [first, second] = [{}, {}];
  traffic.receive(
    first,
    HOST,
    decoded(ananta.v1.HostTraffic, { readAtMs: 1, machines: [{ dipId: 7, packets: 3, bytes: 120 }] }),
  );
  traffic.receive(
    second,
    HOST,
    decoded(ananta.v1.HostTraffic, { readAtMs: 2, machines: [{ dipId: 7, packets: 5, bytes: 200 }] }),
  );
  traffic.gone(first);
  expect(traffic.find(HOST)?.backends.get(7 as DipId)).toEqual({ packets: 5, bytes: 200 });
  traffic.gone(second);
  expect(traffic.find(HOST)).toBeNull();
  const many = Array.from({ length: 1_025 }, () => ({ dipId: 1 }));
  expect(() => traffic.receive({}, HOST, decoded(ananta.v1.HostTraffic, { machines: many }))).toThrow("machines");
});
