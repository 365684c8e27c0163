/**
 * A small whole site for tests of the command line and the client library. Requests from the machine "desk" pass a
 * filter in front of each replica's handlers. It records them, and tests can make a replica fail or change its answer.
 */
import { type Handler, type Method, serverStream, unary } from "../../lib/runtime/env.js";
import { operator } from "../../lib/client/methods.js";
import { ananta } from "../../proto/gen/wire.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import type { VirtualWorld } from "../kit/virtual-world.js";
import { type Desk, type Run, startAtDesk } from "../site/desk.js";
import { poolObject, vipObject, WholeSite, type WholeSiteOptions } from "../site/whole-site.js";

/** Runs before a replica handles a request. It may throw the replica's refusal, or delay a call. */
export type Mischief = (method: string, request: unknown) => Promise<void> | void;

/** An answer as a test writes it: every field is optional. */
type Partly<Value> = Value extends readonly (infer Item)[]
  ? readonly Partly<Item>[]
  : Value extends object
    ? { readonly [Key in keyof Value]?: Partly<Value[Key]> | null }
    : Value;

/** `real` lets the replica handle the request, and returns its answer. */
type Answer<Request, Response> = (
  request: Request,
  real: () => Promise<Response>,
  replica: number,
) => Partly<Response> | Promise<Partly<Response>>;

interface Call<Request, Response> {
  readonly replica: number;
  readonly path: string;
  readonly request: Request;
  /** The answer, or the messages of the stream so far. */
  readonly answers: Response[];
}

type Shape = Partial<Pick<WholeSiteOptions, "managers" | "muxes" | "hosts" | "hostsAtStart" | "featureLevel">>;

export class CliSite {
  /** By replica. */
  readonly mischief = new Map<number, Mischief>();
  readonly calls: Call<unknown, unknown>[] = [];
  /** Test traffic of all commands. */
  services: NonNullable<Desk["services"]> = {};
  whole!: WholeSite;
  readonly #answers = new Map<string, Answer<unknown, unknown>>();

  /** By default there are one Manager, mux-1, and host-1 and host-2 with 10.1.0.4 and 10.1.0.5. */
  static async start(name: string, shape: Shape = {}, ...objects: readonly ApiObject[]): Promise<CliSite> {
    const site = new CliSite();
    const options: WholeSiteOptions = {
      name,
      managers: 1,
      muxes: 1,
      hosts: [["10.1.0.4"], ["10.1.0.5"]],
      clients: 0,
      clientsIpv6: 0,
      muxLayout: { trustedFlows: 64, untrustedFlows: 64 },
      agentLayout: { ranges: 1_024, flows: 64, endedFlows: 64, held: 16, heldPerDip: 8 },
      filter: (handler, replica) => site.#filtered(handler, replica),
      ...shape,
    };
    site.whole = await WholeSite.start(options, ...objects);
    return site;
  }

  get world(): VirtualWorld {
    return this.whole.world;
  }

  get endpoints(): string {
    return this.whole.apiAddresses.join(",");
  }

  get leader(): number {
    return this.whole.managers.leader()!;
  }

  /** The leader's state. */
  get state() {
    return this.whole.managers.manager(this.leader).state;
  }

  /** Index of the last entry that the leader has committed. */
  get index(): number {
    return this.whole.managers.manager(this.leader).raftStatus().commitIndex;
  }

  /** Keys of the stored pools and VIPs. */
  get stored(): readonly string[] {
    const objects = (["BackendPool", "Vip"] as const).flatMap((kind) => [...this.state.objects(kind, null)]);
    return objects.map(({ ref }) => `${ref.kind}/${ref.tenant}/${ref.name}`);
  }

  /** Starts `ananta WORDS`. It runs while the caller advances the time. */
  begin(words: string, desk: Desk = {}): Promise<Run> {
    const variables = { ANANTA_ENDPOINTS: this.endpoints, ...desk.variables };
    return startAtDesk(this.world, words, { services: this.services, ...desk, variables });
  }

  run(words: string, desk: Desk = {}): Promise<Run> {
    return this.world.run(this.begin(words, desk));
  }

  everywhere(mischief: Mischief): void {
    for (const { nodeId } of this.whole.managers.replicas) this.mischief.set(nodeId, mischief);
  }

  /** Replaces the answers to a call, for reports that would take a long story of packets and faults to get. */
  answer<Request, Response>(
    method: Method<Request, Response>,
    answer: NoInfer<Answer<Request, Response> | Partly<Response>>,
  ): void {
    const given: unknown = typeof answer === "function" ? answer : () => answer;
    this.#answers.set(method.path, given as Answer<unknown, unknown>);
  }

  /** Changes the real answers to a call in place. */
  amend<Request, Response>(
    method: Method<Request, Response>,
    change: (answer: Response, replica: number) => unknown,
  ): void {
    this.#answers.set(method.path, async (_, real, replica) => {
      const answer = (await real()) as Response;
      change(answer, replica);
      return answer;
    });
  }

  /** Changes each object that the Managers return. */
  amendObjects(change: (object: ananta.v1.Object) => unknown): void {
    this.amend(operator.get, ({ object }) => change(object!));
    this.amend(operator.list, ({ objects }) => objects.map(change));
  }

  callsOf<Request, Response>(method: Method<Request, Response>): readonly Call<Request, Response>[] {
    return this.calls.filter(({ path }) => path === method.path) as Call<Request, Response>[];
  }

  /** From now on the Managers report that no change has reached the MUXes. */
  neverInForce(): void {
    this.amend(operator.apply, (answer) => (answer.inForce = false));
    this.amend(operator.delete, (answer) => (answer.inForce = false));
    this.amend(operator.drainMux, (answer) => (answer.inForce = false));
    this.amend(operator.get, ({ object }) => (object!.status!.phase = "Pending"));
  }

  /** Lets the hosts report these flows, newest first. `silentHosts` do not answer. */
  reportFlows(flows: readonly ananta.v1.FlowRecord.$Properties[], silentHosts: readonly string[] = []): void {
    this.#answers.set(operator.findFlows.path, (request) => {
      const { flow, untilMs } = request as ananta.v1.FindFlowsRequest;
      return {
        flows: flows.filter(
          (one) => (!flow || one.flow?.source === flow.source) && (one.firstPacketAtMs ?? 0) <= (untilMs || Infinity),
        ),
        hosts: silentHosts.map((host) => ({ host, answered: false })),
      };
    });
  }

  #filtered(handler: Handler, replica: number): Handler {
    const { path, response: codec } = handler.method;
    const received = (request: unknown) => {
      const answers: unknown[] = [];
      this.calls.push({ replica, path, request, answers });
      return { answers, delay: this.mischief.get(replica)?.(path.split("/")[2]!, request) };
    };
    if (handler.kind === "bidi") return handler;
    if (handler.kind === "server-stream")
      return serverStream(handler.method, (request, stream) => {
        if (stream.peer.startsWith("desk:")) {
          const { answers } = received(request);
          const send = stream.send.bind(stream);
          stream.send = (message) => answers.push(message) > 0 && send(message);
        }
        handler.handle(request, stream);
      });
    return unary(handler.method, async (request, context) => {
      if (!context.peer.startsWith("desk:")) return handler.handle(request, context);
      const { answers, delay } = received(request);
      await delay;
      const real = async () => codec.decode(codec.encode(await handler.handle(request, context)));
      answers.push(await Promise.resolve(this.#answers.get(path)?.(request, real, replica) ?? real()));
      return answers[0];
    });
  }
}

const { RULE_PROTOCOL_TCP: TCP, RULE_PROTOCOL_UDP: UDP } = ananta.v1.RuleProtocol;

export const WEB_VIP: ApiObject = {
  metadata: { name: "web", labels: { app: "shop" } },
  vip: {
    address: "203.0.113.10",
    rules: [80, 443, 8080, 8443].map((port) => ({ name: `p${port}`, protocol: TCP, port, pool: "web" })),
    outbound: { pools: ["web"], maxPorts: 64 }, // thousands of ports would make each start slow
  },
};

/** A site with the pool and the VIP "web", and the VIP "dns" of another tenant. */
export const siteWithWeb = (name: string, shape: Shape = {}): Promise<CliSite> =>
  CliSite.start(
    name,
    shape,
    {
      metadata: { name: "web" },
      backendPool: { members: [{ dip: "10.1.0.4" }, { dip: "10.1.0.5", port: 81, weight: 50 }] },
    },
    WEB_VIP,
    poolObject("web", [], {}, "bank"),
    vipObject("dns", "203.0.113.11", { rules: [{ name: "dns", protocol: UDP, port: 53, pool: "web" }] }, "bank"),
  );
