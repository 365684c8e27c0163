/**
 * Asks the other replicas. A MUX or host has streams to only two replicas, so a question to it may take a detour:
 *
 *     caller --> this replica --streams--------------------------------------------> MUXes and hosts
 *                             --the same request, with only_here--> other replicas --> MUXes and hosts
 *
 * `gather` merges the answers from both paths. Replicas of every release answer `only_here` (decision 63).
 */
import type { Method } from "../../lib/runtime/env.js";
import type { ReplicaView } from "../replica-view.js";

type Replica = Pick<ReplicaView, "config" | "env" | "members">;
type RequestOf<Call> = Call extends Method<infer Request, unknown> ? Request : never;
type ResponseOf<Call> = Call extends Method<unknown, infer Response> ? Response : never;

/** Answers by a key that names their source, such as a host. A source that has not answered in time is missing. */
export type Answers<Answer> = ReadonlyMap<string, Answer>;

/** Describes how a question to MUXes or hosts is forwarded to other replicas, and how their answers are merged. */
export interface Question<Call extends Method<object, unknown>, Answer> {
  readonly method: Call;
  /** Time limit in ms for other replicas. It must exceed the time for which they wait for a MUX or host. */
  readonly deadlineMs: number;
  /** Returns the answers in the response of a replica, with their keys. */
  readonly answersIn: (response: ResponseOf<Call>) => Iterable<readonly [string, Answer]>;
  /** Merges two answers with the same key. Default: the first wins. This replica's answer comes first. */
  readonly merge?: (first: Answer, second: Answer) => Answer;
  /** Removes from the request what is answered already. Default: other replicas get the whole request. */
  readonly narrow?: (request: RequestOf<Call>, here: Answers<Answer>) => RequestOf<Call>;
}

interface Own<Answer> {
  /** Answers over the streams to this replica. */
  readonly here: Answers<Answer> | Promise<Answers<Answer>>;
  /** True if these answers suffice, and no other replica is asked. Default: all are asked at the same time. */
  readonly isComplete?: (here: Answers<Answer>) => boolean;
  /** Number of sources that the other replicas are asked about. Once all have answered, no replica is waited for. */
  readonly sourceCount?: number;
}

/** Returns the answers from here and, unless the request says `onlyHere`, from the other replicas. */
export async function gather<Call extends Method<object, unknown>, Answer>(
  replica: Replica,
  { method, deadlineMs, answersIn, merge = (first) => first, narrow }: Question<Call, Answer>,
  request: NoInfer<RequestOf<Call>> & { readonly onlyHere?: boolean | null },
  { here, isComplete, sourceCount }: Own<NoInfer<Answer>>,
): Promise<Answers<Answer>> {
  if (request.onlyHere === true) return here;
  const known = isComplete === undefined ? new Map<string, Answer>() : await here;
  if (isComplete?.(known) === true) return known;
  const passed = { ...(narrow?.(request, known) ?? request), onlyHere: true };
  const allIn = (responses: readonly unknown[]) => responses.flatMap((one) => [...answersIn(one as ResponseOf<Call>)]);
  const isEnough = (responses: readonly unknown[]): boolean =>
    sourceCount !== undefined && new Map(allIn(responses)).size >= sourceCount;
  const [own, responses] = await Promise.all([here, askOtherReplicas(replica, method, passed, deadlineMs, isEnough)]);
  const answers = new Map(own);
  for (const [key, answer] of allIn(responses)) {
    const first = answers.get(key);
    answers.set(key, first === undefined ? answer : merge(first, answer));
  }
  return answers;
}

/** Keys for questions to both MUXes and hosts: one server may be both, under one name. */
export const keyOfMux = (name: string): string => `mux/${name}`;
export const keyOfHost = (name: string): string => `host/${name}`;

/** Wraps the answer of a single source; empty if the source has not answered. */
export const answerOf = <Answer>(key: string, answer: Answer | null | undefined): Answers<Answer> =>
  new Map(answer === null || answer === undefined ? [] : [[key, answer]]);

/**
 * Returns the responses that arrive within `deadlineMs`, or until `isEnough`, in the order of the replicas. Those that
 * are down or slow are left out.
 */
export function askOtherReplicas<Request, Response>(
  replica: Replica,
  method: Method<Request, Response>,
  request: Request,
  deadlineMs: number,
  isEnough?: (responses: readonly Response[]) => boolean,
): Promise<readonly Response[]> {
  const others = replica.members().filter(({ nodeId }) => nodeId !== replica.config.nodeId);
  const responses = others.map((): Response[] => []);
  return new Promise((resolve) => {
    const asked = others.map(async ({ apiAddress }, at) => {
      responses[at] = [await askReplica(replica, apiAddress, method, request, deadlineMs)];
      if (isEnough?.(responses.flat()) === true) resolve(responses.flat());
    });
    void Promise.allSettled(asked).then(() => resolve(responses.flat()));
  });
}

export async function askReplica<Request, Response>(
  { env }: Pick<ReplicaView, "env">,
  apiAddress: string,
  method: Method<Request, Response>,
  request: Request,
  deadlineMs: number,
): Promise<Response> {
  const channel = env.network.connect(apiAddress);
  try {
    return await channel.call(method, request, { deadlineMs });
  } finally {
    channel.close();
  }
}
