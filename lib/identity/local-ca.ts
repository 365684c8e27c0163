/**
 * The site's CA, from the folder of a server that runs a Manager. The files are read at each use, because other
 * processes of the server also follow a rotation. `ca.crt` may therefore be newer than `ca.key`, or older.
 */
import { createPrivateKey, createPublicKey, X509Certificate } from "node:crypto";
import { AnantaError } from "../core/errors.js";
import type { Identity } from "../core/identity.js";
import type { ServerRole } from "../core/join-token.js";
import type { Clock } from "../runtime/env.js";
import { keyText, proofOf } from "../tls/key-proof.js";
import { type CaFacts, backdatedMs, factsOf, makeCa, signWith } from "../tls/ca.js";
import { seal, unseal } from "../tls/sealed.js";
import {
  readServer,
  requireServerFile,
  SERVER_FILES,
  type ServerRecord,
  writeCertificates,
  writeServerFile,
} from "./server-folder.js";
import { trust } from "./site-trust.js";

type Subject = Pick<ServerRecord, "name" | "address" | "roles" | "nodeId"> & {
  readonly publicKey: string;
  readonly tenant?: string;
};

/** Upper bound in ms of `clockToleranceMs`. A clock that is further off is wrong, and will keep drifting. */
const CLOCK_TOLERANCE_MAX_MS = 300_000;
const LOOPBACK = ["localhost", "127.0.0.1", "::1"];

export const trustDomainOf = (clusterId: string): string => `site-${clusterId.slice(0, 8)}`;

export class LocalCa {
  readonly certificateSeconds: number;
  readonly clockToleranceMs: number;
  readonly setup: string;
  readonly own: Subject;
  readonly joinedWith: readonly string[];
  readonly #folder: string;
  readonly #trustDomain: string;
  readonly #clock: Clock;
  /** Cache of the newest CA in `ca.key` and `ca.crt`. `source` is the text of both files when they were parsed. */
  #read: (CaFacts & { readonly key: string | null; readonly source: string }) | null = null;

  /** Throws FAILED_PRECONDITION if a file is missing. Pass `server` if the folder has no server.json yet. */
  constructor(folder: string, clock: Clock, options: { server?: ServerRecord } = {}) {
    const server = options.server ?? readServer(folder);
    if (server === null) throw new AnantaError("FAILED_PRECONDITION", `${folder} is not the folder of a joined server`);
    this.#folder = folder;
    this.#clock = clock;
    this.#newest();
    this.certificateSeconds = server.certificateSeconds;
    this.setup = server.setup;
    this.own = { ...server, publicKey: keyText(createPublicKey(requireServerFile(folder, SERVER_FILES.key))) };
    this.joinedWith = server.replicas.map(({ raftAddress }) => raftAddress);
    this.#trustDomain = trustDomainOf(server.clusterId);
    this.clockToleranceMs = Math.min(CLOCK_TOLERANCE_MAX_MS, backdatedMs(server.certificateSeconds));
  }

  get pin(): string {
    return this.#newest().pin;
  }

  get generation(): number {
    return this.#newest().generation;
  }

  get certificate(): string {
    return this.#newest().certificate;
  }

  get hasKey(): boolean {
    return this.#newest().key !== null;
  }

  get key(): string {
    const { key } = this.#newest();
    if (key === null) throw new AnantaError("UNAVAILABLE", "this Manager does not have the key of the new CA yet");
    return key;
  }

  /** Issues one certificate per role of the server. The role `manager` also gets an operator certificate. */
  issue(server: Subject): Promise<readonly { readonly role: ServerRole; readonly pem: string }[]> {
    const roles = server.roles.flatMap((role): readonly ServerRole[] => {
      if (role !== "manager") return [role];
      return server.nodeId === 0 ? ["operator"] : ["manager", "operator"];
    });
    const issued = [...new Set(roles)].map(async (role) => {
      const name = role === "manager" ? String(server.nodeId) : server.name;
      // Clients of the HTTP API compare the host with these names.
      const hosts = role === "manager" ? [...new Set([server.address, server.name, ...LOOPBACK])] : [];
      const tenant = role === "operator" ? (server.tenant ?? null) : null;
      const identity = { role: tenant === null ? role : "tenant", tenant, name } as const;
      return { role, pem: await this.sign(identity, server.publicKey, this.certificateSeconds, hosts) };
    });
    return Promise.all(issued);
  }

  sign(identity: Omit<Identity, "trustDomain">, publicKey: string, lifeSeconds: number, hosts: readonly string[] = []) {
    const request = { publicKey: Buffer.from(publicKey, "base64"), hosts, nowMs: this.#clock.wallMs(), lifeSeconds };
    const { certificate, key } = this;
    return signWith({ certificate, key }, { ...identity, trustDomain: this.#trustDomain }, request);
  }

  /** Creates the next CA, with its key encrypted for each public key in `recipients`. Nothing is stored. */
  async makeSuccessor(recipients: readonly string[]) {
    const { key, generation } = this;
    const next = await makeCa(this.#trustDomain, this.#clock.wallMs(), generation + 1);
    const facts = factsOf(next.certificate);
    // Key and certificate are stored in one file, so that a crash cannot separate them.
    const sealedKeys = recipients.map((publicKey) => ({
      publicKey,
      sealed: seal(next.key + next.certificate, publicKey),
    }));
    return { ...facts, sealedKeys, proof: proofOf(key, "successor", facts.pin) };
  }

  /** Decrypts and stores a CA key that was sealed for this server, unless the server has that key or a newer CA. */
  async adopt(sealed: string): Promise<void> {
    const text = unseal(sealed, requireServerFile(this.#folder, SERVER_FILES.key));
    const lead = factsOf(text).generation - this.generation;
    if (lead < 0 || (lead === 0 && this.hasKey)) return;
    await writeServerFile(this.#folder, SERVER_FILES.caKey, text);
    const certificates = await this.issue(this.own);
    if (await trust(this.#folder, text)) await writeCertificates(this.#folder, certificates);
  }

  #newest() {
    const trusted = requireServerFile(this.#folder, SERVER_FILES.ca);
    const key = requireServerFile(this.#folder, SERVER_FILES.caKey);
    const source = key + trusted;
    if (this.#read?.source === source) return this.#read;
    const [first, other] = [factsOf(source), factsOf(trusted)];
    const facts = first.generation > other.generation ? first : other;
    const fits = new X509Certificate(facts.certificate).checkPrivateKey(createPrivateKey(key));
    return (this.#read = { ...facts, key: fits ? key : null, source });
  }
}
