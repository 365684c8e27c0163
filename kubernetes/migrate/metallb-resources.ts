/** [pure] MetalLB's resources, as its API reference has them (metallb.io/apis). Other fields have no equivalent. */
import { z } from "zod";
import { checked, type Document, ofKind, resourceName, scalar, selectors, titleOf } from "./documents.js";
import type { Findings } from "./translation.js";

const names = z.array(scalar).default([]);
const asn = z.number().int().min(1).max(4_294_967_294);
const advertisement = { ipAddressPools: names, ipAddressPoolSelectors: selectors, nodeSelectors: selectors };

const SPECS = {
  IPAddressPool: z.looseObject({
    addresses: z.array(z.string()),
    autoAssign: z.boolean().default(true),
    avoidBuggyIPs: z.boolean().default(false),
    serviceAllocation: z
      .object({
        priority: z.number().default(0),
        namespaces: names,
        namespaceSelectors: selectors,
        serviceSelectors: selectors,
      })
      .prefault({}),
  }),
  L2Advertisement: z.looseObject({ ...advertisement, interfaces: names }),
  BGPAdvertisement: z.looseObject({
    ...advertisement,
    peers: names,
    communities: names,
    localPref: z.number().optional(),
    aggregationLength: z.number().default(32),
    aggregationLengthV6: z.number().default(128),
  }),
  BGPPeer: z.looseObject({
    myASN: asn,
    peerASN: asn.or(z.literal(0)).default(0),
    peerAddress: z.string().default(""),
    peerPort: z.number().default(179),
    holdTime: z.string().default(""),
    nodeSelectors: selectors,
    password: scalar.default(""),
    passwordSecret: z.object({ name: resourceName.or(z.literal("")).default("") }).prefault({}),
    bfdProfile: z.string().default(""),
    ebgpMultiHop: z.boolean().default(false),
  }),
  BFDProfile: z.looseObject({
    receiveInterval: z.number().default(300),
    transmitInterval: z.number().default(300),
    detectMultiplier: z.number().default(3),
  }),
  Community: z.looseObject({ communities: z.array(z.object({ name: z.string(), value: scalar })).default([]) }),
};

export const METALLB_KINDS = Object.keys(SPECS);

export type Parsed<Kind extends keyof typeof SPECS> = Document & { readonly spec: z.infer<(typeof SPECS)[Kind]> };

/** Ananta's behaviour in place of each field that `SPECS` lacks, as a text for the findings. */
const INSTEAD: ReadonlyMap<string, string> = new Map([
  ["keepaliveTime", "keepalives follow from the hold time"],
  ["connectTime", "a MUX has its own pauses between attempts"],
  ["routerID", "a MUX uses its address"],
  ["sourceAddress", "a MUX connects from the address that the kernel chooses"],
  ["enableGracefulRestart", "a MUX offers long-lived graceful restart"],
  ["vrf", "a MUX uses the main routing table"],
  ["serviceSelectors", "all Services of a pool are announced alike"],
]);

export function resourcesOf<Kind extends keyof typeof SPECS>(
  documents: readonly Document[],
  kind: Kind,
  findings: Findings,
): readonly Parsed<Kind>[] {
  return ofKind(documents, kind).map((one) => {
    const spec = checked<z.ZodObject>(SPECS[kind], one["spec"] ?? {}, `${titleOf(one)}: spec`);
    for (const [field, value] of Object.entries(spec))
      if (!Object.hasOwn(SPECS[kind].shape, field) && isSet(value))
        findings.lacks(`${titleOf(one)}, ${field}`, INSTEAD.get(field) ?? "it is left out");
    return { ...one, spec } as Parsed<Kind>;
  });
}

/** False for zero values, which the API server fills in as defaults. */
const isSet = (value: unknown): boolean =>
  Boolean(value) && value !== "0s" && !(Array.isArray(value) && value.length === 0);
