/**
 * Kills the sender or the receiver of a snapshot. A transfer on loopback takes milliseconds, so the proxies hold its
 * chunks. The fault counts only if the leader says meanwhile that it sends a snapshot.
 */
import type { ChaosSite } from "../chaos-site.js";
import { SNAPSHOT_EVERY_ENTRIES } from "../joined-servers.js";
import { portOf } from "../links.js";
import { type Fault, pick, without } from "./fault.js";
import { expectCaughtUp, REACTS_MS, serversOf, statusOfLeader } from "./replicas.js";

/** Size in bytes above handshakes, heartbeats and the offer of a snapshot, and below its chunks. */
const HELD_ABOVE_BYTES = 8_192;
/** Number of entries after which no replica's log reaches back: it keeps up to 1.5 intervals of snapshots. */
const COMPACTED_ENTRIES = 1.6 * SNAPSHOT_EVERY_ENTRIES;

/** Starts the receiver, and returns the sender once its chunks are on their way; null: no transfer began. */
async function beginTransfer(chaos: ChaosSite, receiver: string): Promise<string | null> {
  const { mesh, site } = chaos;
  const port = portOf(site.plan.managers[chaos.managers.indexOf(receiver)]!.raft); // it is a Manager
  const id = serversOf(chaos).nodeIdOf(receiver);
  let sender: string | null = null;
  mesh.filter({ kind: "size", name: receiver, bytesMax: HELD_ABOVE_BYTES, isBothWays: false });
  chaos.processes.start(receiver);
  await chaos.work.within(REACTS_MS, async () => {
    const held = mesh.filtered().filter(({ targetPort }) => targetPort === port);
    if (held.length === 0) return false;
    const status = await statusOfLeader(chaos);
    const leader = site.supervisor.nameOf(status?.pid ?? 0);
    const isSending = status?.replicas.find(({ nodeId }) => nodeId === id)?.replication === "snapshot";
    if (isSending && held.some(({ from }) => from === leader)) sender = leader;
    else {
      // These were entries, by which a leader looks for the end of the receiver's log.
      mesh.heal(true);
      mesh.filter({ kind: "size", name: receiver, bytesMax: HELD_ABOVE_BYTES, isBothWays: false });
    }
    return sender !== null;
  });
  return sender;
}

const brokenTransfer = (victim: "sender" | "receiver"): Fault => ({
  name: `snapshot: kill -9 of the ${victim}`,
  wide: true,
  async run(chaos, random) {
    const { processes, work } = chaos;
    const commitIndex = async (): Promise<number | undefined> => (await chaos.leader())?.view.commitIndex;
    const receiver = pick(random, without(chaos.managers, (await chaos.leader())?.name));
    processes.kill(receiver);
    let dueIndex: number | undefined;
    await work.within(2 * REACTS_MS, async () => {
      await chaos.sleep(500);
      const index = await commitIndex();
      if (index === undefined) return false;
      return index >= (dueIndex ??= index + COMPACTED_ENTRIES);
    });
    const sender = await beginTransfer(chaos, receiver);
    // The held chunks go on: the receiver dies while it stores them, or gets them from a sender that is dead.
    if (sender !== null && victim === "sender") processes.kill(sender);
    chaos.mesh.heal(false);
    if (sender !== null && victim === "receiver") processes.kill(receiver);
    await chaos.sleep(1_200);
    await expectCaughtUp(chaos, receiver, "a replica catches up after a broken transfer of a snapshot");
    return sender === null ? null : `${sender} to ${receiver}`;
  },
});

export const SNAPSHOT_FAULTS: readonly Fault[] = [brokenTransfer("sender"), brokenTransfer("receiver")];
