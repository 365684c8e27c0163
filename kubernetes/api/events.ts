/** Events, which `kubectl describe` shows below a resource. */
import { type ControllerEnv, timestampOf } from "../pause.js";
import { type KubernetesApi, messageOf } from "./api.js";
import { keyOf } from "./reflector.js";

interface Reference {
  readonly apiVersion: string;
  readonly kind: string;
  /** Absent for a resource of the whole cluster, whose Events are in the namespace "default". */
  readonly namespace?: string;
  readonly name: string;
  readonly uid: string;
}

/** Longest message of an Event that the API server is sure to accept. */
const MESSAGE_MAX = 1_024;

interface Content {
  /** "True" gives an Event of the type Normal, anything else a Warning. */
  readonly status: string;
  readonly reason: string;
  readonly message: string;
}

/** As `sendEvent`, but a failure is only logged. For Events whose content also shows elsewhere, as in a status. */
export const postEvent = (env: ControllerEnv, api: KubernetesApi, about: Reference, content: Content): Promise<void> =>
  sendEvent(env, api, about, content).catch((caught: unknown) => {
    env.log.warn("cannot write an Event", { resource: keyOf(about), error: messageOf(caught) });
  });

/** Posts an Event, and rejects if the API server does not take it. */
export async function sendEvent(
  { clock }: ControllerEnv,
  api: KubernetesApi,
  involvedObject: Reference,
  { status, reason, message }: Content,
): Promise<void> {
  const { namespace = "default", name } = involvedObject;
  const now = timestampOf(clock);
  const event = {
    metadata: { generateName: `${name}-` },
    involvedObject,
    type: status === "True" ? "Normal" : "Warning",
    reason,
    message: message.slice(0, MESSAGE_MAX),
    source: { component: "ananta-kubernetes" },
    firstTimestamp: now,
    lastTimestamp: now,
    count: 1,
  };
  await api.request("POST", `/api/v1/namespaces/${namespace}/events`, event);
}
