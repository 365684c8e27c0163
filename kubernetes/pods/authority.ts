/**
 * The certificate authority of a site inside the cluster, and the signer that answers the requests of its pods
 * (docs/decisions/0118-certificates-of-pods.md).
 */
import { Pkcs10CertificateRequest } from "../../lib/runtime/node/tls/x509.js";
import { type Identity, identityPath } from "../../lib/core/identity.js";
import { makeAuthority, signWith } from "../../lib/runtime/node/tls/authority.js";
import type { Issued } from "../../lib/runtime/node/tls/issue.js";
import { CONFLICT, hasStatus, type KubernetesApi, NOT_FOUND } from "../api/api.js";
import { Reflector } from "../api/reflector.js";
import { type ControllerEnv, persist } from "../pause.js";
import { REQUESTS, type SigningRequest } from "./certificate-request.js";
import { identityOf, signerOf, TRUST_DOMAIN } from "./identities.js";
import { readOrMakeSecret } from "./secrets.js";

const SECRET = "ananta-authority";

export interface AuthorityOptions {
  readonly namespace: string;
  readonly certificateSeconds: number;
}

export class Authority {
  readonly #env: ControllerEnv;
  readonly #api: KubernetesApi;
  readonly #options: AuthorityOptions;
  readonly #own: Issued;

  private constructor(env: ControllerEnv, api: KubernetesApi, options: AuthorityOptions, own: Issued) {
    this.#env = env;
    this.#api = api;
    this.#options = options;
    this.#own = own;
  }

  static async open(env: ControllerEnv, api: KubernetesApi, options: AuthorityOptions): Promise<Authority> {
    const own = await readOrMakeSecret(api, { namespace: options.namespace, name: SECRET }, async () => {
      const { certificate, key } = await makeAuthority(TRUST_DOMAIN, env.clock.wallMs());
      return { certificate, key };
    });
    return new Authority(env, api, options, own);
  }

  /** Returns the certificate and then the authority's, as PEM. `publicKey` is a SubjectPublicKeyInfo in DER. */
  async issue(identity: Identity, publicKey: Uint8Array): Promise<string> {
    const request = { publicKey, nowMs: this.#env.clock.wallMs(), lifeSeconds: this.#options.certificateSeconds };
    return (await signWith(this.#own, identity, request)) + this.#own.certificate;
  }

  /** Answers requests until the signal ends it. Each answer is a change, which leads to the next step. */
  sign(signal: AbortSignal, listed: () => void): Promise<void> {
    const isOpen = ({ status }: SigningRequest): boolean =>
      status?.certificate === undefined && (status?.conditions ?? []).every(({ type }) => type === "Approved");
    return new Reflector(this.#env, this.#api, {
      path: REQUESTS,
      selectors: { fieldSelector: `spec.signerName=${signerOf(this.#options.namespace)}` },
      read: (request: SigningRequest) => (isOpen(request) ? request : null),
      changed: (_, request) => {
        if (request !== null) void persist(this.#env, signal, "cannot answer a request", () => this.#answer(request));
      },
    }).run(signal, listed);
  }

  /** Approves a request, or signs one that is approved. An approval by somebody else does not change its identity. */
  async #answer({ metadata: { name, resourceVersion }, spec, status }: SigningRequest): Promise<void> {
    const write = async (part: string, change: object): Promise<void> => {
      const patch = { metadata: { resourceVersion }, status: change };
      await this.#api.request("PATCH", `${REQUESTS}/${name}/${part}`, patch).catch((caught: unknown) => {
        if (!hasStatus(caught, CONFLICT, NOT_FOUND)) throw caught;
      });
    };
    const { conditions = [] } = status ?? {};
    const add = (part: string, type: string, message: string): Promise<void> =>
      write(part, { conditions: [...conditions, { type, status: "True", reason: "AnantaKeeper", message }] });
    const refuse = (message: string): Promise<void> =>
      conditions.length === 0 ? add("approval", "Denied", message) : add("status", "Failed", message);
    const identity = identityOf(spec, this.#options.namespace);
    if (identity === null) return refuse(`${spec.username ?? ""} is not a pod of this site`);
    if (conditions.length === 0) return add("approval", "Approved", `for ${identityPath(identity)}`);
    let certificate: string;
    try {
      // Only the key is taken from the request. The API server has checked that its author has the private key.
      const { publicKey } = new Pkcs10CertificateRequest(atob(spec.request));
      certificate = await this.issue(identity, new Uint8Array(publicKey.rawData));
    } catch {
      return refuse("the key is not one of ECDSA on P-256");
    }
    await write("status", { certificate: btoa(certificate) });
    this.#env.log.info("signed a certificate", { request: name, identity: identityPath(identity) });
  }
}
