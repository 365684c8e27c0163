/** The tables about the Managers and the controller. */
import { resultKey } from "../measure/statistics.js";
import { type Figures, type Section, text } from "./markdown.js";

const grants: Section = (figuresOf) => {
  const [snat, raft, overload, policy] = [
    figuresOf("snat"),
    figuresOf("raft"),
    figuresOf("overload"),
    figuresOf("policy"),
  ];
  const point = (perSecond: number, ms: number): string => `${text(perSecond)} (${text(ms, ms < 10 ? 1 : 0)})`;
  const at = (subject: string, open: number): string =>
    point(snat(`${subject}PerSecondAt${open}`), snat(`${subject}P50MsAt${open}`));
  const commits = (open: number): string => point(raft(`commitsPerSecond${open}`), raft(`commitP50MsAt${open}`));
  const burst = (title: string, name: string): readonly string[] => [
    title,
    ...["waitShare", "failShare"].map((share) => text(100 * policy(resultKey(share, name)), 2)),
  ];
  return [
    [
      ["requests/s (median in ms)", "1 open", "256 open"],
      ["grants over streams", at("stream", 1), at("stream", 256)],
      ["the same over TLS", "", at("tls", 256)],
      ["grants by unary calls", "", at("unary", 256)],
      ["commits of Raft alone", commits(1), commits(256)],
      ["etcd puts, grpc-js", at("etcd", 1), at("etcd", 256)],
      ["etcd puts, lean client", at("lean", 1), at("lean", 256)],
    ],
    [
      ["p99 in ms", "alone", "while another tenant keeps 100,032 requests open", "and the leader changes"],
      ["a grant", ...["Alone", "", "Moving"].map((part) => text(overload(`victimGrant${part}P99Ms`)))],
      ["applying a VIP", ...["", "Flood", "Moving"].map((part) => text(overload(`vipApply${part}P99Ms`)))],
    ],
    [
      ["ports in a simulated burst", "connections that wait, %", "that fail, %"],
      burst("Ananta's reserve", "early-refill"),
      burst("only on demand", "on-demand"),
      burst("1,024 fixed ones", "static"),
    ],
  ];
};

const failover: Section = (figuresOf) => {
  const [of, elections, routes] = [figuresOf("failover"), figuresOf("elections"), figuresOf("routes")];
  const row = (title: string, key: string): readonly string[] => [
    title,
    text(of(`${key}P50Ms`)),
    text(of(`${key}MaxMs`)),
  ];
  const minutes = text(elections("busyMinutes"));
  return [
    [
      ["ms without a SNAT grant", "median", "longest"],
      row("no fault", "quiet"),
      row("leader killed", "kill"),
      row("leader frozen", "stop"),
      row("leadership transferred", "transfer"),
      row("etcd's leader killed", "etcdKill"),
    ],
    [["ms until new connections avoid it", "median", "longest"], row("a dead host", "hostKill")],
    [
      ["BIRD drops the route of", "after, s"],
      ["a killed MUX", text(routes("routeGoneMs") / 1_000, 1)],
      ["a stopped MUX", text(routes("stoppedRouteGoneMs") / 1_000, 1)],
    ],
    [
      ["beside 40 busy processes", "minutes", "elections", "grants or writes/s"],
      ["five Managers", minutes, text(elections("busyElections")), text(elections("busyGrantsPerSecond"))],
      [
        "five members of etcd",
        minutes,
        text(elections("etcdBusyElections")),
        text(elections("etcdBusyWritesPerSecond")),
      ],
    ],
  ];
};

const large: Section = (figuresOf) => {
  const [of, growth] = [figuresOf("scale"), figuresOf("growth")];
  const range = (key: string): string => `${text(of(`${key}Min`))} to ${text(of(key))} MB`;
  const seconds = (key: string): string => `${text(of(`${key}Seconds`))} s`;
  return [
    [
      ["figure", "measured"],
      ["memory of a Manager", range("managerMb")],
      ["memory of a MUX", range("muxMb")],
      ["applying the configuration", seconds("configure")],
      ["registering the hosts", seconds("register")],
      ["granting the ports", seconds("grant")],
      ["a snapshot", `${seconds("snapshot")} for ${text(of("snapshotMiB"))} MiB`],
      ["a new replica", seconds("join")],
      ["longest block of a Manager's event loop", `${text(of("longestStallMs"))} ms`],
    ],
    [
      ["growth", "measured"],
      ["memory for a VIP", `${text(growth("vipKb"))} KB`],
      ["for a host with 13 backends", `${text(growth("hostKb"))} KB`],
      ["for a SNAT range", `${text(growth("rangeKb"))} KB`],
      ["time of a change in a site ten times as large", `at most ${text(growth("changeRatioMax"), 2)} times as long`],
      ["time of a packet there", `${text(growth("packetRatio"), 2)} times as long`],
    ],
  ];
};

function controllerRow(of: Figures, backends: "nodes" | "pods", size: "small" | "large"): readonly string[] {
  const prefix = [backends, size].filter((word) => word === "pods" || word === "small");
  const cell = (key: string, digits = 0): string => text(of(resultKey(...prefix, key)), digits);
  const services = size === "small" ? "200" : "2,000";
  return [backends, services, cell("secondsToAllInForce", 1), cell("changeMs"), cell("controllerMegabytes")];
}

const kubernetes: Section = (figuresOf) => {
  const [controller, cluster] = [figuresOf("controller"), figuresOf("cluster")];
  const connections = cluster("rolloutConnections");
  return [
    [
      ["backends", "Services", "all in force, s", "one change, ms", "controller, MB"],
      controllerRow(controller, "nodes", "small"),
      controllerRow(controller, "nodes", "large"),
      controllerRow(controller, "pods", "small"),
      controllerRow(controller, "pods", "large"),
    ],
    [
      ["on two real nodes", "measured"],
      [
        "median time from a ready pod to its first request, in ten rolling updates",
        `${text(cluster("readyToFirstRequestMs"))} ms`,
      ],
      ["the same with nodes as backends", `${text(cluster("nodesReadyToFirstRequestMs"))} ms`],
      ["the same at the node port, without Ananta", `${text(cluster("nodePortReadyToFirstRequestMs"))} ms`],
      [
        "refused connections in 20 rollouts of nginx without `preStop`",
        `${text(cluster("rolloutRefusals"))} of ${text(connections)}`,
      ],
      ["broken connections in these", `${text((100 * cluster("rolloutBroken")) / connections, 1)} %`],
      ["memory of all idle pods of the chart", `${text(cluster("idleMiB"))} MiB`],
    ],
  ];
};

const dns: Section = (figuresOf) => {
  const of = figuresOf("dns");
  return [
    [
      ["server", "queries/s", "p99 at half of the Manager's rate, ms"],
      ["Manager", text(of("queriesPerSecond")), text(of("p99Ms"), 2)],
      ["knot", text(of("peerQueriesPerSecond")), text(of("peerP99Ms"), 2)],
    ],
  ];
};

export const CONTROL_PLANE = { grants, failover, large, kubernetes, dns };
