/**
 * A server's side of creating a site, joining it and leaving it: the files of its folder, and the calls to the
 * Managers. Each function may be repeated after an interruption at any step: the key is written first and the server
 * record last, and the Managers answer repeated requests with the same key identically.
 */
import { randomBytes, X509Certificate } from "node:crypto";
import { Client } from "../client/client.js";
import { isEndpoint } from "../client/endpoints.js";
import { enrolment, servers } from "../client/methods.js";
import { endpointText, parseIpAddress } from "../core/address.js";
import { AnantaError } from "../core/errors.js";
import { FEATURE_LEVEL_MAX, LEVEL_OF } from "../core/feature-level.js";
import { checkRoles, parseToken, type ServerRole } from "../core/join-token.js";
import type { Network } from "../runtime/env.js";
import { newKey, pinOf, proofOf } from "../tls/key-proof.js";
import { LocalCa, trustDomainOf } from "../identity/local-ca.js";
import { roleFolders } from "../identity/role-folders.js";
import {
  CERTIFICATE_SECONDS,
  identitySettings,
  knownManagers,
  makeServerFolder,
  readContact,
  readServer,
  readServerFile,
  requireServerFile,
  SERVER_FILES,
  type ServerRecord,
  writeCertificates,
  writeServerFile,
  writeServerJson,
} from "../identity/server-folder.js";
import { isUntrusted, offeredCas, withSuccessor } from "../identity/site-trust.js";
import { createNodeEnv } from "../runtime/node/env.js";
import { GrpcNetwork } from "../rpc/grpc-network.js";
import { makeCa } from "../tls/ca.js";
import type { ananta } from "../../proto/gen/wire.js";
import { API_PORT } from "./tokens.js";

const PORTS = { raft: 7_100, api: API_PORT };
const TIMEOUT_MS = 10_000;

const env = createNodeEnv({ logLevel: "silent" });

interface NewServer {
  readonly folder: string;
  readonly name: string;
  readonly address: string;
  /** Ports of the server's Manager. */
  readonly ports?: typeof PORTS | undefined;
  /** True writes nothing, and changes nothing in the site. */
  readonly dryRun?: boolean | undefined;
}

export interface FoundOptions extends NewServer {
  /** The role `manager` is added if it is missing. */
  readonly roles: readonly ServerRole[];
  /** Lifetime of all certificates of the site. */
  readonly certificateSeconds?: number | undefined;
  /** The installer's site-wide choices, as text that every joining server receives. */
  readonly setup?: string | undefined;
}

/** Creates a new site's CA and its first server's certificates. Changes nothing if the folder has them already. */
export async function foundSite(options: FoundOptions): Promise<ServerRecord> {
  const { folder, name, ports = PORTS, certificateSeconds = CERTIFICATE_SECONDS.usual, setup = "" } = options;
  const known = readServer(folder);
  if (known?.isFounder === true) return known;
  if (known !== null || readContact(folder) !== null) throw belongsToSite();
  const address = parseIpAddress(options.address);
  if (address === null)
    throw new AnantaError("INVALID_ARGUMENT", `address: "${options.address}" is no address of a server`);
  if (certificateSeconds < CERTIFICATE_SECONDS.min || certificateSeconds > CERTIFICATE_SECONDS.max)
    throw new AnantaError("INVALID_ARGUMENT", "certificates live for 1 minute to 365 days");
  const server: ServerRecord = {
    name,
    address,
    roles: checkRoles(["manager", ...options.roles]),
    nodeId: 1,
    isFounder: true,
    clusterId: randomBytes(16).toString("hex"),
    clusterEpoch: 1,
    featureLevel: FEATURE_LEVEL_MAX,
    certificateSeconds,
    setup,
    replicas: [
      { nodeId: 1, raftAddress: endpointText(address, ports.raft), apiAddress: endpointText(address, ports.api) },
    ],
  };
  if (options.dryRun === true) return server;
  const { certificate, key } = await makeCa(trustDomainOf(server.clusterId), env.clock.wallMs());
  await storedKey(folder);
  await writeServerFile(folder, SERVER_FILES.caKey, key);
  await writeServerFile(folder, SERVER_FILES.ca, certificate);
  const ca = new LocalCa(folder, env.clock, { server });
  await writeCertificates(folder, await ca.issue(ca.own));
  await writeServerJson(folder, SERVER_FILES.server, server);
  return server;
}

/** Waits until the first server's Manager is up, and registers that server in the replicated state. */
export async function registerFounder(options: {
  readonly folder: string;
  readonly timeoutMs?: number;
}): Promise<void> {
  const { folder, timeoutMs = TIMEOUT_MS } = options;
  const { network, tls } = createNodeEnv({ logLevel: "silent", tls: identitySettings(folder, "operator") });
  tls?.store.stop();
  const endpoints = knownManagers(folder).slice(0, 1);
  await withClient(
    new Client({ env: { ...env, network }, endpoints, timeoutMs, waitForReady: true }),
    async (client) => {
      const { response } = await client.read(servers.listServers, { stale: true });
      if (response.servers.length === 0) await client.changeAgain(servers.registerFounder, {});
    },
  );
}

export interface JoinOptions extends NewServer {
  /** A Manager of the site: "host" or "host:port". */
  readonly endpoint: string;
  /** Join token. Null: the server has joined before, and authenticates with its key. */
  readonly token: string | null;
  /** True: the server has joined before, and its address has changed. */
  readonly moved?: boolean | undefined;
  /** Default: all that the token grants. */
  readonly roles?: readonly ServerRole[] | undefined;
  readonly timeoutMs?: number | undefined;
}

/** Resolves when the site has recorded the server, and the folder has its identities. `dryRun` changes neither. */
export async function joinSite(options: JoinOptions): Promise<ServerRecord> {
  const { folder, name, address, roles = [], ports = PORTS, dryRun = false, timeoutMs = TIMEOUT_MS } = options;
  const {
    id: tokenId,
    secret: tokenSecret,
    pin,
  } = options.token === null ? { id: "", secret: "", pin: pinIn(folder) ?? "" } : parseToken(options.token);
  const endpoint = endpointOf(options.endpoint);
  const before = readServer(folder);
  // The token is of another site, or brings the pin of a new CA.
  const hasOtherPin = before !== null && pinIn(folder) !== pin;
  const ask = (key: string, endpoints: readonly string[], isTrial: boolean): Promise<ananta.v1.Enrolment> =>
    withPin(pin, endpoints, timeoutMs, async (client, present) => {
      const request = {
        proof: proofOf(key, "join", present),
        tokenId,
        tokenSecret,
        name,
        address,
        roles: [...roles],
        raftPort: ports.raft,
        apiPort: ports.api,
        nowMs: Math.floor(env.clock.wallMs()),
        dryRun: isTrial,
        moved: options.moved === true,
      };
      return (await (isTrial ? client.read(enrolment.join, request) : client.changeAgain(enrolment.join, request)))
        .response;
    });
  // Dry run first: a refusal then leaves no files, and the response lists other Managers in case this one dies.
  const first = [endpoint, ...(options.token === null ? knownManagers(folder) : [])];
  const trial = await ask(readServerFile(folder, SERVER_FILES.key) ?? newKey(), first, true).catch(
    (caught: unknown) => {
      throw hasOtherPin && isUntrusted(caught) ? belongsToSite() : caught;
    },
  );
  if (hasOtherPin && trial.clusterId !== before.clusterId) throw belongsToSite();
  if (dryRun) return recordOf(trial, before);
  const key = await storedKey(folder);
  await writeServerJson(folder, SERVER_FILES.contact, { pin, endpoint });
  const others = trial.replicas.filter(({ nodeId }) => nodeId !== trial.server?.nodeId);
  const answer = await ask(key, [endpoint, ...others.map(({ apiAddress }) => apiAddress)], false);
  if (answer.authorityKey !== "") await writeServerFile(folder, SERVER_FILES.caKey, answer.authorityKey);
  await writeServerFile(folder, SERVER_FILES.ca, answer.authority);
  await writeCertificates(folder, answer.certificates);
  const server = recordOf(answer, before);
  await writeServerJson(folder, SERVER_FILES.server, server);
  return server;
}

export interface LeaveOptions {
  readonly folder: string;
  readonly dryRun?: boolean | undefined;
  readonly timeoutMs?: number | undefined;
}

/**
 * Resolves with the remaining voters once the server's Manager may stop. The site never accepts the server's key again.
 * Rejects with `facts.isLast` for the only server of a site.
 */
export async function leaveSite(options: LeaveOptions): Promise<{ readonly voters: readonly string[] }> {
  const { folder, dryRun = false, timeoutMs = TIMEOUT_MS } = options;
  const [key, contact] = [readServerFile(folder, SERVER_FILES.key), readContact(folder)];
  const pin = readServer(folder) === null ? contact?.pin : pinIn(folder);
  if (key === null || pin === undefined) return { voters: [] }; // no Manager has seen the key
  const known = knownManagers(folder);
  // Try the server's own Manager last: its state is stale if it was removed while it was down.
  const endpoints = [...known.slice(1), ...known.slice(0, 1), ...(contact === null ? [] : [contact.endpoint])];
  return withPin(pin, endpoints, timeoutMs, async (client, present) => {
    const { response } = await client.changeAgain(enrolment.leave, { proof: proofOf(key, "leave", present), dryRun });
    return { voters: response.voters };
  }).catch((caught: unknown) => {
    if (!isUntrusted(caught)) throw caught;
    // A server that knows of its removal has left already. The site may have replaced its CA right after that.
    if ([folder, ...roleFolders(folder)].some((one) => readServerFile(one, SERVER_FILES.removed) !== null))
      return { voters: [] };
    const message = "the Managers have a CA that this server does not trust; see ananta ca show on a server that works";
    throw new AnantaError("UNAUTHENTICATED", message, { tls: true }, { cause: caught });
  });
}

/**
 * Makes the server trust the CA with this pin. Returns false if no Manager of its site has that CA. It needs no quorum.
 * The server's processes then renew their certificates.
 */
export async function trustPin(folder: string, pin: string, managers: readonly string[] = []): Promise<boolean> {
  const site = `URI:spiffe://${trustDomainOf(readServer(folder)?.clusterId ?? "")}`;
  const offered = await offeredCas(env, pin, [...new Set([...knownManagers(folder), ...managers])]);
  const found = offered.find(
    ({ isProven, certificate }) => isProven && new X509Certificate(certificate).subjectAltName === site,
  );
  if (found === undefined) return false;
  for (const one of [...roleFolders(folder), folder]) await writeServerFile(one, SERVER_FILES.ca, found.certificate);
  return true;
}

/**
 * Acquires, or with `done` releases, the site-wide lock for the restart that gives MUX and agent their own keys.
 * Returns the server that holds the lock instead; "": none.
 */
export function separateKeys(folder: string, { done }: { readonly done: boolean }): Promise<string> {
  const key = requireServerFile(folder, SERVER_FILES.key);
  return withPin(pinIn(folder) ?? "", knownManagers(folder), TIMEOUT_MS, async (client, pin) => {
    const request = { proof: proofOf(key, "separate", pin), done };
    return (await client.changeAgain(enrolment.separateKeys, request)).response.waitFor;
  });
}

/** Runs `work` with a client that trusts only the CA with this pin, or the successor of that CA. */
function withPin<Result>(
  pin: string,
  endpoints: readonly string[],
  timeoutMs: number,
  work: (client: Client, presentPin: string) => Promise<Result>,
): Promise<Result> {
  return withSuccessor(env, pin, endpoints, (one) =>
    withClient(pinnedClient(one, endpoints, timeoutMs), (client) => work(client, one)),
  );
}

const belongsToSite = (): AnantaError =>
  new AnantaError("FAILED_PRECONDITION", "this server belongs to another site; first: ananta leave");

function pinIn(folder: string): string | undefined {
  const ca = readServerFile(folder, SERVER_FILES.ca);
  return ca === null ? undefined : pinOf(new X509Certificate(ca).publicKey);
}

/** Returns the server's private key. Creates the folder and the key if they are missing. */
async function storedKey(folder: string): Promise<string> {
  const known = readServerFile(folder, SERVER_FILES.key);
  if (known !== null) return known;
  const key = newKey();
  await makeServerFolder(folder);
  await writeServerFile(folder, SERVER_FILES.key, key);
  return key;
}

function endpointOf(text: string): string {
  const address = parseIpAddress(text);
  const endpoint =
    address === null ? (text.includes(":") ? text : `${text}:${API_PORT}`) : endpointText(address, API_PORT);
  if (isEndpoint(endpoint)) return endpoint;
  throw new AnantaError("INVALID_ARGUMENT", `"${text}" is not the address of a server; write for example 10.0.0.11`);
}

function recordOf(answer: ananta.v1.Enrolment, before: ServerRecord | null): ServerRecord {
  const { name, address, roles, nodeId } = answer.server!; // every answer has it
  const { clusterId, clusterEpoch, certificateSeconds, setup, featureLevel } = answer;
  const isFounder = before?.isFounder === true && before.nodeId === nodeId;
  // Keep the stored replica addresses: a Manager compares its settings with them to detect an operator's overrides.
  const isSameManager = nodeId !== 0 && before?.nodeId === nodeId && before.clusterEpoch === clusterEpoch;
  const replicas = (isSameManager ? before : answer).replicas.map(({ nodeId: id, raftAddress, apiAddress }) => ({
    nodeId: id,
    raftAddress,
    apiAddress,
  }));
  return {
    name,
    address,
    roles: checkRoles(roles),
    nodeId,
    isFounder,
    clusterId,
    clusterEpoch,
    certificateSeconds,
    setup,
    replicas,
    ...(featureLevel >= LEVEL_OF.keys && { featureLevel }),
  };
}

function pinnedClient(pin: string, endpoints: readonly string[], timeoutMs: number): Client {
  const network: Network = new GrpcNetwork({ clock: env.clock, log: env.log, insecure: false, pin });
  return new Client({ env: { ...env, network }, endpoints: [...new Set(endpoints)], timeoutMs });
}

const withClient = <Result>(client: Client, work: (client: Client) => Promise<Result>): Promise<Result> =>
  work(client).finally(() => client.close());
