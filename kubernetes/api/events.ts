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

/**
 * Posts an Event for a changed condition or a notice: Normal if `status` is "True", else Warning. A failure is only
 * logged. A condition then still shows in the status, but a notice is lost.
 */
export async function postEvent(
  { clock, log }: ControllerEnv,
  api: KubernetesApi,
  involvedObject: Reference,
  { status, reason, message }: { readonly status: string; readonly reason: string; readonly message: string },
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
  await api.request("POST", `/api/v1/namespaces/${namespace}/events`, event).catch((caught: unknown) => {
    log.warn("cannot write an Event", { resource: keyOf(involvedObject), error: messageOf(caught) });
  });
}
