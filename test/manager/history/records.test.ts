import { expect, test } from "vitest";
import { bytes, text } from "../../../manager/history/history-keys.js";
import { putRecord, readRecord } from "../../../manager/history/records.js";
import { silentLog } from "../../kit/silent-log.js";
import { VirtualWorld } from "../../kit/virtual-world.js";

const VALUE = JSON.stringify({ dip: "10.0.0.1" });

test("a record with any bit flipped is not returned, and records of earlier builds are", async () => {
  const world = new VirtualWorld({ seed: 1 });
  const store = await world.run(world.env("replica").disk.openStore("/history"));
  const read = async (key: string, value: Uint8Array): Promise<string | null> => {
    await world.run(store.put(bytes(key), value));
    return world.run(readRecord(store, silentLog, key));
  };
  const { value } = putRecord(["a", VALUE]);
  expect([await read("a", value), await read("b", value), await read("a", bytes(VALUE))]).toEqual([VALUE, null, VALUE]);
  for (let bit = 0; bit < 8 * value.length; bit++) {
    const flipped = value.map((byte, at) => (at === bit >> 3 ? byte ^ (1 << (bit & 7)) : byte));
    expect(await read("a", flipped), `bit ${bit}`).toBeNull();
  }
});

test("a damaged record stays in the store, and is logged once", async () => {
  const world = new VirtualWorld({ seed: 1 });
  const { disk, log } = world.env("replica");
  const store = await world.run(disk.openStore("/history"));
  const { value } = putRecord(["a", VALUE]);
  await world.run(store.put(bytes("b"), value));
  for (let read = 0; read < 2; read++) expect(await world.run(readRecord(store, log, "b"))).toBeNull();
  expect(text((await world.run(store.get(bytes("b"))))!)).toBe(text(value));
  expect(world.log.find(/is damaged/, "replica")).toHaveLength(1);
});

test("earlier builds read a record with a checksum", () => {
  expect(JSON.parse(text(putRecord(["a", VALUE]).value))).toEqual(JSON.parse(VALUE));
  expect(Number(text(putRecord(["through", "12"]).value))).toBe(12);
});
