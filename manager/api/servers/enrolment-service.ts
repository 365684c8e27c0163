/**
 * Handlers for servers that join, renew their certificates or leave (proto/ananta/v1/servers.proto). Anybody may call
 * them: a caller proves by a signature that it has a server's key.
 *
 * (E1) Nothing is written to the log for a caller with neither a registered key nor a valid token.
 * (E2) Certificates are issued only for the proven key, so a replayed renewal gives nothing to another caller.
 * (E3) A replayed join would return the CA's key. Only Managers see join requests, and they have that key already.
 * (E4) The CA's key is sent only after the audit log has the join, even a repeated one. A renewal returns only the
 *      copy that a rotation has encrypted for the server.
 * (E5) No certificates are issued from a state older than the CA: it may list the server that caused the rotation.
 * (E6) The key of a role gets the certificate of that role, and nothing else.
 */
import { endpointText, parseIpAddress, unusableAddress } from "../../../lib/core/address.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { checkRoles } from "../../../lib/core/join-token.js";
import type { CallContext } from "../../../lib/runtime/env.js";
import { secretHashOf } from "../../../lib/tls/key-proof.js";
import { grantorOf } from "../../../lib/tls/role-keys.js";
import type { ananta } from "../../../proto/gen/wire.js";
import { checkName } from "../../projection/registration.js";
import type { ReplicaView } from "../../replica-view.js";
import type { SiteCa } from "../../servers/site-ca.js";
import { admit, type Join, removedError } from "../../state/servers/admission.js";
import { turnHolder } from "../../state/servers/key-changes.js";
import type { ServerChange } from "../../state/servers/server-changes.js";
import type { Server } from "../../state/servers/server-table.js";
import { actorOf } from "../audit.js";
import { budget, throwIfRefused } from "../commit.js";
import type { EnrolmentHandlers, Parts } from "../parts.js";
import { onNewestState } from "../read-state.js";
import { remove } from "./removal.js";
import { caStatus } from "./rotation.js";
import { caOf, commitChange, keyOf, newestState, serverMessage, wallMsOf } from "./server-state.js";

type Enrolment = ananta.v1.Enrolment.$Properties;

export const join: EnrolmentHandlers["join"] = async (parts, request, call) => {
  const { replica } = parts;
  const { state } = replica;
  const ca = caOf(parts);
  const publicKey = keyOf(parts, request.proof, "join");
  const wanted = wantedServer(ca, publicKey, request);
  await newestState(parts, call);
  if (request.moved) {
    const { name, address } = member(replica, publicKey); // (E1)
    if (request.dryRun) return siteFor(replica, ca, member(replica, publicKey));
    if (address !== wanted.address)
      await commitChange(replica, call, `server/${name}`, { kind: "move", publicKey, address: wanted.address });
    return enrolmentOf(parts, member(replica, publicKey));
  }
  const { members, removed } = replica.raft().status();
  const change: ServerChange = {
    kind: "join",
    server: wanted,
    token: { id: request.tokenId.slice(0, 6), secretHash: secretHashOf(request.tokenSecret) },
    nodeIdMin: Math.max(...members.map(({ id }) => id), ...removed) + 1,
    nowMs: wallMsOf(replica),
  };
  const isProcessName = (name: string): boolean =>
    state.hostByName(name) !== null || state.muxes().some((mux) => mux.name === name);
  const admitted = admit({ servers: state.servers, isProcessName }, change); // (E1)
  if (admitted instanceof AnantaError) throw admitted;
  await requirePresentState(parts);
  checkClock(request.nowMs - change.nowMs, ca);
  if (request.dryRun) return siteFor(replica, ca, admitted.server);
  if (admitted.server !== state.servers.withKey(publicKey))
    await commitChange(replica, call, `server/${wanted.name}`, change);
  else if (admitted.server.nodeId !== 0) await recordKeyGiven(replica, call, wanted.name); // (E4)
  const server = member(replica, publicKey);
  const enrolment = await enrolmentOf(parts, server);
  return server.nodeId === 0 ? enrolment : { ...enrolment, authorityKey: ca.key }; // (E3)
};

export const renew: EnrolmentHandlers["renew"] = (parts, request, call) => {
  const { replica } = parts;
  const { proof, dryRun, role, grant } = request;
  const publicKey = keyOf(parts, proof, "renew");
  const serverKey = role === "" && grant === "" ? publicKey : grantorOf(grant, role, publicKey);
  if (serverKey === null) throw new AnantaError("UNAUTHENTICATED", "grant: does not give this role to this key");
  return onNewestState(replica, call, async () => {
    const server = member(replica, serverKey);
    if (dryRun) return { clusterEpoch: replica.state.clusterEpoch };
    return role === "" ? enrolmentOf(parts, server) : roleEnrolmentOf(parts, server, publicKey, request);
  });
};

export const separateKeys: EnrolmentHandlers["separateKeys"] = async (parts, { proof, done }, call) => {
  const { replica } = parts;
  const publicKey = keyOf(parts, proof, "separate");
  if (replica.state.servers.withKey(publicKey)?.hasRoleKeys !== true) await newestState(parts, call);
  const { name, hasRoleKeys } = member(replica, publicKey); // (E1)
  if (hasRoleKeys) return {};
  if (!done) requireLeaderAfterTurns(replica, name);
  const nowMs = wallMsOf(replica);
  const waitFor = (): string => {
    const holder = done ? undefined : (turnHolder(replica.state.servers, nowMs) ?? harmedByTurn(replica));
    return holder === undefined || holder.name === name ? "" : holder.name;
  };
  const change: ServerChange = done ? { kind: "separate-keys", publicKey } : { kind: "take-turn", publicKey, nowMs };
  if (waitFor() === "") await commitChange(replica, call, `server/${name}`, change);
  return { waitFor: waitFor() };
};

/** Throws NOT_LEADER on a follower once another server was allowed to restart: only the leader sees it return. */
function requireLeaderAfterTurns(replica: ReplicaView, asker: string): void {
  const { role, leader } = replica.raft().status();
  const isLater = replica.state.servers
    .members()
    .some(({ name, turnAtMs }) => turnAtMs !== undefined && name !== asker);
  if (isLater && role !== "leader")
    throw new AnantaError("NOT_LEADER", "this replica does not lead", { leaderHint: leader ?? undefined });
}

/** Returns a server that was allowed to restart and whose agent is not back. Further restarts could fail likewise. */
const harmedByTurn = (replica: ReplicaView): Server | undefined =>
  replica.state.servers.members().find(({ name, turnAtMs }) => turnAtMs !== undefined && replica.lacksAgent(name));

export const leave: EnrolmentHandlers["leave"] = async (parts, { proof, dryRun }, call) => {
  const { replica } = parts;
  const publicKey = keyOf(parts, proof, "leave");
  // Skip the read if the server is already leaving or removed: a removed Manager could not complete it.
  if ((replica.state.servers.withKey(publicKey)?.phase ?? "member") === "member") await newestState(parts, call);
  const server = replica.state.servers.withKey(publicKey);
  return server === null ? {} : remove(replica, call, { server, actor: `server/${server.name}`, dryRun });
};

async function recordKeyGiven(replica: ReplicaView, call: CallContext, name: string): Promise<void> {
  const command = {
    kind: "record-action",
    action: "given the CA key",
    subject: { kind: "Server", tenant: "", name },
  } as const;
  throwIfRefused(await replica.submit({ origin: null, actor: actorOf(call), command }, budget(call)));
}

function member({ state }: ReplicaView, publicKey: string): Server {
  const server = state.servers.withKey(publicKey);
  if (server?.phase === "member") return server;
  const { code, message, facts } =
    server === null
      ? new AnantaError("NOT_FOUND", "the site does not know the key of this server; join again with a new token")
      : removedError(server);
  // The epoch tells a Manager that it was left out of a restore.
  throw new AnantaError(code, message, { ...facts, clusterEpoch: state.clusterEpoch });
}

function wantedServer({ own }: SiteCa, publicKey: string, request: ananta.v1.JoinRequest): Join["server"] {
  const { raftPort, apiPort } = request;
  const address = parseIpAddress(request.address);
  // Loopback and other unusable addresses are accepted only if this Manager's own address is one too.
  if (address === null || (unusableAddress(address) !== null && unusableAddress(own.address) === null))
    throw new AnantaError("INVALID_ARGUMENT", `address: "${request.address.slice(0, 64)}" is no address of a server`);
  if (raftPort === apiPort || [raftPort, apiPort].some((port) => port < 1 || port > 65_535))
    throw new AnantaError("INVALID_ARGUMENT", "raft_port and api_port: are not two different ports");
  const name = checkName(request.name.slice(0, 64), "name");
  return { publicKey, name, address, roles: checkRoles(request.roles), raftPort, apiPort };
}

function checkClock(aheadMs: number, { clockToleranceMs }: SiteCa): void {
  if (Math.abs(aheadMs) <= clockToleranceMs) return;
  const seconds = Math.round(Math.abs(aheadMs) / 1_000);
  const span = seconds < 7_200 ? `${seconds} s` : `${Math.round(seconds / 3_600)} hours`;
  const message =
    `the clock of this server is ${span} ${aheadMs > 0 ? "ahead of" : "behind"} that of the site; ` +
    "set the wrong one, for example with: timedatectl set-ntp true";
  throw new AnantaError("FAILED_PRECONDITION", message);
}

/** (E5) Throws FAILED_PRECONDITION if the replicated state is older than this Manager's CA. */
async function requirePresentState(parts: Parts): Promise<void> {
  if (!(await caStatus(parts)).isAheadOfState) return;
  const message = "the site's state is older than its CA; check ananta server list, and then run: ananta ca rotate";
  throw new AnantaError("FAILED_PRECONDITION", message);
}

async function enrolmentOf(parts: Parts, server: Server): Promise<Enrolment> {
  await requirePresentState(parts);
  const { replica } = parts;
  const ca = caOf(parts);
  const { certificate, generation } = ca;
  const sealedKey = replica.state.servers.rotation?.sealedKeys.find(({ publicKey }) => publicKey === server.publicKey);
  const certificates = [...(await ca.issue(server))]; // (E2)
  parts.keyWatch?.served(server.publicKey, generation);
  return {
    ...siteFor(replica, ca, server),
    certificates,
    authority: certificate,
    sealedAuthorityKey: sealedKey?.sealed ?? "",
  };
}

/** (E6) Issues the certificate of one role of a server, for that role's own key. */
async function roleEnrolmentOf(
  parts: Parts,
  { name, roles }: Server,
  publicKey: string,
  { role: wanted, grant }: ananta.v1.RenewRequest,
): Promise<Enrolment> {
  const role = roles.find((one) => one === wanted);
  if (role === undefined)
    throw new AnantaError("PERMISSION_DENIED", `role: server ${name} has not joined as ${wanted}`);
  await requirePresentState(parts);
  const ca = caOf(parts);
  const pem = await ca.sign({ role, tenant: null, name, grant }, publicKey, ca.certificateSeconds);
  return { certificates: [{ role, pem }] };
}

function siteFor(replica: ReplicaView, { certificateSeconds, setup }: SiteCa, server: Server): Enrolment {
  const { nodeId, address } = server;
  const own = {
    nodeId,
    raftAddress: endpointText(address, server.raftPort),
    apiAddress: endpointText(address, server.apiPort),
  };
  const others = replica.members().filter((one) => one.nodeId !== nodeId);
  const { clusterId, clusterEpoch } = replica.config;
  return {
    clusterId,
    clusterEpoch,
    certificateSeconds,
    setup,
    featureLevel: replica.state.featureLevel,
    server: serverMessage(replica, server),
    replicas: nodeId === 0 ? others : [...others, own],
  };
}
