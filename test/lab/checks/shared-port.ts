/** Two VIPs lead to one port of a backend, and a client calls both from the same ports. */
import type { Requests } from "../programs/returning-clients.js";
import { labProgram, Program, sleep } from "../site/commands.js";
import { pool, vip } from "../site/objects.js";
import { CONTAINER } from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import { type Check, expect } from "./check.js";
import { create } from "./undone.js";

const NAME = "shared-port";
const ADDRESSES = ["203.0.113.181", "203.0.113.182"];
const [FIRST_PORT, PORTS] = [21_000, 20];
const DURATION_MS = 5_000;

export const sharedPort: Check = {
  title: `A client calls two VIPs of one backend port from the same ${PORTS} ports, again and again: no request fails`,
  async run() {
    await create([
      pool(NAME, [CONTAINER.ipv4]),
      ...ADDRESSES.map((address, at) => vip(`${NAME}-${at}`, address, NAME)),
    ]);
    for (const address of ADDRESSES) await untilRouted(address);
    const programs = ADDRESSES.map(
      (address) => new Program("client", `${labProgram("returning-clients")} ${address} ${FIRST_PORT} ${PORTS}`),
    );
    await sleep(DURATION_MS);
    const results = (await Promise.all(programs.map((program) => program.ask()))) as Requests[];
    const failures = results.flatMap((result) => result.failures);
    const counts = results.map(({ served, late }) => `${served} served, ${late} late`);
    return expect(
      failures.length === 0 && results.every(({ served }) => served > 2 * PORTS),
      `${counts.join("; ")}; failed: ${failures.slice(0, 5).join(", ") || "none"}`,
    );
  },
};
