import { expect, it } from "vitest";
import { entriesFor } from "../../agent/kernel/table-share.js";

it("a host's maps have their full sizes from 2 GiB on, and at least a quarter of them", () => {
  const megabytes = [128, 470, 980, 1_990, 65_536]; // a server has a little less than its nominal size
  expect(megabytes.map((size) => entriesFor({ entries: 1_024 }, size * 2 ** 20))).toEqual([
    256, 256, 512, 1_024, 1_024,
  ]);
});
