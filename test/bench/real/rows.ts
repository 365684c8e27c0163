/** The comparisons of `bench:real`: which loads take which ways, and the figures of `RESULT` that follow. */
import type { LoadName } from "./loads.js";
import type { Samples } from "./samples.js";
import type { WayName } from "./site.js";

export interface Figure {
  /** Key in `RESULT`. */
  readonly key: string;
  readonly digits: number;
  /** `seconds`: length of a sample. */
  readonly value: (samples: Samples, seconds: number) => number;
  /** Its line in the last table, with the load and the way whose packets that line shows. */
  readonly line?: { readonly title: string; readonly goal: string; readonly load: LoadName; readonly way?: WayName };
}

export interface Row {
  /** Name for `--only`. */
  readonly name: string;
  readonly ways: Readonly<Partial<Record<LoadName, readonly WayName[]>>>;
  readonly figures: readonly Figure[];
}

/** Period in seconds to which retransmissions refer. */
const RETRANSMISSIONS_SECONDS = 5;
const FOUR_WAYS = ["direct", "kernel", "pipeline", "nftables"] as const;
const WITH_HAPROXY = ["direct", "kernel", "haproxy"] as const;
const WITHOUT_AGENT = ["plain", "agentless", "proxy"] as const;
const FLOODS = ["udp", "ack", "syn"] as const;

const rate = (samples: Samples, load: LoadName, way: WayName): number => samples.of(load, way).median("perSecond");

/** The rate of Ananta, divided by that of the way `base`. */
const ratio = (key: string, base: WayName, line: NonNullable<Figure["line"]>): Figure => ({
  key,
  digits: 2,
  value: (samples) => rate(samples, line.load, line.way ?? "kernel") / rate(samples, line.load, base),
  line,
});

const slowerGbps = (samples: Samples, way: WayName): number =>
  Math.min(rate(samples, "up", way), rate(samples, "down", way));

const retransmissions = (key: string, way: WayName): Figure => ({
  key,
  digits: 0,
  value: (samples, seconds) => (samples.of("up", way).median("retransmissions") * RETRANSMISSIONS_SECONDS) / seconds,
});

/**
 * The processor time that Ananta adds to the direct path, divided by the time that HAProxy adds. The times are those of
 * the whole computer, because the kernel charges its work on a packet to whichever process is running.
 */
function cpuRatio(
  samples: Samples,
  loads: readonly LoadName[],
  [direct, ananta, haproxy]: readonly [WayName, WayName, WayName] = WITH_HAPROXY,
): number {
  const cpu = (way: WayName): number => loads.reduce((sum, load) => sum + samples.of(load, way).cpuPerUnit, 0);
  const addedByHaproxy = cpu(haproxy) - cpu(direct);
  return addedByHaproxy > 0 ? (cpu(ananta) - cpu(direct)) / addedByHaproxy : Number.NaN;
}

function successShare(samples: Samples, load: LoadName, way: WayName = "kernel"): number {
  const series = samples.of(load, way);
  return series.sum("units") / (series.sum("units") + series.sum("failed"));
}

function floodRow(kind: (typeof FLOODS)[number]): Row {
  const load = `${kind}Flood` as const;
  const title = `requests that succeed during a flood of ${kind.toUpperCase()} packets`;
  return {
    name: `${kind}-flood`,
    ways: { [load]: ["direct", "kernel"] },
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
    ways: { outbound: ["kernel", "nftables"], sustained: ["kernel"] },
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
    ways: { outboundDns: ["kernel", "nftables"] },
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
    ways: { inboundDns: ["direct", "kernel"] },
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
    ways: { fresh: FOUR_WAYS },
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
    ways: { fresh: ["kernel", "guarded"] },
    figures: [
      ratio("securityGroupRatio", "kernel", {
        title: "connections/s with security groups, of those without",
        goal: "0.9",
        load: "fresh",
        way: "guarded",
      }),
    ],
  },
  {
    name: "server-itself",
    ways: { fresh: ["kernel", "server"] },
    figures: [
      ratio("serverItselfRatio", "kernel", {
        title: "connections/s to the server itself, of a container's",
        goal: "0.9",
        load: "fresh",
        way: "server",
      }),
    ],
  },
  {
    name: "kept",
    ways: { kept: FOUR_WAYS },
    figures: [
      ...(["direct", "kernel", "pipeline"] as const).map((way): Figure => {
        return { key: `${way}RequestsPerSecond`, digits: 0, value: (samples) => rate(samples, "kept", way) };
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
    ways: { up: FOUR_WAYS, down: FOUR_WAYS },
    figures: [
      ...(["direct", "kernel", "nftables"] as const).map((way): Figure => {
        return { key: `${way}Gbps`, digits: 2, value: (samples) => slowerGbps(samples, way) };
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
    ways: { up: WITH_HAPROXY, down: WITH_HAPROXY, fresh: WITH_HAPROXY },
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
    ways: { up: WITHOUT_AGENT, down: WITHOUT_AGENT, fresh: [...WITHOUT_AGENT, "masquerade"] },
    figures: [
      ratio("agentlessRatio", "masquerade", {
        title: "without an agent: connections/s, of nftables",
        goal: "0.9",
        load: "fresh",
        way: "agentless",
      }),
      {
        key: "agentlessHaproxyCpuRatio",
        digits: 2,
        value: (samples) => cpuRatio(samples, ["up", "down"], WITHOUT_AGENT),
        line: { title: "the same: added time per GB, of HAProxy's", goal: "<= 0.33", load: "up", way: "agentless" },
      },
      {
        key: "agentlessHaproxyConnectionCpuRatio",
        digits: 2,
        value: (samples) => cpuRatio(samples, ["fresh"], WITHOUT_AGENT),
        line: { title: "the same: per connection, of HAProxy's", goal: "<= 0.33", load: "fresh", way: "agentless" },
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
