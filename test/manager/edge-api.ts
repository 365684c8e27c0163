/** The unary methods of a replica that `edge()` has made, called as its server calls them. */
import type { CallContext, Method } from "../../lib/runtime/env.js";
import { Guard } from "../../manager/api/access/guard.js";
import { cluster, operator, replicas, snat } from "../../manager/api/methods.js";
import { createApiState } from "../../manager/api/parts.js";
import { handlers } from "../../manager/api/services.js";
import type { Api } from "../../manager/api/tables/table.js";
import { silentLog } from "../kit/silent-log.js";
import { CALL, type edge } from "./edge.js";

type Callable<Service> = {
  readonly [Name in keyof Service]: Service[Name] extends Method<infer Request, infer Response>
    ? (request: Request, call?: CallContext) => Promise<Response>
    : never;
};

/** `replaced` are parts that the test plays itself. */
export function apiOf(
  { replica: own, muxes, agents }: Pick<ReturnType<typeof edge>, "replica" | "muxes" | "agents">,
  replaced: { readonly [Name in keyof Api]?: Partial<Api[Name]> } = {},
) {
  const replica = { ...own, members: () => [] }; // it has no other replicas to ask
  const parts = { ...createApiState(replica), replica, muxStreams: muxes, agentStreams: agents, dns: null };
  const served = handlers({ ...parts, isLoaded: () => true, ...replaced } as Api, new Guard(replica.state, silentLog));
  const caller =
    ({ path, request: codec }: Method<unknown, unknown>) =>
    async (request: unknown, call = CALL): Promise<unknown> => {
      const handler = served.find(({ method }) => method.path === path);
      if (handler?.kind !== "unary") throw new Error(`${path} is no unary method`);
      return handler.handle(codec.decode(codec.encode(request)), call);
    };
  const callable = <Service extends Readonly<Record<string, Method<unknown, unknown>>>>(service: Service) =>
    Object.fromEntries(Object.entries(service).map(([name, method]) => [name, caller(method)])) as Callable<Service>;
  return {
    operator: callable(operator),
    cluster: callable(cluster),
    snat: callable(snat),
    replicas: callable(replicas),
  };
}
