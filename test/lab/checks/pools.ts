/** Pools change while connections are open. */
import { until } from "../../kit/until.js";
import { ananta } from "../site/ananta.js";
import { on, Program } from "../site/commands.js";
import { pool, vip } from "../site/objects.js";
import { CONTAINER, BACKENDS, VIRTUAL_MACHINE, type Backend } from "../site/plan.js";
import { nextHops, routersWith, untilRouted } from "../site/router.js";
import { muxCount } from "../site/size.js";
import { expect, type Check } from "./check.js";
import { Callers } from "./open-connections.js";
import { listening } from "./tools.js";
import { create, loseMux } from "./undone.js";

/** A separate address, so that these checks do not affect other VIPs. */
const ADDRESS = "203.0.113.40";
const CONNECTIONS = 1_000;

async function serve(backends: readonly Backend[], more = ""): Promise<void> {
  const dips = backends.map(({ ipv4 }) => ipv4);
  await create([pool("changing", dips), vip("changing", ADDRESS, "changing", more)]);
  await untilRouted(ADDRESS);
}

const kept = (before: readonly (string | null)[], after: readonly (string | null)[]): number =>
  before.filter((name, at) => name !== null && name === after[at]).length;

const addMembers: Check = {
  title: `${CONNECTIONS} open connections keep their backend when members are added, and when their MUX is killed then`,
  async run() {
    await serve([CONTAINER]);
    const callers = new Callers(ADDRESS, 80, CONNECTIONS);
    const before = await callers.names();
    await serve(BACKENDS);
    const afterChange = kept(before, await callers.names());
    loseMux(1, "SIGKILL");
    await until("the router to notice", async () => (await nextHops()).ipv4 < muxCount());
    const afterKill = kept(before, await callers.names());
    await callers.stop();
    return expect(
      afterChange === CONNECTIONS && afterKill >= 0.99 * CONNECTIONS,
      `${afterChange} after the change, ${afterKill} after the kill`,
    );
  },
};

const removeMember: Check = {
  title: "Connections of a member that leaves go on, and no new one reaches it",
  async run() {
    await serve([CONTAINER, VIRTUAL_MACHINE]);
    const old = new Callers(ADDRESS, 80, 200);
    const before = await old.names();
    await serve([VIRTUAL_MACHINE]);
    const fresh = new Callers(ADDRESS, 80, CONNECTIONS);
    const reached = (await fresh.names()).filter((name) => name !== VIRTUAL_MACHINE.name).length;
    const after = await old.names();
    const own = before.filter((name) => name === CONTAINER.name).length;
    const still = after.filter((name) => name === CONTAINER.name).length;
    await Promise.all([old.stop(), fresh.stop()]);
    return expect(
      own > 50 && still === own && reached === 0,
      `${still} of ${own} go on; ${reached} of ${CONNECTIONS} new ones did not reach the member that stayed`,
    );
  },
};

const resetFlows: Check = {
  title: "ananta flow reset --dip ends the connections of this backend and no others",
  async run() {
    await serve([CONTAINER, VIRTUAL_MACHINE]);
    const callers = new Callers(ADDRESS, 80, 200);
    const before = await callers.names();
    await ananta(`flow reset --dip ${CONTAINER.ipv4} --vip ${ADDRESS}`);
    const after = await callers.names();
    await callers.stop();
    const wrong = before.filter((name, at) => after[at] !== (name === CONTAINER.name ? null : name)).length;
    const ended = after.filter((name) => name === null).length;
    return expect(wrong === 0 && ended > 0, `${ended} of ${before.length} ended, ${wrong} wrongly`);
  },
};

const resetBusy: Check = {
  title: "ananta flow reset ends both ends of an upload at full speed",
  async run() {
    await serve([CONTAINER], "    - { name: sink, protocol: tcp, port: 81, pool: changing, backendPort: 7778 }\n");
    const isOpen = async (server: string, port: string): Promise<boolean> =>
      (await on(server, `ss -Htn state established ${port}`)) !== "";
    new Program(CONTAINER.name, "nc -4 -d -l -p 7778 >/dev/null");
    await listening(CONTAINER.name, 7778, "tcp");
    new Program("client", `nc -4 ${ADDRESS} 81 </dev/zero`);
    await until("the upload", () => isOpen(CONTAINER.name, "sport :7778"));
    await until("the first 10 MB", async () =>
      /bytes_received:\d{8}/.test(await on(CONTAINER.name, "ss -Hti sport :7778")),
    );
    await ananta(`flow reset --vip ${ADDRESS}`);
    await until("the end at the client", async () => !(await isOpen("client", "dport :81")));
    await until("the end at the backend", async () => !(await isOpen(CONTAINER.name, "sport :7778")));
    return "no socket is left";
  },
};

const deleteRule: Check = {
  title: "A rule is deleted: its connections end, and no others",
  async run() {
    const second = "    - { name: second, protocol: tcp, port: 81, pool: changing, backendPort: 8080 }\n";
    await serve([CONTAINER, VIRTUAL_MACHINE], second);
    const [first, other] = [new Callers(ADDRESS, 80, 100), new Callers(ADDRESS, 81, 100)];
    const before = await Promise.all([first.names(), other.names()]);
    await serve([CONTAINER, VIRTUAL_MACHINE]);
    const [stay, end] = await Promise.all([first.names(), other.names()]);
    await Promise.all([first.stop(), other.stop()]);
    const [kept1, kept2] = [kept(before[0], stay), kept(before[1], end)];
    return expect(
      before[1].every((name) => name !== null) && kept1 === 100 && kept2 === 0,
      `${kept1} of 100 of the other rule go on, ${kept2} of 100 of the deleted one`,
    );
  },
};

const deleteVip: Check = {
  title: "Deleted VIPs are gone from the routers",
  async run() {
    await serve([CONTAINER]);
    await ananta("delete vip/changing pool/changing");
    await until("the route to be gone", async () => (await routersWith(ADDRESS)) === 0);
    return ADDRESS;
  },
};

export const pools: readonly Check[] = [addMembers, removeMember, resetFlows, resetBusy, deleteRule, deleteVip];
