/**
 * `ananta scope --report FILE`: one archive for somebody else, such as the vendor of an application. It has the result,
 * and the commands behind it with their output: what is configured, what is in force, who changed it, and what hosts
 * have recorded.
 */
import type { Context } from "../context.js";
import { type ConnectionOptions, connectionWords } from "../connection.js";
import { expectNoFile, writeNewFile } from "../terminal/new-file.js";
import { UsageError } from "../terminal/exit-codes.js";
import type { ServiceFacts } from "./facts.js";
import type { TestCapture } from "./test-capture.js";
import { withoutSecrets } from "./secrets.js";
import { type ArchivedFile, zipFile } from "./zip-file.js";

/** Maximum number of backends and flows that the report describes one by one. */
const ONE_BY_ONE_MAX = 5;

export interface Reported {
  /** Command line of the test, without `ananta`. */
  readonly command: string;
  /** The result as readable text, and as JSON. */
  readonly text: string;
  readonly json: string;
  readonly facts: ServiceFacts;
  /** Failed flows, or else one that opened, as `ananta flow why` takes them. */
  readonly flows: readonly string[];
  readonly capture?: TestCapture;
}

/** Commands by the name of the file that gets their output. */
function commandsFor({ facts, flows }: Reported): ReadonlyMap<string, readonly string[]> {
  const { vip, pool, members } = facts;
  const commands = new Map<string, readonly string[]>();
  if (vip !== null) {
    const tenant = ["-t", vip.tenant];
    commands.set("goal/vip.yaml", ["get", "vip", vip.name, ...tenant, "-o", "yaml"]);
    commands.set("goal/rules.txt", ["vip", "show", vip.name, ...tenant]);
    commands.set("goal/security-groups.yaml", ["get", "securitygroups", ...tenant, "-o", "yaml"]);
    commands.set("actual/vip.txt", ["describe", "vip", vip.name, ...tenant]);
    commands.set("history/vip.txt", ["history", `vip/${vip.name}`, ...tenant]);
    if (pool !== "") {
      commands.set("goal/pool.yaml", ["get", "pool", pool, ...tenant, "-o", "yaml"]);
      commands.set("actual/pool-health.txt", ["pool", "health", pool, ...tenant]);
      commands.set("history/pool.txt", ["history", `pool/${pool}`, ...tenant]);
    }
    for (const { dip } of members.slice(0, ONE_BY_ONE_MAX))
      commands.set(`actual/sockets-${fileName(dip)}.txt`, ["dip", "sockets", dip, ...tenant]);
  }
  commands.set("actual/status.txt", ["status"]);
  for (const [at, flow] of flows.slice(0, ONE_BY_ONE_MAX).entries())
    commands.set(`flows/flow-${at + 1}.txt`, ["flow", "why", ...flow.split(" ")]);
  return commands;
}

const fileName = (address: string): string => address.replaceAll(":", "-");

/** Validates the report's file name before the test, so that a bad name does not waste a test run. */
export async function checkReportName(context: Context, path: string): Promise<void> {
  if (/^(-|$)/.test(path)) throw new UsageError(`--report: "${path}" is not a file name; write for example report.zip`);
  await expectNoFile(context.shell.env.disk, path);
}

/** Writes the archive to a new file. */
export async function writeReport(
  context: Context,
  path: string,
  reported: Reported,
  connection: ConnectionOptions,
): Promise<void> {
  const { clock, disk } = context.shell.env;
  const now = new Date(clock.wallMs());
  const files = new Map([
    ["result.txt", reported.text],
    ["result.json", reported.json],
    ["counters.json", `${JSON.stringify(reported.facts.members, null, 2)}\n`],
    ["history/probes.txt", healthHistory(reported.facts, now)],
  ]);
  const commands = commandsFor(reported);
  for (const [name, words] of commands) {
    context.progress.show(`asking for ${name}`);
    files.set(name, await context.outputOf([...connectionWords(connection), ...words]));
  }
  const list = [...commands].map(([name, words]) => `ananta ${words.join(" ")}\n    ${name}\n`).join("");
  const about =
    `Made by ananta ${context.shell.version} at ${now.toISOString()} with\n\n    ananta ${reported.command}\n\n` +
    "result.txt says whether the load balancer causes the fault. Secrets were removed.\n\n" +
    `goal/     what is configured\nactual/   what is in force\nhistory/  changes, and results of health checks\n` +
    `flows/    what happened to failed connections, or to one that opened\ncapture/  headers of the test's packets at MUXes and hosts, for Wireshark\n\nCommands and the files with their output:\n\n${list}`;
  const { packets = null, log = null } = reported.capture ?? {};
  if (log !== null) files.set("capture/log.txt", log);
  const archived = [...new Map([["README.txt", about], ...files])].map(([name, text]): ArchivedFile => {
    return { name, content: new TextEncoder().encode(withoutSecrets(text)) };
  });
  if (packets !== null) archived.push({ name: "capture/packets.pcapng", content: packets });
  await writeNewFile(disk, path, [zipFile(archived, now)]);
  context.notify(`report written to ${path}`);
}

function healthHistory({ members }: ServiceFacts, now: Date): string {
  const lines = members.flatMap(({ dip, probeChanges }) =>
    probeChanges.map(({ ageMs, healthy, reason }) => {
      const at = new Date(now.getTime() - ageMs).toISOString();
      return `${at}  ${dip}  ${healthy ? "healthy" : `unhealthy: ${reason}`}\n`;
    }),
  );
  return lines.length === 0 ? "no health check of a member has changed its result\n" : lines.sort().join("");
}
