/** The comparisons of `bench:real`: which loads take which ways, and the figures of `RESULT` that follow. */
import type { LoadName } from "./loads.js";
import type { Samples } from "./samples.js";
import type { VariantName } from "./site.js";

export interface Figure {
  /** Key in `RESULT`. */
  readonly key: string;
  readonly digits: number;
  /** `seconds`: length of a sample. */
  readonly value: (samples: Samples, seconds: number) => number;
  /** Its line in the last table, with the load and the way whose packets that line shows. */
  readonly line?: {
    readonly title: string;
    readonly goal: string;
    readonly load: LoadName;
    readonly variant?: VariantName;
  };
}

export interface Row {
  /** Name for `--only`. */
  readonly name: string;
  readonly variants: Readonly<Partial<Record<LoadName, readonly VariantName[]>>>;
  readonly figures: readonly Figure[];
}

/** Period in seconds to which retransmissions refer. */
const RETRANSMISSIONS_SECONDS = 5;
const FOUR_VARIANTS = ["direct", "kernel", "pipeline", "nftables"] as const;
const WITH_HAPROXY = ["direct", "kernel", "haproxy"] as const;
const WITHOUT_AGENT = ["plain", "agentless", "proxy"] as const;
const FLOODS = ["udp", "ack", "syn"] as const;

const rate = (samples: Samples, load: LoadName, variant: VariantName): number =>
  samples.of(load, variant).median("perSecond");

/** The rate of Ananta, divided by that of the way `base`. */
const ratio = (key: string, base: VariantName, line: NonNullable<Figure["line"]>): Figure => ({
  key,
  digits: 2,
  value: (samples) => rate(samples, line.load, line.variant ?? "kernel") / rate(samples, line.load, base),
  line,
});

const slowerGbps = (samples: Samples, variant: VariantName): number =>
  Math.min(rate(samples, "up", variant), rate(samples, "down", variant));

const retransmissions = (key: string, variant: VariantName): Figure => ({
  key,
  digits: 0,
  value: (samples, seconds) =>
    (samples.of("up", variant).median("retransmissions") * RETRANSMISSIONS_SECONDS) / seconds,
});

/**
 * The processor time that Ananta adds to the direct path, divided by the time that HAProxy adds. The times are those of
 * the whole computer, because the kernel charges its work on a packet to whichever process is running.
 */
function cpuRatio(
  samples: Samples,
  loads: readonly LoadName[],
  [direct, ananta, haproxy]: readonly [VariantName, VariantName, VariantName] = WITH_HAPROXY,
): number {
  const cpu = (variant: VariantName): number =>
    loads.reduce((sum, load) => sum + samples.of(load, variant).cpuPerUnit, 0);
  const addedByHaproxy = cpu(haproxy) - cpu(direct);
  return addedByHaproxy > 0 ? (cpu(ananta) - cpu(direct)) / addedByHaproxy : Number.NaN;
}

function successShare(samples: Samples, load: LoadName, variant: VariantName = "kernel"): number {
  const series = samples.of(load, variant);
  return series.sum("units") / (series.sum("units") + series.sum("failed"));
}

function floodRow(kind: (typeof FLOODS)[number]): Row {
  const load = `${kind}Flood` as const;
  const title = `requests that succeed during a flood of ${kind.toUpperCase()} packets`;
  return {
    name: `${kind}-flood`,
    variants: { [load]: ["direct", "kernel"] },
    figures: [
      {
        key: `${load}SuccessShare`,
        digits: 4,
        value: (samples) => successShare(samples, load),
        line: { title, goal: "0.999", load },
      },
      { key: `${load}DirectSuccessShare`, digits: 4, value: (samples) => successShare(samples, load, "direct") },
      {
        key: `${load}ProcessShare`,
        digits: 4,
        value: (samples) => {
          const series = samples.of(load, "kernel");
          return Math.max(series.share("toMux", "floodPackets"), series.share("toAgent", "floodPackets"));
        },
      },
      {
        key: `${load}PacketsPerSecond`,
        digits: 0,
        value: (samples) => samples.of(load, "kernel").median("floodPerSecond"),
      },
    ],
  };
}

export const ROWS: readonly Row[] = [
  {
    name: "outbound",
    variants: { outbound: ["kernel", "nftables"], sustained: ["kernel"] },
    figures: [
      ratio("outboundRatio", "nftables", {
        title: "outbound connections/s, of masquerade",
        goal: "0.9",
        load: "outbound",
      }),
      {
        key: "outboundSustainedRatio",
        digits: 2,
        value: (samples) => rate(samples, "sustained", "kernel") / rate(samples, "outbound", "nftables"),
        line: { title: "the same, sustained", goal: "0.9", load: "sustained" },
      },
      {
        key: "outboundFailures",
        digits: 0,
        value: (samples) =>
          samples.of("outbound", "kernel").sum("failed") + samples.of("sustained", "kernel").sum("failed"),
        line: { title: "failed connections of both", goal: "0", load: "sustained" },
      },
    ],
  },
  {
    name: "outbound-dns",
    variants: { outboundDns: ["kernel", "nftables"] },
    figures: [
      ratio("outboundDnsRatio", "nftables", {
        title: "outbound DNS queries/s, of masquerade",
        goal: "0.9",
        load: "outboundDns",
      }),
    ],
  },
  {
    name: "inbound-dns",
    variants: { inboundDns: ["direct", "kernel"] },
    figures: [
      ratio("inboundDnsRatio", "direct", {
        title: "inbound DNS queries/s, of the direct path",
        goal: "0.85",
        load: "inboundDns",
      }),
    ],
  },
  {
    name: "connections",
    variants: { fresh: FOUR_VARIANTS },
    figures: [
      ratio("newConnectionsRatio", "direct", {
        title: "inbound connections/s, of the direct path",
        goal: "0.9",
        load: "fresh",
      }),
    ],
  },
  {
    name: "security-group",
    variants: { fresh: ["kernel", "guarded"] },
    figures: [
      ratio("securityGroupRatio", "kernel", {
        title: "connections/s with security groups, of those without",
        goal: "0.9",
        load: "fresh",
        variant: "guarded",
      }),
    ],
  },
  {
    name: "server-itself",
    variants: { fresh: ["kernel", "server"] },
    figures: [
      ratio("serverItselfRatio", "kernel", {
        title: "connections/s to the server itself, of a container's",
        goal: "0.9",
        load: "fresh",
        variant: "server",
      }),
    ],
  },
  {
    name: "kept",
    variants: { kept: FOUR_VARIANTS },
    figures: [
      ...(["direct", "kernel", "pipeline"] as const).map((variant): Figure => {
        return { key: `${variant}RequestsPerSecond`, digits: 0, value: (samples) => rate(samples, "kept", variant) };
      }),
      ratio("keptConnectionsRatio", "direct", {
        title: "requests/s on kept connections, of the direct path",
        goal: "0.95",
        load: "kept",
      }),
    ],
  },
  {
    name: "throughput",
    variants: { up: FOUR_VARIANTS, down: FOUR_VARIANTS },
    figures: [
      ...(["direct", "kernel", "nftables"] as const).map((variant): Figure => {
        return { key: `${variant}Gbps`, digits: 2, value: (samples) => slowerGbps(samples, variant) };
      }),
      retransmissions("retransmissions", "kernel"),
      retransmissions("directRetransmissions", "direct"),
      {
        key: "throughputRatio",
        digits: 2,
        value: (samples) => slowerGbps(samples, "kernel") / slowerGbps(samples, "nftables"),
        line: { title: "throughput in the slower direction, of nftables DNAT", goal: "1.0", load: "up" },
      },
    ],
  },
  {
    name: "haproxy",
    variants: { up: WITH_HAPROXY, down: WITH_HAPROXY, fresh: WITH_HAPROXY },
    figures: [
      {
        key: "haproxyCpuRatio",
        digits: 2,
        value: (samples) => cpuRatio(samples, ["up", "down"]),
        line: { title: "added processor time per GB, of HAProxy's", goal: "<= 0.33", load: "up" },
      },
      {
        key: "haproxyConnectionCpuRatio",
        digits: 2,
        value: (samples) => cpuRatio(samples, ["fresh"]),
        line: { title: "added processor time per connection, of HAProxy's", goal: "<= 0.33", load: "fresh" },
      },
    ],
  },
  ...FLOODS.map(floodRow),
  {
    name: "agentless",
    variants: { up: WITHOUT_AGENT, down: WITHOUT_AGENT, fresh: [...WITHOUT_AGENT, "masquerade"] },
    figures: [
      ratio("agentlessRatio", "masquerade", {
        title: "without an agent: connections/s, of nftables",
        goal: "0.9",
        load: "fresh",
        variant: "agentless",
      }),
      {
        key: "agentlessHaproxyCpuRatio",
        digits: 2,
        value: (samples) => cpuRatio(samples, ["up", "down"], WITHOUT_AGENT),
        line: { title: "the same: added time per GB, of HAProxy's", goal: "<= 0.33", load: "up", variant: "agentless" },
      },
      {
        key: "agentlessHaproxyConnectionCpuRatio",
        digits: 2,
        value: (samples) => cpuRatio(samples, ["fresh"], WITHOUT_AGENT),
        line: { title: "the same: per connection, of HAProxy's", goal: "<= 0.33", load: "fresh", variant: "agentless" },
      },
    ],
  },
];

/** All figures of `RESULT` that follow from samples. */
export const FIGURES: readonly Figure[] = [
  ...ROWS.flatMap(({ figures }) => figures),
  {
    key: "floodSuccessShare",
    digits: 4,
    value: (samples) => Math.min(...FLOODS.map((kind) => successShare(samples, `${kind}Flood`))),
  },
];
