/** HTTP calls to a server in a virtual world. They go straight to its handler. */
import type { Identity } from "../../lib/core/identity.js";
import type { HttpAnswer, HttpCall } from "../../lib/rpc/http.js";
import type { VirtualWorld } from "./virtual-world.js";

export interface HttpOptions {
  /** Text and bytes are sent as they are, anything else as JSON. */
  readonly body?: unknown;
  /** Names in lower case. */
  readonly headers?: Readonly<Record<string, string>>;
  readonly identity?: Identity | null;
}

export class VirtualHttpCall {
  status = 0;
  headers: HttpAnswer["headers"] = {};
  text = "";
  readonly #over = new AbortController();
  #isReading = true;
  #drained = (): void => undefined;

  /** `request` is verb and target: "GET /v1/vips". */
  constructor(world: VirtualWorld, address: string, request: string, { body, headers, identity }: HttpOptions = {}) {
    const [method = "", target = ""] = request.split(" ");
    const given: Record<string, string> = { "content-type": "application/json", ...headers };
    const call: HttpCall = {
      method,
      target,
      peer: "192.0.2.9:40000",
      identity: identity ?? null,
      signal: this.#over.signal,
      body:
        body instanceof Uint8Array ? body : Buffer.from(typeof body === "string" ? body : (JSON.stringify(body) ?? "")),
      header: (name) => given[name],
      answer: (answer) => {
        if (this.status !== 0) return;
        [this.status, this.headers, this.text] = [answer.status, answer.headers, answer.body];
        this.close();
      },
      begin: (fields, drained) => {
        [this.status, this.headers, this.#drained] = [200, fields, drained];
        return { write: (text) => this.#write(text), end: () => this.close() };
      },
    };
    const handler = world.network.serverAt(address)?.http;
    if (handler === undefined) throw new Error(`nothing serves HTTP at ${address}`);
    void handler(call);
  }

  get isOver(): boolean {
    return this.#over.signal.aborted;
  }

  /** Values of the lines so far. */
  get lines(): readonly unknown[] {
    return this.text.split("\n").flatMap((line): unknown[] => (line === "" ? [] : [JSON.parse(line)]));
  }

  get json(): unknown {
    return JSON.parse(this.text) as unknown;
  }

  setReading(isReading: boolean): void {
    this.#isReading = isReading;
    if (isReading) this.#drained();
  }

  close(): void {
    this.#over.abort();
  }

  #write(text: string): boolean {
    if (!this.isOver) this.text += text;
    return this.#isReading;
  }
}

/** Returns the call when its answer has begun. */
export async function httpCall(...given: ConstructorParameters<typeof VirtualHttpCall>): Promise<VirtualHttpCall> {
  const call = new VirtualHttpCall(...given);
  await given[0].runUntil(() => call.status !== 0, 11_000, `an answer to ${given[2]}`);
  return call;
}
