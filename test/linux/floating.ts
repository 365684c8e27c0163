/** Backends that hold a VIP themselves (`floatingIp`), for tests with `HostSite`. */
import { createHash } from "node:crypto";
import { once } from "node:events";
import { connect } from "node:net";
import { expect, onTestFinished } from "vitest";
import type { DipId, IpAddress, VipId } from "../../lib/core/brands.js";
import { hostPrefix } from "../../lib/core/prefix.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { nodeClock } from "../../lib/runtime/node/env.js";
import { eventually } from "../kit/until.js";
import type { BareAgent } from "./bare-agent.js";
import { Call, SERVICE } from "./host-site.js";
import { ip, type Network } from "./namespace.js";

export const FLOATING = { ipv4: "203.0.113.60" as IpAddress, ipv6: "2001:db8:113::60" as IpAddress };

const BYTES = new Uint8Array(1_000_000).fill(7);
const HASH = createHash("sha256").update(BYTES).digest("hex");

/** Puts the VIP on the backend's loopback until the test ends, and returns its endpoint. */
export function holdVip(backend: Network, dipId: DipId, vip: IpAddress): HostItem {
  backend.run(() => ip("addr", "add", hostPrefix(vip), "dev", "lo", "nodad"));
  onTestFinished(() => backend.run(() => ip("addr", "del", hostPrefix(vip), "dev", "lo")));
  const vipId = (vip === FLOATING.ipv4 ? 60 : 61) as VipId;
  return { kind: "endpoint", vipId, vip, protocol: 6, port: SERVICE, dipId, dipPort: SERVICE, floating: true };
}

/** The agent must count each reply once, and for this backend. Otherwise it would take the backend for silent. */
export async function expectRepliesSeen(agent: BareAgent, call: Call, vip: IpAddress, dipId: DipId): Promise<void> {
  let echoed: unknown = "no echo yet";
  const note = (outcome: unknown): unknown => (echoed = outcome);
  call.hashOfEcho(BYTES).then(note, note);
  await eventually(() => expect(echoed).toBe(HASH));
  const ofCall = () =>
    agent.dataplane
      .findFlows({ vip }, 100, nodeClock.nowMs())
      .flows.filter(({ tuple }) => tuple.sourcePort === call.peer.port);
  await eventually(() => expect(ofCall()[0]?.backend.bytes).toBeGreaterThan(BYTES.length));
  expect(ofCall()).toMatchObject([{ dipId, state: "established" }]);
  expect(ofCall()[0]?.backend.bytes).toBeLessThan(1.5 * BYTES.length);
}

/** Calls the VIP twice from one port. The second call reaches another holder, whose replies must not count. */
export async function expectOtherHolderIgnored(
  agent: BareAgent,
  caller: Network,
  { vip, dipId }: { readonly vip: IpAddress; readonly dipId: DipId },
  leadToOther: () => void,
): Promise<void> {
  const localPort = 21_001;
  const callAndEnd = async (): Promise<void> => {
    const call = new Call(await caller.open(() => connect({ host: vip, port: SERVICE, localPort })));
    await call.greet();
    expect(await call.hashOfEcho(BYTES)).toBe(HASH);
    await once(call.socket.resetAndDestroy(), "close");
  };
  const flows = () =>
    agent.dataplane
      .findFlows({ vip }, 100, nodeClock.nowMs())
      .flows.filter(({ tuple }) => tuple.sourcePort === localPort);
  const replied = (): number => flows().reduce((sum, flow) => sum + (flow.dipId === dipId ? flow.backend.bytes : 0), 0);
  await callAndEnd();
  await eventually(() => expect(replied()).toBeGreaterThan(BYTES.length));
  leadToOther();
  await callAndEnd();
  // The kernel's counts of an open flow may be a second old.
  await eventually(() => expect(flows().map(({ state }) => state)).not.toContain("established"));
  expect(replied()).toBeLessThan(1.5 * BYTES.length);
}
