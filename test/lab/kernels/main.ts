/**
 * `npm run lab -- kernels`. Exit codes: 0 all checks passed, 1 some failed, 2 wrong arguments, 3 this machine cannot
 * run the guests.
 */
import "./own-site.js";
import { mkdirSync, readFileSync, rmSync } from "node:fs";
import { listed } from "../../../lib/core/listed.js";
import { keepEvidence, withEvidence } from "../../kit/evidence.js";
import type { Check } from "../checks/check.js";
import { runChecks } from "../runner.js";
import { namespaces, removeNamespaces } from "../site/namespaces.js";
import { CLIENT, FOLDER } from "../site/plan.js";
import { makeCertificate, startWeb } from "../site/services.js";
import { arm64Checks } from "./arm64.js";
import { debianKernel, type Series, SERIES } from "./debian-kernel.js";
import { Guest } from "./guest.js";
import { installAnanta, PACKAGE } from "./guest-files.js";
import { GuestSite } from "./guest-site.js";
import { nicsOf, LAYOUTS, makeRouterAndClient, SERVERS } from "./layouts.js";
import { PAGE_NIC, pageCheck } from "./page.js";
import { missingPackages, whyNot } from "./requirements.js";
import { smallMachine } from "./small-machine.js";
import { trafficChecks } from "./traffic.js";

const print = (line: string): void => void process.stdout.write(`${line}\n`);

function end(code: number, problem: string): never {
  process.stderr.write(`ananta: ${problem}\n`);
  process.exit(code);
}

const args = process.argv.slice(2);
const GUESTS = [...SERIES, "arm64"] as const;
const words = args.filter((word) => !GUESTS.some((name) => name === word));
const named = GUESTS.filter((name) => args.includes(name));
const chosen = named.length > 0 ? named : GUESTS;
const total = { kernels: 0, passed: 0, failed: 0 };

async function run(series: Series | "arm64", checks: readonly Check[]): Promise<void> {
  const titled = checks.map((check) => ({ ...check, title: `Linux ${series}, ${check.title}` }));
  const { passed, failed } = await runChecks(titled);
  total.passed += passed;
  total.failed += failed;
}

const isAsked = ({ title }: Check): boolean => words.length === 0 || words.some((word) => title.includes(word));

/** Returns null if the guest does not start, which counts as a failed check. */
async function boot(series: Series): Promise<Guest | null> {
  let guest: Guest | null = null;
  const starts: Check = {
    title: "the guest starts",
    async run() {
      const kernel = await debianKernel(series);
      await makeRouterAndClient();
      startWeb({ name: "client", ...CLIENT });
      const nics = LAYOUTS.flatMap((layout) => SERVERS.flatMap((server) => nicsOf(layout, server)));
      guest = await Guest.boot(kernel, [...nics, PAGE_NIC]);
      total.kernels++;
      return (await guest.run("uname -r")).trim();
    },
  };
  await run(series, [starts]);
  return guest;
}

async function checkGuest(series: Series, guest: Guest): Promise<void> {
  const loads: Check = {
    title: "the kernel accepts every BPF program",
    run: () => guest.run(`node ${PACKAGE}/dist/test/lab/kernels/load-programs.js`),
  };
  await run(series, [loads].filter(isAsked));
  for (const layout of LAYOUTS) {
    const site = new GuestSite(guest, layout);
    const checks = trafficChecks(site);
    if (!checks.some(isAsked)) continue;
    await run(
      series,
      checks.filter((check, index) => index === 0 || isAsked(check)),
    );
    await site.stop();
  }
  await run(series, [pageCheck(guest)].filter(isAsked));
}

/** Each check needs those before it, so the first failure ends them. */
async function checkArm64(): Promise<void> {
  const checks = arm64Checks();
  const failedBefore = total.failed;
  for (const check of checks.slice(0, checks.findLastIndex(isAsked) + 1)) {
    await run("arm64", [check]);
    if (total.failed > failedBefore) return;
    if (check === checks[0]) total.kernels++;
  }
}

/** Also ends qemu and all other processes in the namespaces. */
const down = async (): Promise<void> => removeNamespaces(await namespaces());

async function checkAll(): Promise<void> {
  await down();
  rmSync(FOLDER, { recursive: true, force: true });
  mkdirSync(FOLDER, { recursive: true });
  await Promise.all([installAnanta(), makeCertificate()]);
  for (const series of chosen) {
    try {
      if (series === "arm64") {
        await checkArm64();
        continue;
      }
      const guest = await boot(series);
      if (guest !== null) await checkGuest(series, guest);
      await down();
      await run(series, smallMachine(series).filter(isAsked));
    } catch (caught) {
      total.failed++;
      await keepEvidence(caught);
      print(`FAIL  Linux ${series}: ${(caught as Error).message}`);
    } finally {
      await down();
    }
  }
}

if (args.includes("--help") || args.includes("-h")) {
  process.stdout.write(readFileSync("test/lab/kernels/usage.txt", "utf8"));
  process.exit(0);
}
if (args.includes("packages")) {
  print(missingPackages(chosen.includes("arm64")).join(" "));
  process.exit(0);
}
const wrong = words.find((word) => /^(-|\d+\.\d+$)/.test(word));
if (wrong !== undefined) end(2, `${wrong} is neither an option nor a kernel; the kernels are ${listed(GUESTS)}`);
const problem = whyNot(chosen.includes("arm64"));
if (problem !== null) end(3, problem);
await withEvidence({ name: "kernels", folder: FOLDER, down }, checkAll);
print(`${total.passed} passed, ${total.failed} failed`);
print(`RESULT ${JSON.stringify(total)}`);
process.exit(total.failed === 0 ? 0 : 1);
