/** Says what a site lacks to serve everything. */
import type { EmbeddedSite } from "../../sandbox/embedded-site.js";
import { DEMO_VIP, IPV6_VIP } from "../../sandbox/site.js";
import { connectedHosts, leaderOf, muxesOf, type SiteStatus } from "../../sandbox/site-status.js";

/** Returns null when nothing is missing. Stopped Managers do not count. */
export function missingPart(
  { plan, fabric, env }: EmbeddedSite,
  status: SiteStatus,
  isStopped: (manager: string) => boolean,
): string | null {
  const mute = plan.managers.find(({ name }, at) => !isStopped(name) && (status.replicas[at]?.leader ?? 0) === 0);
  if (mute !== undefined) return `${mute.name} does not answer or knows no leader`;
  const leader = leaderOf(status);
  if (leader === null) return "there is no leader";
  const live = new Set(muxesOf(status).flatMap(({ name, state }) => (state === "live" ? [name] : [])));
  const routes = fabric.router.routes(env.clock.nowMs());
  for (const { name } of plan.muxes) {
    if (!live.has(name)) return `${name} is not live`;
    const vips = routes.find(({ mux }) => mux === name)?.vips ?? [];
    if (![DEMO_VIP, IPV6_VIP].every((vip) => vips.includes(vip))) return `${name} announces no VIPs`;
  }
  const connected = connectedHosts(status);
  const away = plan.hosts.find(({ name }) => !connected.has(name));
  if (away !== undefined) return `${away.name} is not connected`;
  const silent = leader.hosts.find((host) => host.silent !== "");
  return silent === undefined ? null : `${silent.name}: ${silent.silent}`;
}
