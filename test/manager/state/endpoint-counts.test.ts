/** Counts of endpoints on a site where many DIPs came and went. */
import { expect, test } from "vitest";
import type { DipId, HostId } from "../../../lib/core/brands.js";
import { EndpointCounts } from "../../../manager/state/views/endpoint-counts.js";

test("the memory for a DIP's count does not depend on its id", () => {
  const counts = new EndpointCounts();
  const [host, dip] = [1 as HostId, (2 ** 40) as DipId]; // no array is that long
  const totals = [3, 5, 0, 2].map((count) => {
    counts.set(host, dip, count);
    return counts.ofHost(host);
  });
  expect(totals).toEqual([3, 5, 0, 2]);
});
