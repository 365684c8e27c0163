/** How answers of MUXes and hosts are gathered over the replicas. */
import { expect, test } from "vitest";
import { AnantaError } from "../../../lib/core/errors.js";
import type { Method } from "../../../lib/runtime/env.js";
import { gather, type Question } from "../../../manager/api/other-replicas.js";
import type { ReplicaView } from "../../../manager/replica-view.js";

type Counts = Readonly<Record<string, number>>;
interface Request {
  readonly hosts: readonly string[];
  readonly onlyHere?: boolean;
}

const COUNTS: Question<Method<Request, Counts>, number> = {
  method: {} as Method<Request, Counts>,
  deadlineMs: 1_000,
  answersIn: (counts) => Object.entries(counts),
};

/** Asks at replica 1, which reaches host a. Replica 2 reaches a and b, 3 does not know the method, and 4 reaches b. */
async function ask(more: Partial<typeof COUNTS>, request: Request, isComplete?: () => boolean) {
  const others: Readonly<Record<string, Counts>> = { 2: { a: 10, b: 20 }, 4: { b: 300 } };
  const sent: Request[] = [];
  const connect = (address: string) => ({
    call: (_method: unknown, passed: Request) => {
      sent.push(passed);
      const counts = others[address];
      return counts ? Promise.resolve(counts) : Promise.reject(new AnantaError("UNAVAILABLE", "no such method"));
    },
    close: () => undefined,
  });
  const members = () => [1, 2, 3, 4].map((nodeId) => ({ nodeId, apiAddress: String(nodeId) }));
  const replica = { config: { nodeId: 1 }, env: { network: { connect } }, members } as unknown as ReplicaView;
  const own = { here: new Map([["a", 1]]), ...(isComplete && { isComplete }) };
  return { answers: Object.fromEntries(await gather(replica, { ...COUNTS, ...more }, request, own)), sent };
}

const hosts = ["a", "b"];

test("the first answer of each host counts, and a replica that fails is left out", async () => {
  const passed = { hosts, onlyHere: true };
  expect(await ask({}, { hosts })).toEqual({ answers: { a: 1, b: 20 }, sent: [passed, passed, passed] });
});

test("a question may join the answers of one host", async () => {
  expect((await ask({ merge: (first, second) => first + second }, { hosts })).answers).toEqual({ a: 11, b: 320 });
});

test("a question may leave out what is answered here", async () => {
  const narrow: typeof COUNTS.narrow = (request, here) => ({ hosts: request.hosts.filter((host) => !here.has(host)) });
  expect((await ask({ narrow }, { hosts }, () => false)).sent[0]).toEqual({ hosts: ["b"], onlyHere: true });
});

test("a replica that hangs delays nothing once all sources have answered", async () => {
  const connect = (address: string) => ({
    call: () => (address === "2" ? new Promise(() => undefined) : Promise.resolve({ [`host-${address}`]: 1 })),
    close: () => undefined,
  });
  const members = () => [1, 2, 3, 4].map((nodeId) => ({ nodeId, apiAddress: String(nodeId) }));
  const replica = { config: { nodeId: 1 }, env: { network: { connect } }, members } as unknown as ReplicaView;
  const answers = await gather(replica, COUNTS, { hosts }, { here: new Map(), sourceCount: 2 });
  expect([...answers.keys()]).toEqual(["host-3", "host-4"]);
});

test("no replica is asked if the request came from one, or if the answers here suffice", async () => {
  expect(await ask({}, { hosts, onlyHere: true })).toEqual({ answers: { a: 1 }, sent: [] });
  expect(await ask({}, { hosts }, () => true)).toEqual({ answers: { a: 1 }, sent: [] });
});
