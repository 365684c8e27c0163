/** MUX and agent of a server of a `JoinedSite`. */
import { expect } from "vitest";
import { createAgent } from "../../../agent/agent.js";
import { agentConfig } from "../../../agent/config.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { muxConfig } from "../../../mux/config.js";
import { createMux } from "../../../mux/mux.js";
import { CLUSTER_ID } from "../../site/virtual-managers.js";
import { AGENT_LAYOUT, MUX_LAYOUT } from "../../site/virtual-site.js";
import type { JoinedSite } from "./joined-site.js";

/** Starts MUX and agent of a server, which know only the first Manager. Returns the lists that the MUX remembers. */
export async function startRoles(
  { world }: JoinedSite,
  n: number,
  { at = `10.0.0.${n}`, rememberedEpoch = 0 } = {},
): Promise<string[]> {
  const remembered: string[] = [];
  const common = { name: `web${n}`, clusterId: CLUSTER_ID, managers: ["10.0.0.1:7400"], dataFolder: "/data" };
  const address = at as IpAddress;
  const io = (port: number) => ({ kind: "fabric", listen: `${address}:${port}`, router: "10.0.0.254:1" }) as const;
  const mux = createMux(
    {
      ...world.env(`mux${n}`),
      rememberedEpoch,
      rememberManagers: ({ addresses }) => void remembered.push(addresses!.join()),
    },
    muxConfig({ ...common, address, io: io(1), capacity: { rules: 256, snatRanges: 16_384 } }),
    { layout: MUX_LAYOUT },
  );
  const agent = createAgent(
    { ...world.env(`host${n}`), rememberedEpoch },
    agentConfig({ ...common, dips: [{ address }], io: { ...io(2), vmListen: `${address}:3` } }),
    { failed: (error) => expect.fail(error.message), layout: AGENT_LAYOUT },
  );
  await world.run(Promise.all([mux.start(), agent.start()]));
  await world.advance(2_000);
  return remembered;
}
