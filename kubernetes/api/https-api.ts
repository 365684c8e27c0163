/**
 * The real API server. The official client reads the kubeconfig and signs each request, which covers tokens that
 * rotate, client certificates, plugins and proxies. The requests themselves use connections that stay open
 * (docs/internals/decisions/0116-kubernetes-client.md).
 */
import type { IncomingMessage } from "node:http";
import { Agent, request, type RequestOptions } from "node:https";
import { AnantaError, orNull } from "../../lib/core/errors.js";
import { ApiError, type KubernetesApi, messageOf, type PatchType, WATCH_SECONDS, type WatchEvent } from "./api.js";

/** Idle timeout in ms of a request. */
const REQUEST_SILENCE_MS = 10_000;
const WATCH_SILENCE_MS = WATCH_SECONDS * 1_000 + REQUEST_SILENCE_MS;

interface Access {
  readonly server: string;
  /** True if `sign` also sets an agent that must be used. */
  readonly hasProxy: boolean;
  /** Adds the credentials and the server's CA to a request. */
  sign(options: RequestOptions): Promise<void>;
}

export class HttpsApi implements KubernetesApi {
  readonly #access: Access;
  readonly #agent = new Agent({ keepAlive: true });

  constructor(access: Access) {
    this.#access = access;
  }

  /** Uses the kubeconfig file, or the pod's service account if it is null. It never searches for a kubeconfig. */
  static async open(kubeconfig: string | null): Promise<HttpsApi> {
    if (kubeconfig === null && process.env["KUBERNETES_SERVICE_HOST"] === undefined)
      throw new AnantaError("INVALID_ARGUMENT", "this is not a pod; name the cluster with --kubeconfig FILE");
    const client = await import("@kubernetes/client-node").catch((caught: unknown) => {
      const remedy = "install it beside ananta: npm install --global @kubernetes/client-node@2";
      throw new AnantaError(
        "FAILED_PRECONDITION",
        `the Kubernetes client is missing (${messageOf(caught)}); ${remedy}`,
      );
    });
    const config = new client.KubeConfig();
    try {
      if (kubeconfig === null) config.loadFromCluster();
      else config.loadFromFile(kubeconfig);
    } catch (caught) {
      throw new AnantaError("INVALID_ARGUMENT", `cannot read the kubeconfig ${kubeconfig ?? ""}: ${messageOf(caught)}`);
    }
    const { server = "", proxyUrl } = config.getCurrentCluster() ?? {};
    if (!server.startsWith("https://"))
      throw new AnantaError("INVALID_ARGUMENT", "the current context of the kubeconfig names no server with https://");
    const { openTokenFile } = await import("./token-file.js"); // loaded late: pods need no YAML parser
    const token = kubeconfig === null ? null : await openTokenFile(kubeconfig, config.getCurrentUser()?.name);
    return new HttpsApi({
      server: server.replace(/\/$/, ""),
      hasProxy: proxyUrl !== undefined,
      sign: async (options) => {
        await config.applyToHTTPSOptions(options);
        // The client keeps its agent for a proxy, whose options would outrank a renewed certificate.
        const { agent, ca, cert, key } = options;
        if (typeof agent === "object" && "options" in agent) Object.assign(agent.options as object, { ca, cert, key });
        if (token !== null) Object.assign(options.headers ?? {}, { Authorization: `Bearer ${await token()}` });
      },
    });
  }

  async request(method: string, path: string, body?: object, patch: PatchType = "merge"): Promise<unknown> {
    const headers = { "content-type": method === "PATCH" ? `application/${patch}-patch+json` : "application/json" };
    return JSON.parse(await textOf(await this.#send(path, { method, headers, timeout: REQUEST_SILENCE_MS }, body)));
  }

  async watch(path: string, signal: AbortSignal, listener: (event: WatchEvent) => void): Promise<void> {
    let rest = "";
    for await (const chunk of await this.#send(path, { method: "GET", timeout: WATCH_SILENCE_MS, signal })) {
      const lines = (rest + (chunk as string)).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines) listener(JSON.parse(line) as WatchEvent);
    }
  }

  close(): void {
    this.#agent.destroy();
  }

  async #send(path: string, given: RequestOptions, body?: object): Promise<IncomingMessage> {
    const headers = { ...(given.headers as object), accept: "application/json", "user-agent": "ananta-kubernetes" };
    const options: RequestOptions = { ...given, headers };
    await this.#access.sign(options);
    const { server, hasProxy } = this.#access;
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const sent = request(server + path, hasProxy ? options : { ...options, agent: this.#agent }, resolve);
      sent.on("timeout", () => sent.destroy(new Error(`${server} is silent`))).on("error", reject);
      // Without this, Node.js sends the body of a DELETE with neither a length nor chunked encoding.
      if (body !== undefined) sent.useChunkedEncodingByDefault = true;
      sent.end(body === undefined ? undefined : JSON.stringify(body));
    });
    response.setEncoding("utf8");
    const status = response.statusCode ?? 0;
    if (status < 300) return response;
    throw new ApiError(status, reasonIn(await textOf(response)), retryAfterOf(response));
  }
}

/** Returns `Retry-After` in seconds. The header has seconds or a date (RFC 9110 §10.2.3); NaN if it has neither. */
function retryAfterOf({ headers: { "retry-after": after = "", date = "" } }: IncomingMessage): number {
  return /^\d+$/.test(after) ? Number(after) : (Date.parse(after) - Date.parse(date)) / 1_000;
}

async function textOf(response: IncomingMessage): Promise<string> {
  let text = "";
  for await (const chunk of response) text += chunk as string;
  return text;
}

/** Returns the message in an error response: a `Status` in JSON from the API server, or any text from a proxy. */
function reasonIn(text: string): string {
  return orNull(() => (JSON.parse(text) as { message?: string }).message ?? text) ?? text.slice(0, 200);
}
