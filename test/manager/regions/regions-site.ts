/** Managers of one region on virtual time, with services in two regions that they check. */
import { OPERATOR_APPLY, OPERATOR_GET } from "../../../manager/api/methods.js";
import { wireApplyObject, type WireObject } from "../../../lib/documents/wire.js";
import { validateDocument } from "../../../lib/documents/schema.js";
import type { ManagerOptions } from "../../../manager/config.js";
import type { NameAnswer } from "../../../manager/dns/name-source.js";
import { GlobalNames } from "../../../manager/regions/global-names.js";
import { VirtualWorld } from "../../kit/virtual-world.js";
import { VirtualManagers } from "../../site/virtual-managers.js";

export const DNS_NAME = "shop.global.example.com";
export const WEST = "203.0.113.10";
export const EAST = "198.51.100.10";

export interface RegionsSite {
  readonly world: VirtualWorld;
  readonly managers: VirtualManagers;
}

export async function startRegion(
  seed: number,
  { count = 3, overrides = {} }: { readonly count?: number; readonly overrides?: Partial<ManagerOptions> } = {},
): Promise<RegionsSite> {
  const world = new VirtualWorld({ seed, logLevel: "info" });
  const managers = new VirtualManagers(world, { count, overrides });
  await managers.startAll();
  await world.advance(1_000);
  return { world, managers };
}

let sequence = 0;

/** Applies documents as an operator would. Rejects with the first problem of a document. */
export async function applyDocuments({ managers }: RegionsSite, ...documents: readonly object[]): Promise<void> {
  const objects = documents.map((document): WireObject => {
    const checked = validateDocument({ apiVersion: "ananta/v1", ...document });
    if ("problems" in checked) throw new Error(JSON.stringify(checked.problems));
    return wireApplyObject(checked.ok);
  });
  const origin = { session: "5e55".padEnd(32, "0"), sequence: ++sequence };
  await managers.call(managers.leader() ?? 1, OPERATOR_APPLY, { origin, objects });
}

/** GlobalEndpoint "shop" with an endpoint in the west (priority 50) and one in the east (priority 1000). */
export const shop = (spec: object = {}): object => ({
  kind: "GlobalEndpoint",
  metadata: { name: "shop" },
  spec: {
    dnsName: DNS_NAME,
    checks: [{ protocol: "http", port: 80, path: "/health" }],
    endpoints: [
      { name: "west", address: WEST, priority: 50 },
      { name: "east", address: EAST, priority: 1_000 },
    ],
    ...spec,
  },
});

/** Answer of each running replica. */
export const answers = ({ managers }: RegionsSite, name = DNS_NAME): readonly (NameAnswer | null)[] =>
  managers.running.map(({ state }) => new GlobalNames(state).find(name));

/** Addresses that all replicas answer, such as "203.0.113.10"; "different" if they do not agree. */
export function answer(site: RegionsSite, name = DNS_NAME): string {
  const texts = answers(site, name).map((found) =>
    found === null
      ? "no such name"
      : found.records.map((record) => ("address" in record ? record.address : record.hostName)).join(","),
  );
  const [first = "none runs"] = texts;
  return texts.every((text) => text === first) ? first : "different";
}

export const statusOf = async ({ managers }: RegionsSite, name = "shop") => {
  const ref = { kind: "GlobalEndpoint", tenant: "default", name };
  const { object } = await managers.call(managers.leader() ?? 1, OPERATOR_GET, { ref });
  return object?.status;
};
