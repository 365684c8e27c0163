/** One server as MUX and as DIP, in a cluster that has the first feature level. */
import { expect, test } from "vitest";
import type { ReplicaView } from "../../manager/replica-view.js";
import { raisingForSharedAddress } from "../../manager/shared-address.js";
import type { Command } from "../../manager/state/commands/commands.js";
import type { CommandResult } from "../../manager/state/commands/results.js";
import { silentLog } from "../kit/silent-log.js";
import { ip, LARGE, registerHost, smallSite } from "./state/fixture.js";

const AGENT_BESIDE_MUX = registerHost("host-9", ["192.0.2.1"]);
const MUX_BESIDE_AGENT: Command = {
  kind: "join-mux",
  name: "mux-9",
  bootId: "a",
  address: ip("10.0.0.1"),
  capacity: LARGE,
};

/** `builds`: the highest level of each replica; undefined: it is not connected. */
async function submitted(
  command: Command,
  builds: readonly (number | undefined)[],
): Promise<readonly [CommandResult, number]> {
  const site = smallSite();
  const raft = {
    featureLevels: () => new Map(builds.map((level, id) => [id, level])),
    status: () => ({ members: builds.map((_level, id) => ({ id })) }),
  };
  const replica = { env: { log: silentLog }, state: site.machine, raft: () => raft } as unknown as ReplicaView;
  const submit = raisingForSharedAddress(
    () => replica,
    (next) => Promise.resolve(site.apply(next.command)),
  );
  return [await submit({ origin: null, command }, 1_000), site.machine.featureLevel];
}

test.each([AGENT_BESIDE_MUX, MUX_BESIDE_AGENT])("$kind at the other's address raises the level", async (command) => {
  expect(await submitted(command, [6, 6, 6])).toMatchObject([{ ok: true }, 6]);
});

test.each([5, undefined])(
  "a replica whose build has level %s prevents that, and the refusal says why",
  async (build) => {
    const [result, level] = await submitted(AGENT_BESIDE_MUX, [6, build, 6]);
    expect(result.ok ? "" : result.message).toContain("needs feature level 6");
    expect(level).toBe(1);
  },
);

test("a host at an address of its own leaves the level as it is", async () => {
  expect(await submitted(registerHost("host-9", ["10.0.0.9"]), [6, 6, 6])).toMatchObject([{ ok: true }, 1]);
});
