/**
 * Faults of a site in operation: its operators change members, restore it and rotate its keys, and servers break at the
 * worst moment or only in part. Most wait for their moment, so each counts only when it has had its effect.
 */
import { assertNever } from "../../lib/core/assert.js";
import { hex } from "../../lib/core/hex.js";
import type { Random } from "../../lib/core/random.js";
import { RECEIVING_KEY } from "../../manager/raft/storage/keys.js";
import type { RaftStatus } from "../../manager/raft/index.js";
import { CUT_OFF_MS } from "../../manager/servers/server-watch.js";
import type { Filter } from "../kit/fake-network.js";
import { ADMINISTRATOR, type ClusterChanges } from "./cluster-changes.js";
import type { Fault, OperationKind } from "./fault-script.js";
import { Restores } from "./restores.js";
import type { ManagerProcess, SimSite } from "./site.js";
import type { Strike } from "./slow-faults.js";
import { Triggers } from "./triggers.js";

const MTU = 1_500;
const PORTS = [":7100", ":7400"] as const;
/** Time in ms for which a fault waits for its moment. */
const MOMENT_MS = 5_000;

/** One fault under way. */
interface Operation extends Strike {
  readonly forMs: number;
  /** Counts the fault. */
  readonly struck: () => void;
  /** Runs `work` when the condition begins to hold, unless all faults have ended by then. */
  readonly when: (holds: () => boolean, work: () => void) => void;
}

const any = <One>(all: readonly One[], random: Random): One => all[random.below(all.length)]!; // no list here is empty

export class OperationFaults {
  readonly triggers: Triggers;
  readonly #site: SimSite;
  readonly #changes: ClusterChanges;
  readonly #count: (kind: OperationKind) => void;
  readonly #filters = new Set<Filter>();
  #restores: Restores | null = null;
  #isRestoring = false;
  #hasEnded = false;

  constructor(site: SimSite, changes: ClusterChanges, count: (kind: OperationKind) => void) {
    this.#site = site;
    this.#changes = changes;
    this.#count = count;
    this.triggers = new Triggers(site.world.clock);
  }

  stop(): void {
    this.#hasEnded = true;
    if (this.#filters.size > 0) this.#site.world.network.setFilter(null);
  }

  strike(kind: OperationKind, { forMs }: Fault, strike: Strike): void {
    const { world } = this.#site;
    const operation: Operation = {
      ...strike,
      forMs,
      struck: () => {
        world.log.note(world.nowMs, `fault: ${kind} has struck`);
        this.#count(kind);
      },
      when: (holds, work) =>
        this.triggers.when(holds, MOMENT_MS, () => {
          if (!this.#hasEnded) work();
        }),
    };
    const { random } = strike;
    const server = (): string => (this.#site.leader() ?? any(this.#site.managers, random)).name;
    switch (kind) {
      case "crash in a change of voters":
        this.#inChange(operation, (one) => this.#kill(one, random));
        break;
      case "cut in a change of voters":
        this.#inChange(operation, (one) => this.#cutOff(one, operation));
        break;
      case "snapshot's sender killed":
        this.#inTransfer(operation, ({ sender }) => this.#kill(sender, random));
        break;
      case "snapshot's receiver killed":
        this.#inTransfer(operation, ({ receiver }) => this.#kill(receiver, random));
        break;
      case "large packets lost": {
        const bad = server();
        const ends = any([["from"], ["to"], ["from", "to"]] as const, random);
        const isShared = random.below(5) === 0;
        this.#lose(operation, (one) => one.bytes > MTU && (isShared || ends.some((end) => one[end] === bad)));
        this.#changes.writeLargeObject(random); // the workload's own entries fit into a packet
        break;
      }
      case "port closed": {
        const closed = `${random.below(5) === 0 ? "" : server()}${any(PORTS, random)}`;
        this.#lose(operation, ({ address }) => address.endsWith(closed));
        break;
      }
      case "restore":
        this.#restore(operation);
        break;
      case "rotation of keys":
        this.#rotate(operation);
        break;
      default:
        assertNever(kind);
    }
  }

  /** Begins a change of members, and hits one of the replicas when the leader has appended the joint membership. */
  #inChange({ site, random, when, later, struck }: Operation, hit: (one: ManagerProcess) => void): void {
    const isJoint = (): boolean => this.#leaderStatus()?.changing === true;
    when(
      () => this.#changes.running === 0,
      () => {
        if (!this.#changes.change(random)) return;
        // Within two round trips the change has ended.
        const afterMs = random.below(2) * 4 * (site.plan.link.delayMs?.[1] ?? 1) * random.nextFloat();
        when(isJoint, () =>
          later(afterMs, () => {
            const running = site.runningManagers;
            if (running.length === 0) return;
            hit(any([site.leader() ?? any(running, random), any(running, random)], random));
            struck();
          }),
        );
      },
    );
  }

  /** Keeps a follower down until the leader's log has moved on, and calls `hit` when it has begun to get a snapshot. */
  #inTransfer(
    { site, random, when, struck }: Operation,
    hit: (ends: { readonly sender: ManagerProcess; readonly receiver: ManagerProcess }) => void,
  ): void {
    const leader = site.leader();
    const followers = site.runningManagers.filter((one) => one !== leader && one.damaged === null);
    if (leader === null || followers.length === 0) return;
    const receiver = any(followers, random);
    const { lastIndex } = receiver.unit.raftStatus();
    const disk = site.world.disk(receiver.name);
    const isReceiving = (): boolean => disk.durableRecord(`/data/${receiver.name}/log`, RECEIVING_KEY) !== undefined;
    const down: ManagerProcess = receiver;
    site.crash(down, { disk: "process" }, null);
    const start = (): void => {
      if (down.unit === null) site.restartLater(down, 0);
    };
    site.world.clock.schedule(MOMENT_MS, start);
    when(
      () => (this.#leaderStatus()?.firstIndex ?? 0) > lastIndex + 1,
      () => {
        start();
        when(isReceiving, () => {
          const sender = site.leader();
          if (sender === null || down.unit === null) return;
          hit({ sender, receiver });
          struck();
        });
      },
    );
  }

  #lose({ forMs, later, struck }: Operation, lost: Filter): void {
    let hasLost = false;
    const filter: Filter = (traffic) => {
      if (traffic.from === ADMINISTRATOR || !lost(traffic)) return false;
      if (!hasLost) struck();
      return (hasLost = true);
    };
    const update = (): void => {
      const all = [...this.#filters];
      this.#site.world.network.setFilter(all.length === 0 ? null : (traffic) => all.some((one) => one(traffic)));
    };
    this.#filters.add(filter);
    update();
    later(forMs, () => {
      this.#filters.delete(filter);
      update();
    });
  }

  /** Saves a backup now, and restores it after the time of the fault. The operator changes no members meanwhile. */
  #restore(operation: Operation): void {
    const { site, random, forMs, later, when, struck } = operation;
    if (this.#isRestoring) return;
    this.#isRestoring = true;
    const restores = (this.#restores ??= new Restores(site));
    const hasBegun = (): boolean => site.leading()?.unit?.state.clusterEpoch === site.clusterEpoch;
    const skipWait = (): void => {
      const leader = site.leading();
      if (leader !== null) restores.skipWait(leader);
    };
    void restores.backup(random).then((file) => {
      this.#isRestoring = file !== null;
      if (file === null) return;
      const restore = async (): Promise<void> => {
        struck();
        await restores.restore(file, random);
        this.#isRestoring = false;
        // A leader whose clock gains minutes in no time would not wait for the end of a lease.
        if (site.plan.pools === undefined) when(hasBegun, () => later(random.below(1_000), skipWait));
      };
      later(forMs, () => this.#changes.interrupt(restore));
    });
  }

  /** The virtual network has no certificates. These are the other effects of a rotation of the CA. */
  #rotate({ site, random, later, when, struck }: Operation): void {
    const { world } = site;
    for (const { name } of site.managers)
      for (const other of world.names) later(random.below(300), () => world.breakConnections(name, other));
    const muxKey = hex(Uint8Array.from({ length: 16 }, () => random.below(256)));
    const command = { kind: "change-servers", change: { kind: "rotate-mux-key", muxKey, completes: 0 } } as const;
    const submit = (): void => {
      const leader = site.leading();
      if (leader === null) return;
      world.process(leader.name).deliver(() =>
        leader.unit?.pipeline.submit({
          submitted: { origin: null, command },
          deadlineAtMs: Infinity,
          reply: ({ ok }) => {
            if (ok) struck();
          },
        }),
      );
    };
    later(CUT_OFF_MS * random.nextFloat(), () => when(() => site.leading() !== null, submit));
  }

  #kill(one: ManagerProcess, random: Random): void {
    const sockets = random.below(2) === 0 ? "close" : "silent";
    this.#site.crash(one, { disk: "power-loss", sockets }, this.#site.drawRestartMs(random.nextFloat()));
  }

  #cutOff({ name }: ManagerProcess, { site, forMs, later }: Operation): void {
    const others = site.managers.filter((other) => other.name !== name);
    for (const other of others) site.world.cut(name, other.name);
    later(forMs, () => others.forEach((other) => site.world.mend(name, other.name)));
  }

  #leaderStatus(): RaftStatus | undefined {
    return this.#site.leading()?.unit?.raftStatus();
  }
}
