/** Metrics of a MUX. */
import { GRE_IN_UDP } from "../lib/packet/tunnel.js";
import { type Metric, oncePerScrape, samplesBy } from "../lib/runtime/metrics.js";
import type { Mux, MuxStatus } from "./mux.js";
import { readinessOf } from "./readiness.js";
import type { RouterSessionStatus } from "./routing/route-announcer.js";

const MEMBERSHIP = [
  "catching-up",
  "joining",
  "joined",
  "announcing",
  "drained",
  "stale",
  "withdrawn",
  "leaving",
  "replaced",
  "stopped",
] as const;

export function muxMetrics(mux: Mux): readonly Metric[] {
  const status = oncePerScrape(() => mux.status());
  const one = (read: (from: MuxStatus) => number) => () => [{ value: read(status()) }];
  const perRouter = (pick: (session: RouterSessionStatus) => number | null) => () =>
    status().routers.flatMap((session) => {
      const value = pick(session);
      return value === null ? [] : [{ labels: { router: session.router }, value }];
    });
  return [
    {
      name: "ananta_mux_ready",
      help: "1 for each check of readiness that passes, else 0.",
      labels: ["check"],
      read: () => readinessOf(status()).map(({ name, ok }) => ({ labels: { check: name }, value: ok ? 1 : 0 })),
    },
    {
      name: "ananta_mux_bgp_session_up",
      help: "1 while the BGP session with a router is up, else 0.",
      labels: ["router"],
      read: perRouter(({ isUp }) => (isUp ? 1 : 0)),
    },
    {
      name: "ananta_mux_bgp_session_losses_total",
      help: "Times that a BGP session ended after it had been up.",
      labels: ["router"],
      read: perRouter(({ losses }) => losses),
    },
    {
      name: "ananta_mux_bgp_routes",
      help: "Routes that a router has from this MUX.",
      labels: ["router"],
      read: perRouter(({ routes }) => routes),
    },
    {
      name: "ananta_mux_bfd_session_up",
      help: "1 while the BFD session with a router is up, else 0.",
      labels: ["router"],
      read: perRouter(({ isBfdUp }) => (isBfdUp === null ? null : isBfdUp ? 1 : 0)),
    },
    {
      name: "ananta_mux_received_packets_total",
      help: "Packets received.",
      read: one(({ counters }) => counters.received.packets),
    },
    {
      name: "ananta_mux_received_bytes_total",
      help: "Bytes received.",
      read: one(({ counters }) => counters.received.bytes),
    },
    {
      name: "ananta_mux_sent_packets_total",
      help: "Encapsulated packets sent.",
      read: one(({ counters }) => counters.sent.packets),
    },
    {
      name: "ananta_mux_sent_bytes_total",
      help: "Bytes sent, with outer headers.",
      read: one(({ counters }) => counters.sent.bytes),
    },
    {
      name: "ananta_mux_packet_drop_total",
      help: "Packets dropped, by reason.",
      labels: ["reason"],
      read: () => samplesBy("reason", status().counters.drops),
    },
    {
      name: "ananta_mux_relayed_packets_total",
      help: "Packets relayed to other MUXes of the pool (out) and by them (in).",
      labels: ["direction"],
      read: () => samplesBy("direction", mux.dataplane.relayed()),
    },
    {
      name: "ananta_mux_redispatched_total",
      help: "SYNs that went to another member, because the first one refused them, did not answer, or was full.",
      read: () => [{ value: mux.dataplane.redispatched() }],
    },
    {
      name: "ananta_mux_flooded_vips",
      help: "VIPs that are flooded: their new flows follow the hash, and most are not remembered.",
      read: () => [{ value: mux.dataplane.floods().vips.length }],
    },
    {
      name: "ananta_mux_flood_packets_total",
      help: "Packets that would have begun a flow while their VIP was flooded.",
      read: () => [{ value: mux.dataplane.floods().packets }],
    },
    {
      name: "ananta_mux_peer_messages_total",
      help: "Status messages between MUXes: sent, and received and accepted. Rejected ones count as drops, by reason.",
      labels: ["direction"],
      read: () => {
        const { sent, received } = status().peers;
        return samplesBy("direction", { sent, received });
      },
    },
    {
      name: "ananta_mux_peers_heard",
      help: "Other MUXes of the pool whose status arrived in the last 2 s.",
      read: one(({ peers }) => peers.heard),
    },
    {
      name: "ananta_mux_host_probes_total",
      help: "Probes of hosts through the tunnel: sent, and answered.",
      labels: ["result"],
      read: () => {
        const { sent, answers } = status().hostProbes;
        return samplesBy("result", { sent, answered: answers });
      },
    },
    {
      name: "ananta_mux_tunnel_hosts",
      help: "Hosts by the format of the tunnel in which this MUX sends to them: udp or ip-in-ip.",
      labels: ["tunnel"],
      read: () => {
        const { tunnels } = status();
        const inUdp = tunnels.filter((format) => format === GRE_IN_UDP).length;
        return samplesBy("tunnel", { udp: inUdp, "ip-in-ip": tunnels.length - inUdp });
      },
    },
    {
      name: "ananta_mux_silent_hosts",
      help: "Hosts that answer none or too few of the probes of this MUX.",
      read: one(({ hostProbes }) => hostProbes.silent),
    },
    {
      name: "ananta_mux_bad_frames_total",
      help: "Datagrams that contained no valid packet.",
      read: one(({ badFrames }) => badFrames),
    },
    {
      name: "ananta_mux_input_lost_total",
      help: "Received packets lost because the socket's buffer was full; counted on Linux.",
      read: one(({ inputLost }) => inputLost),
    },
    {
      name: "ananta_mux_ring_loss_total",
      help: "Packets lost between the interface and this process, by cause: full rings, no next hop, or a refusal of the kernel or the driver.",
      labels: ["cause"],
      read: () => samplesBy("cause", status().ringLosses),
    },
    {
      name: "ananta_mux_kernel_packets_total",
      help: "Packets that the kernel has forwarded or dropped by itself. All other counters include them.",
      labels: ["verdict"],
      read: () => {
        const { packets, droppedPackets } = mux.dataplane.forwardedByKernel();
        return samplesBy("verdict", { forwarded: packets, dropped: droppedPackets });
      },
    },
    {
      name: "ananta_mux_flows",
      help: "Entries in the flow table.",
      read: one(({ gauges }) => gauges.flows),
    },
    {
      name: "ananta_mux_flow_capacity",
      help: "Maximum number of entries in the flow table.",
      read: one(({ gauges }) => gauges.flowCapacity),
    },
    {
      name: "ananta_mux_table_entries",
      help: "Entries in use, by table.",
      labels: ["table"],
      read: () => samplesBy("table", status().gauges.entries),
    },
    {
      name: "ananta_mux_table_capacity",
      help: "Maximum number of entries, by table.",
      labels: ["table"],
      read: () => samplesBy("table", status().gauges.capacities),
    },
    {
      name: "ananta_mux_overloaded",
      help: "1 while this MUX is overloaded and limits VIPs to their fair shares, else 0.",
      read: () => [{ value: mux.dataplane.overload().isOverloaded ? 1 : 0 }],
    },
    {
      name: "ananta_mux_path_mtu_learned_total",
      help: "Accepted messages of routers about a path to a host with a smaller MTU than the fabric. Rejected ones count as drops, by reason.",
      read: () => [{ value: mux.dataplane.pathMtusLearned() }],
    },
    {
      name: "ananta_mux_fastpath_flows_total",
      help: "Flows that this MUX redirected to FastPath, and redirects that it revoked.",
      labels: ["change"],
      read: () => samplesBy("change", mux.dataplane.fastpath()),
    },
    {
      name: "ananta_mux_top_talker_packets_per_second",
      help: "Packets/s of the VIPs with the largest excess over their share, or the most packets; at most ten VIPs.",
      labels: ["vip_id"],
      read: () =>
        mux.dataplane.overload().topTalkers.map(({ vipId, packetsPerSecond }) => {
          return { labels: { vip_id: String(vipId) }, value: packetsPerSecond };
        }),
    },
    {
      name: "ananta_mux_vip_packets_total",
      help: "Packets received for a VIP.",
      labels: ["vip_id"],
      read: () =>
        [...mux.dataplane.telemetry.counters().vips].map(([vipId, { packets }]) => {
          return { labels: { vip_id: String(vipId) }, value: packets };
        }),
    },
    {
      name: "ananta_mux_in_force_index",
      help: "Log index in force in the tables.",
      read: one(({ inForce }) => inForce.index),
    },
    {
      name: "ananta_mux_vips_announced",
      help: "VIPs announced to routers.",
      read: one(({ announced }) => announced.length),
    },
    {
      name: "ananta_mux_lease_left_seconds",
      help: "Remaining lease time, as this MUX computes it.",
      read: one(({ leaseLeftMs }) => leaseLeftMs / 1_000),
    },
    {
      name: "ananta_mux_stream_switches_total",
      help: "Times the other replica became the active one.",
      read: one(({ switches }) => switches),
    },
    {
      name: "ananta_mux_resyncs_total",
      help: "Whole views requested because the tables did not match the Managers' state.",
      read: one(({ resyncs }) => resyncs),
    },
    {
      name: "ananta_mux_capture_bytes",
      help: "Memory in use for captured packets.",
      read: one(({ captures }) => captures.usedBytes),
    },
    {
      name: "ananta_mux_capture_missed_packets_total",
      help: "Packets that captures did not examine, because there were too many.",
      read: one(({ captures }) => captures.missed),
    },
    {
      name: "ananta_mux_membership",
      help: "1 for the current state of membership, 0 for the others.",
      labels: ["state"],
      read: () => {
        const { membership } = status();
        return MEMBERSHIP.map((state) => ({ labels: { state }, value: state === membership ? 1 : 0 }));
      },
    },
  ];
}
