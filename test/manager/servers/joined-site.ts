/**
 * Managers of a site that `ananta init` has founded, on virtual time. Server N is "webN" at 10.0.0.N. Keys and proofs
 * are real; certificates are only the names of their identities.
 */
import { createPublicKey } from "node:crypto";
import { runCli } from "../../../cli/program.js";
import { restoreReplica } from "../../../cli/snapshot/restore-replica.js";
import { Client } from "../../../lib/client/client.js";
import { enrolment, servers } from "../../../lib/client/methods.js";
import { nodeId } from "../../../lib/core/brands.js";
import type { Role } from "../../../lib/core/identity.js";
import { SERVER_ROLES } from "../../../lib/core/join-token.js";
import type { Channel, Method } from "../../../lib/runtime/env.js";
import { keyText, newKey, proofOf, secretHashOf } from "../../../lib/tls/key-proof.js";
import { managerConfig, type ManagerOptions } from "../../../manager/config.js";
import { createManager, type Manager } from "../../../manager/manager.js";
import type { SiteCa } from "../../../manager/servers/site-ca.js";
import { writeSnapshotFile } from "../../../manager/raft/index.js";
import { configOf, managerSettings } from "../../../manager/settings.js";
import { readStoppedReplica } from "../../../manager/stopped-replica.js";
import { ananta } from "../../../proto/gen/wire.js";
import { allCommands } from "../../kit/all-commands.js";
import { testSeed, VirtualWorld } from "../../kit/virtual-world.js";
import { CLUSTER_ID } from "../../site/virtual-managers.js";

export const PIN = "ab".repeat(16);
const SECRET = "5e".repeat(16);
const TOKEN_ID = "3fa91c";

export { newKey };

/** The pin of a later CA is made of its generation. */
export const pinOfGeneration = (generation: number): string =>
  generation === 1 ? PIN : String(generation).padStart(32, "0");

const folderOf = (id: number, epoch: number): string => (epoch === 1 ? `/data/${id}` : `/data/${id}-${epoch}`);

export class JoinedSite {
  readonly world: VirtualWorld;
  readonly managers = new Map<number, Manager>();
  readonly failures: string[] = [];
  /** Generation of the CA in the folder of each server. Absent: 1. */
  readonly generations = new Map<number, number>();
  readonly #started = new Set<number>();
  readonly #joinedWith = new Map<number, readonly string[]>();
  readonly #keys = new Map<number, string>();
  readonly #enrolments = new Map<
    number,
    Pick<ananta.v1.Enrolment, "replicas"> & { readonly id: number; readonly epoch?: number }
  >();
  readonly #settings: Pick<ManagerOptions, "electionTimeoutMs">;

  constructor(salt: string, settings: Pick<ManagerOptions, "electionTimeoutMs"> = {}) {
    this.#settings = settings;
    this.world = new VirtualWorld({ seed: testSeed(salt) });
  }

  /** Founds the site, makes the usual token, and lets further servers join until there are `count`. */
  async found(count = 1): Promise<this> {
    const replicas = [{ nodeId: 1, raftAddress: "10.0.0.1:7100", apiAddress: "10.0.0.1:7400" }];
    this.#enrolments.set(1, { id: 1, replicas: replicas.map((one) => new ananta.v1.EnrolledReplica(one)) });
    await this.start(1);
    await this.call(servers.registerFounder, {});
    await this.token(TOKEN_ID);
    for (let n = 2; n <= count; n++) await this.add(n);
    return this;
  }

  keyOf(n: number): string {
    if (!this.#keys.has(n)) this.#keys.set(n, newKey());
    return this.#keys.get(n)!;
  }

  /** Opens a connection to the Manager of server `at`, as server `n` in one of its roles. */
  connectAs(n: number, role: Role, at: number): Channel {
    const key = keyText(createPublicKey(this.keyOf(n)));
    const identity = { trustDomain: "site", role, tenant: null, name: `web${n}`, key };
    return this.world.env(`${role}-${n}-to-${at}`, { identity }).network.connect(`10.0.0.${at}:7400`);
  }

  /** Starts a call to any Manager that runs. */
  ask<Request, Response>(method: Method<Request, Response>, request: Request): Promise<Response> {
    const client = new Client({ env: this.world.env("desk"), endpoints: this.#endpoints(), timeoutMs: 10_000 });
    return client
      .changeAgain(method, request)
      .then(({ response }) => response)
      .finally(() => client.close());
  }

  call<Request, Response>(method: Method<Request, Response>, request: Request): Promise<Response> {
    return this.world.run(this.ask(method, request), 11_000);
  }

  token(id: string, more: ananta.v1.CreateTokenRequest.$Properties = {}): Promise<unknown> {
    return this.call(servers.createToken, { id, secretHash: secretHashOf(SECRET), lifeSeconds: 3_600, ...more });
  }

  joinRequest(n: number, more: ananta.v1.JoinRequest.$Properties = {}): ananta.v1.JoinRequest.$Properties {
    return {
      proof: proofOf(this.keyOf(n), "join", PIN),
      tokenId: TOKEN_ID,
      tokenSecret: SECRET,
      name: `web${n}`,
      address: `10.0.0.${n}`,
      raftPort: 7_100,
      apiPort: 7_400,
      nowMs: this.world.env("desk").clock.wallMs(),
      ...more,
    };
  }

  async join(n: number, more: ananta.v1.JoinRequest.$Properties = {}): Promise<ananta.v1.Enrolment> {
    const answer = await this.call(enrolment.join, this.joinRequest(n, more));
    this.#enrolments.set(n, { id: answer.server!.nodeId, replicas: answer.replicas, epoch: answer.clusterEpoch });
    return answer;
  }

  /** Joins, starts the Manager if the server has one, and gives the leader time to act. */
  async add(n: number): Promise<void> {
    if ((await this.join(n)).server!.nodeId !== 0) await this.start(n);
    await this.world.advance(2_000);
  }

  start(n: number): Promise<void> {
    return this.world.run(this.begin(n));
  }

  /** Starts the Manager of a server, without letting time pass. */
  begin(n: number): Promise<void> {
    const { id, replicas, epoch = 1 } = this.#enrolments.get(n)!;
    const isFirst = !this.#started.has(n);
    const config = managerConfig({
      ...this.#settings,
      nodeId: nodeId(id),
      clusterId: CLUSTER_ID,
      clusterEpoch: epoch,
      dataFolder: folderOf(id, epoch),
      bootstrap: isFirst && n === 1,
      join: isFirst && n !== 1,
      replicas: replicas.map((one) => ({
        nodeId: nodeId(one.nodeId),
        raftAddress: one.raftAddress,
        apiAddress: one.apiAddress,
      })),
    });
    this.#started.add(n);
    if (isFirst)
      this.#joinedWith.set(
        n,
        replicas.map(({ raftAddress }) => raftAddress),
      );
    const env = isFirst ? this.world.env(`web${n}`) : this.world.restart(`web${n}`, { disk: "process" });
    const failed = (error: Error): void => void this.failures.push(error.stack ?? error.message);
    const manager = createManager(env, config, { version: "test", pid: n, failed, ca: this.#caOf(n) });
    this.managers.set(n, manager);
    return manager.start();
  }

  /** Makes the Manager of a server the only one of epoch 2. `keepsVoters`: it waits for the others instead. */
  async recover(n: number, { keepsVoters = false } = {}): Promise<void> {
    const { id, replicas } = this.#enrolments.get(n)!;
    const env = this.world.restart(`web${n}`, { disk: "process" });
    const own = replicas.filter((one) => keepsVoters || one.nodeId === id);
    const settings = (clusterEpoch: number) =>
      managerSettings.parse({
        nodeId: id,
        clusterId: CLUSTER_ID,
        clusterEpoch,
        dataFolder: folderOf(id, clusterEpoch),
        replicas: own,
      });
    const { parts } = await this.world.run(readStoppedReplica(env, configOf(settings(1)), false));
    await this.world.run(writeSnapshotFile(env.disk, "/data/snap", parts));
    await this.world.run(restoreReplica(env.disk, "/data/snap", settings(2)));
    this.#enrolments.set(n, { id, replicas: own, epoch: 2 });
    await this.start(n);
    await this.world.advance(2_000);
  }

  /** Writes another address of replica `id` into the settings of server `n`, for its next start. */
  setAddress(n: number, id: number, address: string): void {
    const replica = this.#enrolments.get(n)!.replicas.find((one) => one.nodeId === id)!;
    Object.assign(replica, { raftAddress: `${address}:7100`, apiAddress: `${address}:7400` });
  }

  kill(n: number): void {
    this.managers.delete(n);
    this.world.crash(`web${n}`, { disk: "process" });
  }

  /** Number of the server whose Manager leads. */
  get leader(): number | undefined {
    return [...this.managers].find(([, manager]) => manager.pipeline.isLeading)?.[0];
  }

  /** Members as the leader has them, such as "1 2 3 (4)" with a learner in brackets. */
  get members(): string {
    const { members } = this.managers.get(this.leader!)!.raftStatus();
    return members.map(({ id, role }) => (role === "voter" ? String(id) : `(${id})`)).join(" ");
  }

  /** Runs `ananta WORDS`, and returns all that it prints. */
  async ananta(words: string, machine = "desk"): Promise<string> {
    const env = this.world.env(machine);
    let printed = "";
    const terminal = { write: (text: string) => void (printed += text), isTty: false };
    const joinedServer = () => ({ endpoints: this.#endpoints(), operator: () => ({ tls: "off" as const }) });
    const shell = { env, joinedServer, variables: {}, out: terminal, err: terminal, version: "test" };
    const whole = { ...shell, interrupted: new AbortController().signal } as unknown as Parameters<typeof runCli>[1];
    await this.world.run(runCli(words.split(" "), whole, allCommands), 60_000);
    return printed;
  }

  #endpoints(): readonly string[] {
    return [...this.managers.values()].map(({ address }) => address);
  }

  #caOf(n: number): SiteCa {
    const publicKey = keyText(createPublicKey(this.keyOf(n)));
    const generation = (): number => this.generations.get(n) ?? 1;
    return {
      get pin() {
        return pinOfGeneration(generation());
      },
      get generation() {
        return generation();
      },
      makeSuccessor: (publicKeys) => {
        const next = generation() + 1;
        const pin = pinOfGeneration(next);
        const sealedKeys = publicKeys.map((one) => ({ publicKey: one, sealed: String(next) }));
        return Promise.resolve({
          generation: next,
          pin,
          certificate: "authority",
          sealedKeys,
          proof: proofOf(newKey(), "successor", pin),
        });
      },
      switchTo: (sealed) => Promise.resolve(void this.generations.set(n, Math.max(generation(), Number(sealed)))),
      sign: ({ role, name }) => Promise.resolve(`${role}/${name}\n`),
      joinedWith: this.#joinedWith.get(n) ?? [],
      certificate: "authority",
      key: "its key",
      setup: "choices",
      certificateSeconds: 3_600,
      clockToleranceMs: 300_000,
      own: { name: `web${n}`, address: `10.0.0.${n}`, roles: SERVER_ROLES, nodeId: n, publicKey },
      issue: ({ name, roles }) => Promise.resolve(roles.map((role) => ({ role, pem: `${role}/${name}` }))),
    };
  }
}
