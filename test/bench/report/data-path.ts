/** The tables about servers and their traffic. */
import { resultKey, sumOf } from "../measure/statistics.js";
import { type Figures, type Section, text } from "./markdown.js";

/** Time in ms after which the client of `bench -- backends` gives up. */
const DEADLINE_MS = 5_000;
const BUSY_CASES = {
  stop: "stop for 60 s",
  kill: "are killed, and start after 10 s",
  random: "stall at random",
  starve: "of one server starve",
};
const DATABASE_FAULTS = ["planned switch", "primary killed", "server switched off", "network divided"];

const idle: Section = (figuresOf) => {
  const of = figuresOf("idle");
  const row = (title: string, name: string, withLargest = false): readonly string[] => {
    const cell = (key: string, unit: number, digits: number): string =>
      text(of(`${key}P50`) / unit, digits) + (withLargest ? ` (${text(of(`${key}Max`) / unit, digits)})` : "");
    return [
      title,
      cell(`${name}PrivateMib`, 1, 0),
      text(of(`${name}KernelMibP50`)),
      cell(`${name}CpuMsPerMinute`, 1_000, 1),
    ];
  };
  return [
    [
      ["process", "private memory, MiB", "eBPF maps, MiB", "CPU seconds a minute"],
      row("Manager", "manager", true),
      row("MUX", "mux"),
      row("Host Agent", "agent"),
      row("all three", "server", true),
      row("keepalived and HAProxy", "peer"),
    ],
    [
      ["command", "CPU seconds"],
      ["`ananta --help`", text(of("helpCpuMs") / 1_000, 2)],
      ["`ananta status`", text(of("statusCpuMs") / 1_000, 2)],
    ],
  ];
};

/** The median rate of a series of `bench -- real`, such as `freshKernel`. */
const rate = (of: Figures, series: string, digits = 0): string => text(of(`${series}PerSecond`), digits);

/** The same with the range of its rounds. */
function rateAndRange(of: Figures, series: string): string {
  const [min, max] = ["Min", "Max"].map((end) => text(of(`${series}PerSecond${end}`)));
  return `${rate(of, series)} (${min} to ${max})`;
}

/** CPU time of the whole computer that a way adds to the direct one: in us for a connection, and in s for a GB. */
function addedCpu(of: Figures, way: string, direct: string) {
  const micros = (load: string): number => of(`${load}${way}CpuMicros`) - of(`${load}${direct}CpuMicros`);
  return { connection: `${text(micros("fresh"))} us`, gb: `${text((micros("up") + micros("down")) / 2e6, 2)} s` };
}

const PROCESS_TITLES = [
  "for each connection",
  "all CPU time, us",
  "agent, us",
  "MUX's process, us",
  "packets that reach a process, %",
];

const processRow = (title: string, of: Figures, series: string): readonly string[] => [
  title,
  ...["Cpu", "Agent", "Mux"].map((part) => text(of(`${series}${part}Micros`))),
  text(of(`${series}ProcessPercent`), 1),
];

const connections: Section = (figuresOf) => {
  const [inbound, flows] = [figuresOf("inbound"), figuresOf("flows")];
  const [ours, haproxy] = [addedCpu(inbound, "Kernel", "Direct"), addedCpu(inbound, "Haproxy", "Direct")];
  const masquerade = `masquerade: ${rate(flows, "outboundNftables")}`;
  const ofInbound = (key: string): string => text(inbound(key), 2);
  const ofFlows = (key: string): string => text(flows(key), 2);

  return [
    [
      ["load", "Ananta", "compared with", "ratio"],
      [
        "inbound connections/s",
        rateAndRange(inbound, "freshKernel"),
        `direct: ${rate(inbound, "freshDirect")}; nftables DNAT: ${rate(inbound, "freshNftables")}`,
        ofInbound("newConnectionsRatio"),
      ],
      [
        "with redispatch and least connections",
        rate(inbound, "dispatch"),
        `plain hash: ${rate(inbound, "dispatchHash")}`,
        ofInbound("dispatchRatio"),
      ],
      [
        "requests/s on kept connections",
        rateAndRange(inbound, "keptKernel"),
        `direct: ${rate(inbound, "keptDirect")}`,
        ofInbound("keptConnectionsRatio"),
      ],
      [
        "Gbit/s in the slower direction",
        text(inbound("kernelGbps"), 1),
        `nftables DNAT: ${text(inbound("nftablesGbps"), 1)}`,
        ofInbound("throughputRatio"),
      ],
      [
        "inbound DNS queries/s",
        rateAndRange(flows, "inboundDnsKernel"),
        `direct: ${rate(flows, "inboundDnsDirect")}`,
        ofFlows("inboundDnsRatio"),
      ],
      ["outbound connections/s", rateAndRange(flows, "outboundKernel"), masquerade, ofFlows("outboundRatio")],
      ["the same, sustained", rate(flows, "sustainedKernel"), masquerade, ofFlows("outboundSustainedRatio")],
      [
        "outbound DNS queries/s",
        rateAndRange(flows, "outboundDnsKernel"),
        `masquerade: ${rate(flows, "outboundDnsNftables")}`,
        ofFlows("outboundDnsRatio"),
      ],
      ["added CPU time per GB", ours.gb, `HAProxy: ${haproxy.gb}`, ofInbound("haproxyCpuRatio")],
      [
        "added CPU time per connection",
        ours.connection,
        `HAProxy: ${haproxy.connection}`,
        ofInbound("haproxyConnectionCpuRatio"),
      ],
    ],
    [
      [...PROCESS_TITLES, "failed in all rounds"],
      [...processRow("inbound", inbound, "freshKernel"), text(inbound("freshKernelFailed"))],
      [...processRow("outbound, sustained", flows, "sustainedKernel"), text(flows("sustainedKernelFailed"))],
    ],
    [
      ["flood beside 1,000 requests/s", "packets/s", "requests that succeed, %", "packets that reach a process, %"],
      ...Object.entries({ udp: "datagrams", ack: "ACKs", syn: "SYNs" }).map(([kind, title]) => [
        title,
        text(flows(`${kind}FloodPacketsPerSecond`)),
        text(100 * flows(`${kind}FloodSuccessShare`), 2),
        text(100 * flows(`${kind}FloodProcessShare`), 1),
      ]),
    ],
  ];
};

const features: Section = (figuresOf) => {
  const [inbound, records, mirror] = [figuresOf("inbound"), figuresOf("records"), figuresOf("mirror")];
  return [
    [
      ["feature", "figure", "measured"],
      ["upgrade of a MUX", "longest pause of open connections", `${text(inbound("muxUpgradeGapMs"))} ms`],
      ["upgrade of an agent", "the same", `${text(inbound("agentUpgradeGapMs"))} ms`],
      ["no upgrade", "the same", `${text(inbound("noUpgradeGapMs"))} ms`],
      ["flow records", "rate, of that without them", text(records("recordsRatio"), 2)],
      ["mirroring 1 Gbit/s", "the backend's throughput, of that without it", text(mirror("throughputRatio"), 3)],
      ["the same", "packets that are missed", `${text(mirror("missedPercent"), 1)} %`],
      ["the same", "cores that the agent takes", text(mirror("agentCpuPercent") / 100, 1)],
    ],
  ];
};

const agentless: Section = (figuresOf) => {
  const [of, busy] = [figuresOf("agentless"), figuresOf("busy")];
  const [ours, haproxy] = [addedCpu(of, "Agentless", "Plain"), addedCpu(of, "Proxy", "Plain")];
  const nftablesMicros = of("freshMasqueradeCpuMicros") - of("freshPlainCpuMicros");
  const gbps = (way: string): string => `${rate(of, `up${way}`, 1)}; ${rate(of, `down${way}`, 1)}`;
  const calls = sumOf(Object.keys(BUSY_CASES).map((name) => busy(resultKey("agentless", name, "calls"))));
  return [
    [
      ["load", "Ananta", "compared with", "ratio"],
      [
        "connections/s",
        rateAndRange(of, "freshAgentless"),
        `nftables DNAT and masquerade: ${rate(of, "freshMasquerade")}; HAProxy: ${rate(of, "freshProxy")}`,
        text(of("agentlessRatio"), 2),
      ],
      ["Gbit/s to the backend; from it", gbps("Agentless"), `HAProxy: ${gbps("Proxy")}`, ""],
      ["added CPU time per GB", ours.gb, `HAProxy: ${haproxy.gb}`, text(of("agentlessHaproxyCpuRatio"), 2)],
      [
        "added CPU time per connection",
        ours.connection,
        `HAProxy: ${haproxy.connection}; nftables: ${text(nftablesMicros)} us`,
        text(of("agentlessHaproxyConnectionCpuRatio"), 2),
      ],
    ],
    [PROCESS_TITLES, processRow("inbound", of, "freshAgentless")],
    [
      ["disturbance", "requests", "harm"],
      [
        "the four cases of [Busy servers](#busy-servers)",
        text(calls),
        ["failed", "broken", "late"].map((harm) => `${text(busy(resultKey("agentless", harm)))} ${harm}`).join(", "),
      ],
      [
        "restarts of the services",
        text(busy("agentlessRestartCalls")),
        `${text(busy("agentlessRestartRefused"))} refused`,
      ],
    ],
  ];
};

const busy: Section = (figuresOf) => {
  const of = figuresOf("busy");
  const harms = (...prefix: readonly string[]): string =>
    ["failed", "broken", "late"].map((harm) => text(of(resultKey(...prefix, harm)))).join(", ");
  return [
    [
      ["all processes", "requests", "Ananta", "nftables", "HAProxy"],
      ...Object.entries(BUSY_CASES).map(([name, title]) => [
        title,
        text(of(`${name}Calls`)),
        harms(name),
        harms("nftables", name),
        harms("haproxy", name),
      ]),
    ],
    [
      ["in all cases", "Ananta", "nftables"],
      ["downloads that pause for a second or more", text(of("paused")), text(of("nftablesPaused"))],
      ["longest of these pauses, s", text(of("pauseMs") / 1_000, 1), text(of("nftablesPauseMs") / 1_000, 1)],
      [
        "largest distance of a backend's share from an even one afterwards, %",
        text(of("shareSkewPercent")),
        text(of("nftablesShareSkewPercent")),
      ],
    ],
  ];
};

const million: Section = (figuresOf) => {
  const of = figuresOf("million");
  return [
    [
      ["figure", "measured"],
      ["connections that fail; that are late", `${text(of("failed"))}; ${text(of("late"))}`],
      ["the agent and its maps before, MiB", text(of("idleMiB"))],
      ["with all connections, MiB", text(of("fullMiB"))],
      ["two minutes after the last one, MiB", text(of("afterMiB"))],
      ["connections that are still listed as open then", text(of("listedEnded"))],
      ["CPU time while they are quiet, % of a core", text(of("cpuPercent"))],
      ["a new agent takes them over, s", text(of("restartSeconds"))],
    ],
  ];
};

const backends: Section = (figuresOf) => {
  const of = figuresOf("backends");
  const failures = (title: string, ...part: readonly string[]): readonly string[] => [
    title,
    text(of(resultKey(...part, "connections"))),
    ...[[], ["hash"], ["haproxy"]].map((way) => {
      const count = (outcome: string): number => of(resultKey(...part, ...way, outcome));
      return `${text(count("refused"))}, ${text(count("broken") + count("timeouts"))}`;
    }),
  ];
  const p99 = (title: string, part: string): readonly string[] => [
    title,
    ...["OneMux", "TwoMuxes", "Hash", "Haproxy"]
      .map((way) => of(`${part}${way}P99Ms`))
      .map((ms) => (ms >= DEADLINE_MS ? `over ${text(DEADLINE_MS)}` : text(ms))),
  ];
  return [
    [
      ["refused, broken", "connections", "Ananta", "plain hash", "HAProxy"],
      failures("50 kills among three backends"),
      failures("the only backend restarts for 2 s", "onlyMember"),
    ],
    [
      ["p99 in ms", "Ananta, one MUX", "two MUXes", "plain hash", "HAProxy"],
      p99("one of four backends is slow", "slowMember"),
      p99("eight equal backends at 90 % load", "busyPool"),
    ],
    [
      ["connections that were passed on", "their median, ms", "that of the others", "their p99 above the others', ms"],
      [text(of("passedOn")), text(of("passedOnP50Ms"), 1), text(of("othersP50Ms"), 1), text(of("passedOnExtraP99Ms"))],
    ],
  ];
};

const databases: Section = (figuresOf) => {
  const of = figuresOf("databases");
  const both = (...words: readonly string[]): readonly string[] =>
    [words, ["peer", ...words]].map((key) => text(of(resultKey(...key))));
  return [
    [
      ["fault", "PostgreSQL: Ananta", "keepalived, HAProxy", "Redis: Ananta", "keepalived, HAProxy"],
      ...DATABASE_FAULTS.map((fault) => [fault, ...both("postgresql", fault, "ms"), ...both("redis", fault, "ms")]),
    ],
    [
      ["in all faults", "Ananta", "keepalived, HAProxy"],
      ["writes to a server that had been a replica for more than 2 s", ...both("writesToReplicas")],
      ["writes that a former primary took and lost", ...both("lostWrites")],
    ],
    [
      ["change of the active backend", "longest time without one, ms"],
      ["`ananta pool switch`", text(Math.max(of("availableSwitchMs"), of("fencedSwitchMs")))],
      ["a fenced one is cut off from all other servers", text(of("fencedFailoverMs"))],
    ],
  ];
};

const xdp: Section = (figuresOf) => {
  const of = figuresOf("xdp");
  const row = (title: string, key: string, isOnTwoCores = false): readonly string[] => [
    title,
    text(of(`xdp${key}NsPerPacket`)),
    text(of(`xdp${key}Ipv6NsPerPacket`)),
    isOnTwoCores ? text(of(`xdp${key}SecondProcessorGain`), 1) : "",
  ];
  return [
    [
      ["packet", "IPv4, ns", "IPv6, ns", "rate of two cores, of that of one"],
      [
        "in a program that only encapsulates",
        text(of("minimalXdpNsPerPacket")),
        "",
        text(of("minimalXdpSecondProcessorGain"), 1),
      ],
      row("one offloaded flow", "", true),
      row("a million offloaded flows, scattered", "MillionFlows", true),
      row("SYN flood", "Syn", true),
      row("datagram flood", "FirstDatagram"),
      row("ACK flood", "Ack"),
      row("remembered SYNs", "RememberedSyn"),
      row("remembered datagrams", "RememberedDatagram"),
      row("replies to SNAT ports", "Snat"),
    ],
  ];
};

const packets: Section = (figuresOf) => {
  const [mux, agent] = [figuresOf("mux"), figuresOf("agent")];
  const millions = (of: Figures, traffic: string): string => text(of(`packetsPerSecond${traffic}`) / 1e6, 1);
  return [
    [
      ["million packets/s", "one flow", "100,000 flows"],
      ["MUX", millions(mux, "OneFlow"), millions(mux, "100k")],
      [
        "Host Agent",
        millions(agent, "OneFlow"),
        `inbound: ${millions(agent, "Inbound")}; SNAT: ${millions(agent, "Snat")}`,
      ],
    ],
  ];
};

export const DATA_PATH = { idle, connections, features, agentless, busy, million, backends, databases, xdp, packets };

/** The table of the README. It repeats figures of the others. */
export const headlines: Section = (figuresOf) => {
  const [server, inbound, flows] = [figuresOf("idle"), figuresOf("inbound"), figuresOf("flows")];
  const [kills, failovers] = [figuresOf("backends"), figuresOf("databases")];
  const [ours, haproxy] = [addedCpu(inbound, "Kernel", "Direct"), addedCpu(inbound, "Haproxy", "Direct")];
  const mib = (name: string): string => text(server(`${name}PrivateMibP50`) + server(`${name}KernelMibP50`));
  const percent = (name: string): string => text((100 * server(`${name}CpuMsPerMinuteP50`)) / 60_000, 1);
  const failed = (...way: readonly string[]): string =>
    text(sumOf(["refused", "broken", "timeouts"].map((outcome) => kills(resultKey(...way, outcome)))));
  const followSeconds = (...way: readonly string[]): string =>
    text(
      Math.max(...DATABASE_FAULTS.map((fault) => failovers(resultKey(...way, "postgresql", fault, "ms")))) / 1_000,
      1,
    );
  const peers = "keepalived with HAProxy";
  return [
    [
      ["", "Ananta", "compared with"],
      [
        "memory of an idle server",
        `${mib("server")} to ${text(server("serverMiB"))} MiB`,
        `${peers}: ${mib("peer")} MiB`,
      ],
      ["CPU of an idle server", `${percent("server")} % of a core`, `${peers}: ${percent("peer")} %`],
      ["CPU time added per GB", ours.gb, `HAProxy: ${haproxy.gb}`],
      ["CPU time added per connection", ours.connection, `HAProxy: ${haproxy.connection}`],
      [
        "throughput of one connection",
        `${text(inbound("kernelGbps"), 1)} Gbit/s`,
        `nftables DNAT: ${text(inbound("nftablesGbps"), 1)} Gbit/s`,
      ],
      [
        "new inbound connections/s",
        rate(inbound, "freshKernel"),
        `nftables DNAT: ${rate(inbound, "freshNftables")}; no load balancer: ${rate(inbound, "freshDirect")}`,
      ],
      [
        "new outbound connections/s",
        rate(flows, "outboundKernel"),
        `nftables masquerade: ${rate(flows, "outboundNftables")}`,
      ],
      [
        "failed connections while backends are killed 50 times",
        `${failed()} of ${text(kills("connections"))}`,
        `HAProxy: ${failed("haproxy")}; a plain hash: ${failed("hash")}`,
      ],
      [
        "longest time to follow a new PostgreSQL primary",
        `${followSeconds()} s`,
        `${peers}: ${followSeconds("peer")} s`,
      ],
    ],
  ];
};
