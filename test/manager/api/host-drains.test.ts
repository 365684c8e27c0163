import { expect, test } from "vitest";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { CALL, edge, origins } from "../edge.js";
import { apiOf } from "../edge-api.js";

// The replica has just started: the leader drains the host, and this replica has not applied its registration.
test.each([
  ["learns of it", true, { answered: true, open: 3 }],
  ["stays behind", false, { answered: false, open: 0 }],
] as const)("a host is drained through a replica that does not know it yet, and %s", async (_, learns, connections) => {
  const scene = edge();
  scene.site.register("host-1", ["10.0.0.1"]);
  for (let level = 2; level <= LEVEL_OF.hostDrain; level++)
    scene.submit({ origin: null, command: { kind: "raise-level", level } });
  let isBehind = true;
  scene.onReadPoint(() => (isBehind = !learns));
  const { machine } = scene.site;
  const hostByName: typeof machine.hostByName = (name) => (isBehind ? null : machine.hostByName(name));
  const state = Object.create(machine, { hostByName: { value: hostByName } }) as typeof machine;
  const agentStreams = { countConnections: () => Promise.resolve(3) };
  const { operator } = apiOf(scene, { replica: { ...scene.replica, state }, agentStreams });
  const done = await operator.drainHost({ origin: origins("desk")(), host: "host-1", reason: "reboot" }, CALL);
  expect(done).toMatchObject({ changed: true, connections });
  expect(machine.hostByName("host-1")?.drain).toBeDefined();
});
