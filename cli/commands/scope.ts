/** `ananta scope`: says whether a fault lies with the load balancer, and if not, where. */
import { Command, Option } from "commander";
import { given } from "../../lib/core/present.js";
import { parseIpAddress } from "../../lib/core/address.js";
import { API_VERSION, DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import { operator, snat } from "../../lib/client/methods.js";
import type { ServiceClient, Trial } from "../../lib/runtime/service-client.js";
import { type ConnectionOptions, connectionWords } from "../connection.js";
import type { Context } from "../context.js";
import { type Flow, formatEnd } from "../flows/five-tuple.js";
import { connectionsWithoutPort, judgeOutbound } from "../scope/outbound.js";
import { checkOwnMembership, serviceOf, wholeNumber } from "../scope/arguments.js";
import { testDatagram } from "../scope/datagram.js";
import { datagramDocument, datagramText } from "../scope/datagram-text.js";
import { readService, readSite } from "../scope/facts.js";
import { captured, type TestCapture } from "../scope/test-capture.js";
import { ownDrops, withOwnDrops } from "../scope/own-drops.js";
import { checkReportName, type Reported, writeReport } from "../scope/report.js";
import { returnedSyns, withReturnedSyns } from "../scope/returned-syns.js";
import { SYMPTOMS, symptom } from "../scope/symptoms.js";
import { withSightings } from "../scope/sightings.js";
import { askedFlow, carriedFlows, connectAll, flowOf, type Service, withPaths } from "../scope/test-connections.js";
import { causeDocument, scopeDocument, scopeText, diagnosisText } from "../scope/text.js";
import { judge, type Diagnosis, withSiteFaults } from "../scope/diagnosis.js";
import { SCOPE_EXIT, type ExitCode, UsageError } from "../terminal/exit-codes.js";
import { formatOption, isStructured, serialize, type Format, serializeAs } from "../terminal/output.js";
import type { Paint } from "../terminal/table.js";
import type { Client } from "../../lib/client/client.js";

// Asynchronous because all actions are.
// oxlint-disable-next-line typescript/require-await
async function explainSymptom(context: Context, name: string | undefined): Promise<ExitCode> {
  if (name === undefined) throw new UsageError("name what to test: ananta scope tcp VIP PORT, or --symptom NAME");
  const found = symptom(name);
  if (found === null) throw new UsageError(`--symptom: "${name}" is not known; use ${SYMPTOMS.join(", ")}`);
  const { layer, text, next, isPossiblyOurs } = found;
  context.print(
    context.fields([
      ["Layer", layer],
      ["Meaning", text],
      ["Look at", next],
    ]),
  );
  return SCOPE_EXIT[isPossiblyOurs ? "L4 OK" : "behind the backend"];
}

function refuseSymptom(test: Command): void {
  if (test.optsWithGlobals()["symptom"] !== undefined)
    throw new UsageError(`--symptom runs no test; leave it out, or leave out "${test.name()}" and its arguments`);
}

interface ScopeOptions {
  readonly output: Format;
  readonly tenant: string;
  readonly attempts: string;
  readonly force?: boolean;
  readonly from?: string;
  readonly report?: string;
}

const ATTEMPTS_MAX = 1_000;

const EXIT_HELP = `
Exit codes:
  0  "L4 OK": if the application fails nevertheless, look behind the backend
  1  "LB configuration": the cause and the part of the path are named
  2  "behind the backend": packets reach the backend, which does not take them
  3, 4  as for all commands
`;

export function scopeCommand(context: Context): Command {
  const scope = new Command("scope")
    .description("is it the load balancer? tests a service and names the cause")
    .option("--symptom <name>", `which layer makes ${SYMPTOMS.join(", ")}`)
    .addHelpText("after", "\nWith --symptom: exits 2 when the load balancer never makes it, 0 when it may.\n")
    .allowExcessArguments() // for a helpful error on "ananta scope web 80"
    .action(
      context.action((options: { readonly symptom?: string }, { args }: Command) => {
        if (args.length > 0) throw new UsageError(`"${args[0]!}" is not a test; use tcp, udp or outbound`);
        return explainSymptom(context, options.symptom);
      }),
    );
  scope
    .command("tcp")
    .description("opens connections to a VIP from this computer, and follows those that fail")
    .argument("<vip>", "address or name of the VIP")
    .argument("<port>", "port of the VIP")
    .addOption(formatOption(["table", "json", "yaml"]))
    .option("-t, --tenant <tenant>", "tenant of the VIP's name", DEFAULT_TENANT)
    .option("--attempts <n>", "number of connections, 1 to 1000", "8")
    .addOption(
      new Option("--from <address>", "ask about a client with this address, and open no connection").conflicts([
        "attempts",
        "force",
      ]),
    )
    .option("--force", "test even if this computer is a member of the VIP's pools")
    .option("--report <file>", "also write a new ZIP archive for somebody else, with all facts and without secrets")
    .addHelpText("after", EXIT_HELP)
    .action(context.runsWithOptions(scopeTcp));
  scope
    .command("udp")
    .description("sends one datagram to a VIP, and shows how far it came")
    .argument("<vip>", "address or name of the VIP")
    .argument("<port>", "port of the VIP")
    .option("--payload <text>", "content of the datagram", "ananta scope")
    .addOption(formatOption(["table", "json", "yaml"]))
    .option("-t, --tenant <tenant>", "tenant of the VIP's name", DEFAULT_TENANT)
    .option("--force", "test even if this computer is a member of the VIP's pools")
    .option("--report <file>", "also write a new ZIP archive for somebody else, with all facts and without secrets")
    .addHelpText("after", EXIT_HELP)
    .action(context.runsWithOptions(scopeUdp));
  scope
    .command("outbound")
    .description("says whether a backend can open connections to the outside")
    .argument("<dip>", "address of the backend")
    .addOption(formatOption(["table", "json", "yaml"]))
    .option("-t, --tenant <tenant>", "tenant of the backend", DEFAULT_TENANT)
    .addHelpText("after", '\nExits 0 for "L4 OK", and 1 for "LB configuration".\n')
    .action(context.runsWithOptions(scopeOutbound));
  return scope;
}

async function scopeOutbound(
  context: Context,
  written: string,
  { tenant, output }: ScopeOptions,
  command: Command,
): Promise<ExitCode> {
  refuseSymptom(command);
  const dip = parseIpAddress(written);
  if (dip === null) throw new UsageError(`dip: "${written}" is not an IP address`);
  const client = context.client(command);
  const [{ pages }, { withoutPorts, hosts }, failed] = await Promise.all([
    client.readPages(snat.usage, { tenant, dip }),
    readSite(client),
    connectionsWithoutPort(client, { tenant, dip }),
  ]);
  const shares = pages.flatMap((page) => page.shares);
  const diagnosis = judgeOutbound({ tenant, dip }, { shares, withoutPorts, hosts, failed });
  if (isStructured(output)) {
    const document = { outcome: diagnosis.outcome, ...causeDocument(diagnosis), tenant, dip };
    context.print(serializeAs("Scope", document, output));
  } else {
    const can = diagnosis.cause === null ? "can open connections" : "cannot open all its connections";
    context.print(diagnosisText(`${dip} ${can} to the outside`, diagnosis, context.paint, true));
  }
  return SCOPE_EXIT[diagnosis.outcome];
}

async function scopeTcp(
  context: Context,
  vip: string,
  port: string,
  options: ScopeOptions,
  command: Command,
): Promise<ExitCode> {
  refuseSymptom(command);
  const client = context.client(command);
  const attempts = wholeNumber(options.attempts, ATTEMPTS_MAX, "--attempts");
  const from = options.from === undefined ? null : parseIpAddress(options.from);
  if (options.from !== undefined && from === null)
    throw new UsageError(`--from: "${options.from}" is not an IP address`);
  if (options.report !== undefined) await checkReportName(context, options.report);
  const service = await serviceOf(client, { protocol: "tcp", vip, port, tenant: options.tenant });
  const connect = (services: ServiceClient): Promise<readonly Trial[]> => connectAll(services, service, attempts);
  const { result: trials, capture } =
    from === null ? await tested(context, service, options, command, connect) : { result: [], capture: undefined };
  const flows = await withPaths(client, service, trials);
  const shown = flows.find(({ result }) => result !== "open") ?? flows[0];
  const facts = await readService(client, (shown && flowOf(service, shown)) ?? askedFlow(service, from));
  const drops = await ownDrops(client, service, facts, trials);
  const returns = await returnedSyns(client, service, flows);
  const judged = withOwnDrops(withReturnedSyns(judge(facts, flows), facts, returns), drops);
  const diagnosis = withSiteFaults(await withSightings(client, service, facts, judged, trials), await readSite(client));
  const carried = await carriedFlows(client, service, facts, trials);
  const result = { service, facts, tested: flows, carried, diagnosis, hairpinsDropped: drops?.hairpins ?? null };
  const failed = flows.filter((one) => one.result !== "open").flatMap((one) => flowOf(service, one) ?? []);
  const answer = {
    command: `scope tcp ${vip} ${port}`,
    text: (paint: Paint) => scopeText(result, paint),
    document: scopeDocument(result),
    ...given({ capture }),
    facts,
    flows: (failed.length > 0 ? failed : flows.slice(0, 1).flatMap((one) => flowOf(service, one) ?? [])).map(flowWords),
  };
  return report(context, answer, diagnosis, options, command);
}

async function scopeUdp(
  context: Context,
  vip: string,
  port: string,
  options: ScopeOptions & { readonly payload: string },
  command: Command,
): Promise<ExitCode> {
  refuseSymptom(command);
  const { tenant, payload } = options;
  const client = context.client(command);
  if (options.report !== undefined) await checkReportName(context, options.report);
  const service = await serviceOf(client, { protocol: "udp", vip, port, tenant });
  const bytes = new TextEncoder().encode(payload);
  const { result, capture } = await tested(context, service, options, command, (services) =>
    testDatagram(client, services, service, bytes),
  );
  const { source, sourcePort } = result;
  const answer = {
    command: `scope udp ${vip} ${port}`,
    text: (paint: Paint) => datagramText(service, result, paint),
    document: datagramDocument(service, result),
    ...given({ capture }),
    facts: result.facts,
    flows: result.answer === "unsent" ? [] : [flowWords({ ...service, source, sourcePort })],
  };
  return report(context, answer, result.diagnosis, options, command);
}

/** Runs a test of the service. If a report is wanted, the test's packets are captured. */
function tested<Result>(
  context: Context,
  service: Service,
  { force, report: path }: ScopeOptions,
  command: Command,
  test: (services: ServiceClient) => Promise<Result>,
): Promise<{ readonly result: Result; readonly capture: TestCapture | undefined }> {
  const client = context.client(command);
  return withTestMachine(context, client, async (services) => {
    if (force !== true) await checkOwnMembership(context, client, service, services);
    if (path === undefined) return { result: await test(services), capture: undefined };
    const connection = connectionWords(command.optsWithGlobals<ConnectionOptions>());
    return captured(context, { client, services, service, connection }, () => test(services));
  });
}

interface Answer extends Pick<Reported, "command" | "facts" | "flows" | "capture"> {
  readonly text: (paint: Paint) => string;
  readonly document: Readonly<Record<string, unknown>>;
}

/** Prints the answer, and writes it to an archive if one is wanted. */
async function report(
  context: Context,
  { text, document, ...answer }: Answer,
  { outcome }: Diagnosis,
  options: ScopeOptions,
  command: Command,
): Promise<ExitCode> {
  const whole = { apiVersion: API_VERSION, kind: "Scope", ...document };
  context.print(isStructured(options.output) ? serialize(whole, options.output) : text(context.paint));
  if (options.report !== undefined) {
    const reported = { ...answer, text: text((_style, plain) => plain), json: serialize(whole, "json") };
    await writeReport(context, options.report, reported, command.optsWithGlobals<ConnectionOptions>());
  }
  return SCOPE_EXIT[outcome];
}

/** Formats a flow as arguments of `ananta flow why`. */
const flowWords = ({ protocol, source, sourcePort, destination, destinationPort }: Flow): string =>
  `${protocol === 17 ? "udp" : "tcp"} ${formatEnd(source, sourcePort)} ${formatEnd(destination, destinationPort)}`;

/**
 * Calls `test` with this machine's sockets. These cannot reach the simulated network of `npm start`, so for such a site
 * `test` gets a temporary simulated client on that network instead.
 */
async function withTestMachine<Result>(
  { shell }: Context,
  client: Client,
  test: (services: ServiceClient) => Promise<Result>,
): Promise<Result> {
  const { response } = await client.read(operator.clusterStatus, {});
  if (!response.builtInNetwork) return test(shell.services);
  const visitor = await shell.joinNetwork(response.builtInNetwork);
  try {
    return await test(visitor);
  } finally {
    visitor.leave();
  }
}
