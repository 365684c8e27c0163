/** Export of the DNS server's zones for `ananta dns zone`, in pages. */
import { AnantaError } from "../../lib/core/errors.js";
import { canonicalName } from "../../lib/documents/dns-name.js";
import { linesOf, linesOfTop, namesOf } from "../dns/master-file.js";
import { budget } from "./commit.js";
import type { OperatorHandlers } from "./parts.js";
import { readPoint } from "./read-state.js";

/** Number of names in a page: some 100 kB, which take a few ms. */
const PAGE_NAMES = 1_000;

export const dnsZone: OperatorHandlers["dnsZone"] = async ({ replica, dns }, request, call) => {
  const text = request.zone;
  const page = request.page;
  if (dns === null)
    throw new AnantaError("FAILED_PRECONDITION", "this Manager has no DNS server: its setting dns is missing");
  const { config, sources } = dns;
  const zone = text === "" ? config.zones[0] : config.zones.find(({ name }) => name === canonicalName(text));
  if (zone === undefined) {
    const known = config.zones.map(({ name }) => name).join(" and ");
    throw new AnantaError("NOT_FOUND", `zone: "${text}" is none of this site; it has ${known}`);
  }
  const { index, ageMs } = await readPoint(replica, request.stale, budget(call));
  const names = namesOf(zone, sources).filter((name) => page === "" || name > page);
  const shown = names.slice(0, PAGE_NAMES);
  return {
    lines: [
      ...(page === "" ? linesOfTop(zone, sources) : []),
      ...shown.flatMap((name) => linesOf(name, zone, sources)),
    ],
    index,
    ageMs,
    nextPage: names.length > shown.length ? (shown.at(-1) ?? "") : "",
  };
};
