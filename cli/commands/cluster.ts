/** `ananta cluster`: manages the Manager replicas: membership, leadership, upgrades. */
import { Command } from "commander";
import { AnantaError } from "../../lib/core/errors.js";
import { FEATURE_LEVEL_FIRST, LEVEL_OF } from "../../lib/core/feature-level.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ReplicaRow } from "../status/cluster-rows.js";
import { buildText, type ClusterView, commonLevel, withoutLevel } from "../status/cluster-view.js";
import type { Context } from "../context.js";
import { formatDuration } from "../terminal/durations.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import { cluster, servers } from "../../lib/client/methods.js";
import { formatOption, isStructured, type Format, serializeAs } from "../terminal/output.js";
import { surveyedView } from "../reading.js";
import { stateCell } from "../terminal/style.js";
import { logCommand } from "./cluster-log.js";
import { snapshotCommand } from "./snapshot.js";
import type { Cell } from "../terminal/table.js";

type Members = ananta.v1.MembersResponse;

export function clusterCommand(context: Context): Command {
  const cluster = new Command("cluster").description("the Manager's replicas: membership, leadership, snapshots");
  const change = { isChange: true };
  cluster
    .command("status")
    .description("the replicas with their role in the membership and their progress")
    .addOption(formatOption(["table", "json", "yaml"]))
    .action(context.runs(status));
  cluster
    .command("add <node-id>")
    .description("add a new replica as a learner: it gets the log, but does not count towards the quorum")
    .requiredOption("--raft-address <host:port>", "its address for Raft")
    .requiredOption("--api-address <host:port>", "its address for the API")
    .action(context.runs(add, change));
  cluster
    .command("promote <node-id>")
    .description("make a learner a voter; waits until it has caught up, at most --timeout")
    .option("--replacing <node-id>", "voter that is removed in the same step")
    .action(context.runs(promote, change));
  cluster
    .command("remove <node-id>")
    .description("remove a replica; its node id is never used again")
    .action(context.runs(remove, change));
  cluster
    .command("transfer [node-id]")
    .description("transfer leadership to this voter, or to the most up-to-date one")
    .action(context.runs(transfer, change));
  cluster
    .command("upgrade")
    .description("raise the feature level, permanently, to the highest one that the builds of all replicas support")
    .action(context.runs(upgrade, change));
  cluster.addCommand(logCommand(context));
  cluster.addCommand(snapshotCommand(context));
  return cluster;
}

async function status(context: Context, command: Command) {
  const { output } = command.opts<{ readonly output: Format }>();
  const view = await surveyedView(context, command);
  const reported = reportedByLeader(view);
  if (isStructured(output)) {
    const replicas = view.replicas.map((row) => ({
      nodeId: row.nodeId,
      membership: row.membership,
      role: row.state,
      apiAddress: row.address,
      raftAddress: reported.get(row.nodeId ?? 0)?.raftAddress ?? "",
      term: row.answer?.term ?? null,
      appliedIndex: row.answer?.appliedIndex ?? null,
      commitIndex: row.answer?.commitIndex ?? null,
      matchIndex: reported.get(row.nodeId ?? 0)?.matchIndex ?? null,
      replication: reported.get(row.nodeId ?? 0)?.replication ?? "",
      note: row.note,
    }));
    const leader = view.leader?.nodeId ?? null;
    context.print(serializeAs("Cluster", { health: view.health, leader, replicas, problems: view.problems }, output));
  } else {
    const header = ["NODE", "MEMBERSHIP", "ROLE", "TERM", "APPLIED", "BEHIND", "HEARD", "RAFT", "API", "NOTE"];
    const rows = view.replicas.map((row) => statusRow(view, row, reported.get(row.nodeId ?? 0)));
    context.printTable(header, rows);
    for (const problem of view.problems) context.print(`${problem}\n`);
  }
  return view.health === "healthy" ? EXIT.ok : EXIT.unhealthy;
}

const reportedByLeader = (view: ClusterView): ReadonlyMap<number, ananta.v1.ReplicaStatus> =>
  new Map(((view.leader ?? view.best)?.answer?.replicas ?? []).map((replica) => [replica.nodeId, replica]));

function statusRow(
  view: ClusterView,
  { nodeId, membership, state, answer, address, note }: ReplicaRow,
  reported: ananta.v1.ReplicaStatus | undefined,
): readonly Cell[] {
  const leads = nodeId !== null && nodeId === view.leader?.nodeId;
  const lastIndex = view.leader?.answer?.commitIndex ?? null;
  const behind =
    lastIndex === null || reported?.matchIndex === undefined ? "-" : Math.max(0, lastIndex - reported.matchIndex);
  const heardMs = reported?.heardMsAgo ?? null;
  return [
    nodeId ?? "?",
    membership,
    stateCell(state),
    answer?.term ?? "-",
    answer?.appliedIndex ?? "-",
    leads ? 0 : behind,
    leads || heardMs === null ? "-" : `${formatDuration(heardMs)} ago`,
    reported?.raftAddress ?? "-",
    address,
    note === "" ? "-" : note,
  ];
}

async function add(context: Context, idText: string, command: Command) {
  const nodeId = parseNodeId(idText);
  const { raftAddress, apiAddress } = command.opts<{ readonly raftAddress: string; readonly apiAddress: string }>();
  const { response } = await context
    .client(command)
    .changeAgain(cluster.addReplica, { nodeId, raftAddress, apiAddress });
  printMembers(context, response);
  context.notify(
    `node ${nodeId} is a learner. Start it with join: true and an empty data folder, then: ananta cluster promote ${nodeId}`,
  );
  return EXIT.ok;
}

async function promote(context: Context, idText: string, command: Command) {
  const nodeId = parseNodeId(idText);
  const { replacing } = command.opts<{ readonly replacing?: string }>();
  const request = { nodeId, replacing: replacing === undefined ? 0 : parseNodeId(replacing) };
  const { response } = await context.client(command).changeAgain(cluster.promoteReplica, request);
  printMembers(context, response);
  return EXIT.ok;
}

async function remove(context: Context, idText: string, command: Command) {
  const { response } = await context
    .client(command)
    .changeAgain(cluster.removeReplica, { nodeId: parseNodeId(idText) });
  printMembers(context, response);
  return EXIT.ok;
}

async function transfer(context: Context, idText: string | undefined, command: Command) {
  const nodeId = idText === undefined ? 0 : parseNodeId(idText);
  const { response } = await context.client(command).changeAgain(cluster.transferLeadership, { nodeId });
  context.print(
    response.leader === response.before
      ? `replica ${response.leader} leads already\n`
      : `replica ${response.leader} leads now, replica ${response.before} did\n`,
  );
  return EXIT.ok;
}

async function upgrade(context: Context, command: Command) {
  const view = await surveyedView(context, command);
  const level = view.featureLevel ?? FEATURE_LEVEL_FIRST;
  const next = level + 1;
  const old = withoutLevel(view, next);
  const supported = view.replicas.flatMap(({ answer }) => (answer === null ? [] : [answer.featureLevelMax]));
  if (Math.max(...supported) < next) {
    context.print(`the cluster is at feature level ${level}; its replicas support no higher one\n`);
    return EXIT.ok;
  }
  if (old.length > 0) {
    const names = old.map(({ nodeId, address, answer }) => {
      return `replica ${nodeId ?? "?"} at ${address} runs ${answer === null ? "" : buildText(answer)}`;
    });
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `feature level ${next} needs newer builds: ${names.join("; ")}; nothing was changed`,
    );
  }
  const client = context.client(command);
  for (let featureLevel = next; featureLevel <= commonLevel(view); featureLevel++) {
    await client.changeAgain(cluster.raiseFeatureLevel, { featureLevel });
    context.print(`the cluster is at feature level ${featureLevel}; it was at ${featureLevel - 1}\n`);
    const joined = featureLevel === LEVEL_OF.keys ? (await client.read(servers.listServers, {})).response.servers : [];
    if (joined.some(({ sharesKey }) => sharesKey))
      context.notify(
        "One server after the other now restarts MUX and Host Agent with their own keys; see: ananta server list",
      );
  }
  return EXIT.ok;
}

function printMembers(context: Context, { members, leader }: Members): void {
  const rows = members.map(({ nodeId, role, raftAddress, apiAddress }) => [
    nodeId,
    role,
    raftAddress,
    apiAddress,
    nodeId === leader ? "leads" : "-",
  ]);
  context.printTable(["NODE", "MEMBERSHIP", "RAFT", "API", "NOTE"], rows);
}

function parseNodeId(text: string): number {
  const id = /^[0-9]{1,5}$/.test(text) ? Number(text) : 0;
  if (id < 1 || id > 65_535) throw new UsageError(`"${text}" is not a node id; it is a number from 1 to 65535`);
  return id;
}
