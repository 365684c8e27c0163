/**
 * Content of `GET /health/VIP` and `/health/TENANT/VIP`: whether the VIP serves, and why not. It is the state that DNS
 * uses, and names no address.
 */
import type { Clock } from "../../lib/runtime/env.js";
import type { HealthPages } from "../../lib/runtime/health-http.js";
import type { StateMachine } from "../state/state-machine.js";
import { isVip } from "../state/vip-map.js";
import type { VipObject } from "../state/objects.js";
import { vipHealth } from "./vip-health.js";

/** Time in ms for which a page is kept, so that a flood of requests does not read the state each time. */
const KEPT_MS = 200;

type Facts = Parameters<typeof vipHealth>[1] & Pick<StateMachine, "clusterTimeMs" | "object">;
type Page = NonNullable<ReturnType<HealthPages>>;

export function healthPages(state: Facts, clock: Pick<Clock, "nowMs">): HealthPages {
  const kept = new Map<string, { readonly page: Page; readonly untilMs: number }>();
  return (path) => {
    const [name = "", tenant = "default", ...more] = path.split("/").reverse();
    const object = more.length > 0 ? null : state.object({ kind: "Vip", tenant, name });
    const key = `${tenant}/${name}`;
    if (object === null || !isVip(object)) {
      kept.delete(key);
      return null;
    }
    const known = kept.get(key);
    if (known !== undefined && clock.nowMs() < known.untilMs) return known.page;
    const page = pageOf(object, state);
    kept.set(key, { page, untilMs: clock.nowMs() + KEPT_MS });
    return page;
  };
}

function pageOf(vip: VipObject, state: Facts): Page {
  const { failure, pools } = vipHealth(vip, state);
  const content = {
    status: failure === null ? "up" : "down",
    vip: `${vip.ref.tenant}/${vip.ref.name}`,
    ...(failure === null ? {} : { reason: failure }),
    pools: pools.map(({ name, up, needed, members, lastChanges }) => ({
      name,
      up,
      needed,
      members,
      lastChanges: lastChanges.map(({ change, reason, sinceMs }) => ({
        change,
        reason,
        secondsAgo: Math.max(0, Math.round((state.clusterTimeMs - sinceMs) / 1_000)),
      })),
    })),
  };
  return { ok: failure === null, json: JSON.stringify(content) };
}
