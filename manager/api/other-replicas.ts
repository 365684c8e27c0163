/**
 * Sends requests to the other replicas directly. Some facts, such as the streams of a MUX or host, are known to a few
 * replicas only.
 */
import type { Method } from "../../lib/runtime/env.js";
import type { ReplicaView } from "../replica-view.js";

/** Returns the responses that arrive within `deadlineMs`. Replicas that are down or slow are left out. */
export async function askOtherReplicas<Request, Response>(
  replica: Pick<ReplicaView, "config" | "env" | "members">,
  method: Method<Request, Response>,
  request: Request,
  deadlineMs: number,
): Promise<readonly Response[]> {
  const others = replica.members().filter(({ nodeId }) => nodeId !== replica.config.nodeId);
  const answers = await Promise.all(
    others.map(async ({ apiAddress }) => {
      const channel = replica.env.network.connect(apiAddress);
      try {
        return [await channel.call(method, request, { deadlineMs })];
      } catch {
        return [];
      } finally {
        channel.close();
      }
    }),
  );
  return answers.flat();
}
