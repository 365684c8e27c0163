/** Cost of a search for a port, and the conditions for another one (S4). */
import { expect, it } from "vitest";
import type { DipId, IpAddress, VipId } from "../../../../lib/core/brands.js";
import { createRandom } from "../../../../lib/core/random.js";
import { Addresses } from "../../../../agent/dataplane/tables/addresses.js";
import { NatFlow } from "../../../../agent/dataplane/flows/nat-flow.js";
import { SnatPorts } from "../../../../agent/dataplane/snat/snat-ports.js";
import { testSeed } from "../../../kit/virtual-world.js";

const VIP = "198.51.100.1" as IpAddress;
const REMOTE = 7;
const RANGE = 1_000;

function tcpFlow(vip: number, remote: number): NatFlow {
  const flow = new NatFlow();
  flow.protocol = 6;
  flow.vip = vip;
  flow.setRemote(remote, 443);
  return flow;
}

/** Two ranges of DIP 1 whose ports are all in use for `REMOTE`. The second is recalled. */
function exhausted() {
  const addresses = new Addresses(16, new Uint8Array(8));
  const vip = addresses.take(VIP);
  const ports = new SnatPorts(64, 64, createRandom(testSeed("search")), addresses);
  const add = (range: number): void =>
    ports.addRange({ vipId: 1 as VipId, vip: VIP, protocol: 6, range, dipId: 1 as DipId }, vip, 0);
  const taken = new Set<string>();
  let looks = 0;
  const known = {
    isTaken: ({ remote }: NatFlow, port: number): boolean => {
      looks++;
      return taken.has(`${remote}/${port}`);
    },
    reclaim: (): boolean => {
      looks++;
      return false;
    },
  };
  const open = (nowMs: number, remote = REMOTE): number => {
    const port = ports.allocate(known, 1, tcpFlow(vip, remote), nowMs);
    if (port >= 0) taken.add(`${remote}/${port}`);
    return port;
  };
  add(RANGE);
  add(RANGE + 1);
  const flows = Array.from({ length: 16 }, () => {
    const port = open(0);
    return { port, range: ports.allocatedRange, use: ports.allocatedUse };
  });
  ports.recall(vip, 6, RANGE + 1);
  const close = ({ port, range, use }: (typeof flows)[number], nowMs: number): void => {
    taken.delete(`${REMOTE}/${port}`);
    ports.release(range, use, port, nowMs);
  };
  const looksFor = (work: () => void): number => {
    const before = looks;
    work();
    return looks - before;
  };
  return { ports, vip, add, open, close, flows, looksFor };
}

const isRecalled = ({ port }: { readonly port: number }): boolean => port >> 3 === RANGE + 1;

it("packets without a free port cause one search, not one each, while a range is recalled", () => {
  const { open, close, flows, looksFor } = exhausted();
  close(flows.find(isRecalled)!, 1);
  expect(looksFor(() => open(2))).toBeGreaterThanOrEqual(8);
  const looks = looksFor(() => {
    for (let packet = 0; packet < 1_000; packet++) expect(open(3)).toBe(-1);
  });
  expect(looks, "a few random tries each").toBe(8_000);
});

it("another destination is searched normally", () => {
  const { open, close, flows } = exhausted();
  close(flows.find(isRecalled)!, 1);
  expect(open(2)).toBe(-1);
  expect(open(2, 8)).toBeGreaterThan(0);
});

it("the end of a flow to the destination, a new range, and the end of the recall each allow another search", () => {
  for (const what of ["flow", "range", "recall"] as const) {
    const { ports, vip, add, open, close, flows } = exhausted();
    close(flows.find(isRecalled)!, 1);
    expect(open(2)).toBe(-1);
    if (what === "flow")
      close(
        flows.find((flow) => !isRecalled(flow))!,
        3,
      );
    else if (what === "range") add(RANGE + 2);
    else ports.endRecall(vip, 6, RANGE + 1);
    expect(open(3), what).toBeGreaterThan(0);
  }
});

/**
 * Four ranges of DIP 1, with a flow on each of the first two. One range more than requested could be returned at once.
 */
function working() {
  const addresses = new Addresses(16, new Uint8Array(8));
  const vip = addresses.take(VIP);
  const ports = new SnatPorts(64, 64, createRandom(testSeed("surplus")), addresses);
  const nobody = { isTaken: () => false, reclaim: () => true };
  const add = (range: number): void =>
    ports.addRange({ vipId: 1 as VipId, vip: VIP, protocol: 6, range, dipId: 1 as DipId }, vip, 0);
  const open = (remote: number): { readonly range: number; readonly use: number } => {
    ports.allocate(nobody, 1, tcpFlow(vip, remote), 0);
    return { range: ports.allocatedRange, use: ports.allocatedUse };
  };
  add(RANGE);
  const first = open(1);
  ports.recall(vip, 6, RANGE);
  add(RANGE + 1);
  const second = open(2);
  ports.endRecall(vip, 6, RANGE);
  add(RANGE + 2);
  add(RANGE + 3);
  const returnable = (): readonly number[] => ports.returnable().map(({ range }) => range);
  return { ports, vip, first, second, open, returnable };
}

it("if a number of ranges is recalled, unused ones are returned, and no flow starts on a chosen one", () => {
  const { ports, vip, open, returnable } = working();
  ports.recallSurplus(1, vip, 6, 2);
  expect([...returnable()].sort()).toEqual([RANGE + 2, RANGE + 3]);
  expect(ports.rangesOf(1, vip, 6)).toBe(2);
  for (let flow = 0; flow < 16; flow++) open(10 + flow);
  expect([...returnable()].sort()).toEqual([RANGE + 2, RANGE + 3]);
  // One is being returned already, and counts.
  expect(ports.stop(vip, 6, RANGE + 2)).toBe(true);
  expect(returnable()).toEqual([RANGE + 3]);
  ports.removeRange(vip, 6, RANGE + 2);
  ports.recallSurplus(1, vip, 6, 1);
  expect(returnable()).toEqual([RANGE + 3]);
});

it("a chosen range with a flow is kept until that ends; if another one becomes unused first, that one is returned", () => {
  const { ports, vip, first, second, returnable } = working();
  ports.recallSurplus(1, vip, 6, 3);
  expect(returnable()).toHaveLength(2);
  expect(ports.rangesOf(1, vip, 6), "three are not available for new flows").toBe(1);
  for (const flow of [first, second]) ports.release(flow.range, flow.use, RANGE << 3, 1);
  expect(returnable()).toHaveLength(3);
});

it("after the recall all ranges are used again", () => {
  const { ports, vip, returnable } = working();
  ports.recallSurplus(1, vip, 6, 4);
  expect(ports.rangesOf(1, vip, 6)).toBe(0);
  ports.recallSurplus(1, vip, 6, 0);
  expect(ports.rangesOf(1, vip, 6)).toBe(4);
  expect(returnable()).toEqual([]);
});
