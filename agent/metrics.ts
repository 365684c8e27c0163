/** All metrics of a Host Agent. */
import { type Metric, oncePerScrape, samplesBy } from "../lib/runtime/metrics.js";
import type { Agent, AgentStatus } from "./agent.js";

export function agentMetrics(agent: Agent): readonly Metric[] {
  const status = oncePerScrape(() => agent.status());
  const one = (read: (from: AgentStatus) => number): (() => { value: number }[]) => {
    return () => [{ value: read(status()) }];
  };
  const prepare = (): Promise<void> => {
    agent.catchUp();
    return Promise.resolve();
  };
  const metrics: readonly Metric[] = [
    {
      name: "ananta_agent_received_packets_total",
      help: "Packets from the network and from backends.",
      read: one(({ counters }) => counters.received.packets),
    },
    {
      name: "ananta_agent_processed_packets_total",
      help: "Received packets that the process has forwarded or dropped itself, and not the kernel.",
      read: () => [{ value: agent.dataplane.pipelinePackets().processed }],
    },
    {
      name: "ananta_agent_tracked_packets_total",
      help: "Received packets that the kernel has forwarded, and whose headers the process has read from its log.",
      read: () => [{ value: agent.dataplane.pipelinePackets().tracked }],
    },
    {
      name: "ananta_agent_received_bytes_total",
      help: "Bytes from the network and from backends.",
      read: one(({ counters }) => counters.received.bytes),
    },
    {
      name: "ananta_agent_sent_packets_total",
      help: "Packets to the network and to backends.",
      read: one(({ counters }) => counters.sent.packets),
    },
    {
      name: "ananta_agent_sent_bytes_total",
      help: "Bytes to the network and to backends.",
      read: one(({ counters }) => counters.sent.bytes),
    },
    {
      name: "ananta_agent_packet_drop_total",
      help: "Packets dropped, by reason.",
      labels: ["reason"],
      read: () => samplesBy("reason", status().counters.drops),
    },
    {
      name: "ananta_agent_io_lost_total",
      help: "Packets lost between the pipeline and real interfaces, or dropped by the eBPF programs, by reason.",
      labels: ["reason"],
      read: () => samplesBy("reason", status().lost),
    },
    {
      name: "ananta_agent_bad_frames_total",
      help: "Datagrams that did not contain a valid packet.",
      read: one(({ badFrames }) => badFrames),
    },
    {
      name: "ananta_agent_unknown_nic_total",
      help: "Datagrams from unknown NICs.",
      read: one(({ unknownNic }) => unknownNic),
    },
    {
      name: "ananta_agent_events_lost_total",
      help: "Always 0. See ananta_agent_unreported_packets_total.",
      read: one(() => 0),
    },
    {
      name: "ananta_agent_flows",
      help: "Entries of the NAT table.",
      read: one(({ gauges }) => gauges.flows),
    },
    {
      name: "ananta_agent_flows_ended_total",
      help: "Ended flows, by reason.",
      labels: ["end"],
      read: () => [...agent.dataplane.endedFlowCounts()].map(([end, value]) => ({ labels: { end }, value })),
    },
    {
      name: "ananta_agent_second_chance_packets_total",
      help: "TCP segments without a NAT entry: forwarded to an earlier owner of their slot (passed), received from another owner (received), and those of them whose flow was found here (found).",
      labels: ["direction"],
      read: () => {
        const { passed, received, found } = agent.dataplane.secondChance();
        return samplesBy("direction", { passed, received, found });
      },
    },
    {
      name: "ananta_agent_second_chance_limits_total",
      help: "Second chance: look-ups of slots with owners at more than eight locators (owners), and tables, rules and owners without room (tables).",
      labels: ["limit"],
      read: () => {
        const { ownersLeftOut, forgotten } = agent.dataplane.secondChance();
        return samplesBy("limit", { owners: ownersLeftOut, tables: forgotten });
      },
    },
    {
      name: "ananta_agent_unreported_packets_total",
      help: "Packets that the kernel has forwarded while the agent was late, and that counters and flow records lack.",
      read: () => [{ value: status().unreported ?? 0 }],
    },
    {
      name: "ananta_agent_untracked_packets_total",
      help: "Packets that were served without an entry of the NAT table: it had no room, the kernel kept a flood from it, their rule had just ended, or the agent had just started.",
      read: () => [{ value: agent.dataplane.untracked() }],
    },
    {
      name: "ananta_agent_path_mtu_learned_total",
      help: "Accepted ICMP messages of routers about a smaller path MTU to another host. Refused ones count as drops, by reason.",
      read: () => [{ value: agent.dataplane.pathMtusLearned() }],
    },
    {
      name: "ananta_agent_fastpath_flows_total",
      help: "FastPath: accepted messages of MUXes (redirected, revoked), and flows that returned to the path by the VIP because the peer was silent (fell-back).",
      labels: ["change"],
      read: () => {
        const { redirected, revoked, fellBack } = agent.dataplane.fastpath();
        return samplesBy("change", { redirected, revoked, "fell-back": fellBack });
      },
    },
    {
      name: "ananta_agent_fastpath_packets_total",
      help: "FastPath: packets straight from host to host, by direction.",
      labels: ["direction"],
      read: () => {
        const { sent, received } = agent.dataplane.fastpath();
        return samplesBy("direction", { sent, received });
      },
    },
    {
      name: "ananta_agent_flow_capacity",
      help: "Entries that the NAT table holds.",
      read: one(({ gauges }) => gauges.flowCapacity),
    },
    {
      name: "ananta_agent_table_entries",
      help: "Entries in use, by table.",
      labels: ["table"],
      read: () => samplesBy("table", status().gauges.entries),
    },
    {
      name: "ananta_agent_table_capacity",
      help: "Maximum number of entries, by table.",
      labels: ["table"],
      read: () => samplesBy("table", status().gauges.capacities),
    },
    {
      name: "ananta_agent_in_force_index",
      help: "Log index in force in the tables.",
      read: one(({ inForce }) => inForce.index),
    },
    {
      name: "ananta_agent_held_ranges",
      help: "SNAT ranges of 8 ports on disk.",
      read: one(({ heldRanges }) => heldRanges),
    },
    {
      name: "ananta_agent_ranges_in_force",
      help: "SNAT ranges of 8 ports in the tables.",
      read: one(({ rangesInForce }) => rangesInForce),
    },
    {
      name: "ananta_agent_open_requests",
      help: "Requests for ports without an answer.",
      read: one(({ openRequests }) => openRequests),
    },
    {
      name: "ananta_agent_snat_busy_destinations",
      help: "Combinations of backend, outbound VIP and protocol for which the kernel begins flows by itself; at most 512.",
      read: () => [{ value: agent.dataplane.kernelPortSets() }],
    },
    {
      name: "ananta_agent_snat_grants_total",
      help: "Requests for ports that were granted.",
      read: one(({ grants }) => grants),
    },
    {
      name: "ananta_agent_snat_refusals_total",
      help: "Requests that were refused.",
      read: one(({ refusals }) => refusals),
    },
    {
      name: "ananta_agent_snat_waited_total",
      help: "Connections whose first packet found no port in the reserve.",
      read: one(({ snatWaited }) => snatWaited),
    },
    {
      name: "ananta_agent_stream_switches_total",
      help: "Switches of the active stream to the other replica.",
      read: one(({ switches }) => switches),
    },
    {
      name: "ananta_agent_resyncs_total",
      help: "Whole views requested because the tables did not match those of the Managers.",
      read: one(({ resyncs }) => resyncs),
    },
    {
      name: "ananta_agent_probed_members",
      help: "Members whose health this host checks.",
      read: one(({ checkedMembers }) => checkedMembers),
    },
    {
      name: "ananta_agent_unhealthy_members",
      help: "Members that are unhealthy.",
      read: one(({ health }) => health.filter(({ healthy }) => !healthy).length),
    },
    {
      name: "ananta_agent_probes_total",
      help: "Health checks sent.",
      read: one(({ healthChecks }) => healthChecks),
    },
    {
      name: "ananta_agent_probe_failures_total",
      help: "Health checks that failed.",
      read: one(({ healthCheckFailures }) => healthCheckFailures),
    },
    {
      name: "ananta_agent_capture_bytes",
      help: "Memory in use for captured packets.",
      read: one(({ captures }) => captures.usedBytes),
    },
    {
      name: "ananta_agent_capture_missed_packets_total",
      help: "Packets that captures did not examine, because there were too many.",
      read: one(({ captures }) => captures.missed),
    },
    {
      name: "ananta_agent_mirrored_packets_total",
      help: "Packets of backends that mirror sessions have copied.",
      read: one(({ mirrors }) => mirrors.packets),
    },
    {
      name: "ananta_agent_mirror_missed_packets_total",
      help: "Packets of mirrored backends that were not copied, because there were too many.",
      read: one(({ mirrors }) => mirrors.missed),
    },
  ];
  return metrics.map((metric) => ({ ...metric, prepare }));
}
