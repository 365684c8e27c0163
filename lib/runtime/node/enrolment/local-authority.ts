/** The site's certificate authority, from the folder of a server that runs a Manager. */
import { createPublicKey, X509Certificate } from "node:crypto";
import { AnantaError } from "../../../core/errors.js";
import type { ServerRole } from "../../../core/join-token.js";
import type { Clock } from "../../env.js";
import { keyText, pinOf } from "../../key-proof.js";
import { readServer, requireServerFile, SERVER_FILES, type ServerRecord } from "./server-folder.js";

type Subject = Pick<ServerRecord, "name" | "address" | "roles" | "nodeId"> & { readonly publicKey: string };

/** Bounds in ms of the time for which a certificate is valid before its issue, because clocks differ. */
const BACKDATED_MS = { min: 30_000, max: 3_600_000 };
/** A clock that is more than this many ms off is wrong, and will drift further. */
const CLOCK_TOLERANCE_MAX_MS = 300_000;
const LOOPBACK = ["localhost", "127.0.0.1", "::1"];

export const trustDomainOf = (clusterId: string): string => `site-${clusterId.slice(0, 8)}`;

export class LocalAuthority {
  readonly pin: string;
  readonly certificate: string;
  readonly key: string;
  readonly certificateSeconds: number;
  readonly clockToleranceMs: number;
  readonly setup: string;
  readonly own: Subject;
  readonly joinedWith: readonly string[];
  readonly #trustDomain: string;
  readonly #backdatedMs: number;
  readonly #clock: Clock;

  /** Throws FAILED_PRECONDITION if a file is missing. `server` is for a folder that has no record yet. */
  constructor(folder: string, clock: Clock, options: { server?: ServerRecord } = {}) {
    const server = options.server ?? readServer(folder);
    if (server === null) throw new AnantaError("FAILED_PRECONDITION", `${folder} is not the folder of a joined server`);
    this.certificate = requireServerFile(folder, SERVER_FILES.authority);
    this.key = requireServerFile(folder, SERVER_FILES.authorityKey);
    this.pin = pinOf(new X509Certificate(this.certificate).publicKey);
    this.certificateSeconds = server.certificateSeconds;
    this.setup = server.setup;
    this.own = { ...server, publicKey: keyText(createPublicKey(requireServerFile(folder, SERVER_FILES.key))) };
    this.joinedWith = server.replicas.map(({ raftAddress }) => raftAddress);
    this.#trustDomain = trustDomainOf(server.clusterId);
    const quarterMs = (server.certificateSeconds * 1_000) / 4;
    this.#backdatedMs = Math.min(BACKDATED_MS.max, Math.max(BACKDATED_MS.min, quarterMs));
    this.clockToleranceMs = Math.min(CLOCK_TOLERANCE_MAX_MS, this.#backdatedMs);
    this.#clock = clock;
  }

  /** The role `manager` also gives the identity of an operator. */
  issue(server: Subject): Promise<readonly { readonly role: ServerRole; readonly pem: string }[]> {
    const nowMs = this.#clock.wallMs();
    const validity = { fromMs: nowMs - this.#backdatedMs, untilMs: nowMs + this.certificateSeconds * 1_000 };
    const roles = server.roles.flatMap((role): readonly ServerRole[] => {
      if (role !== "manager") return [role];
      return server.nodeId === 0 ? ["operator"] : ["manager", "operator"];
    });
    const issued = [...new Set(roles)].map(async (role) => {
      const name = role === "manager" ? String(server.nodeId) : server.name;
      const identity = { trustDomain: this.#trustDomain, role, tenant: null, name };
      // Clients of the HTTP API compare the host with these names.
      const hosts = role === "manager" ? [...new Set([server.address, server.name, ...LOOPBACK])] : [];
      const publicKey = Buffer.from(server.publicKey, "base64");
      const { certify } = await import("../tls/issue.js"); // its library takes 3 MB, and most Managers rarely need it
      return { role, pem: await certify(this, identity, { publicKey, hosts, ...validity }) };
    });
    return Promise.all(issued);
  }
}
