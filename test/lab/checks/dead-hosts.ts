/** Disconnects a host. The MUXes get no answers from it, and send new connections to the other hosts. */
import { until } from "../../kit/until.js";
import { ananta } from "../site/ananta.js";
import { on } from "../site/commands.js";
import { pool, vip } from "../site/objects.js";
import { BACKENDS, VIRTUAL_MACHINE } from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import { restoreLink } from "../site/switched.js";
import { defer, expect, measured, type Check } from "./check.js";
import { create } from "./undone.js";

/** A separate address, so that this check does not affect other VIPs. */
const ADDRESS = "203.0.113.44";
const NAME = "uplink";
const CONNECTIONS = 100;

const HOST = VIRTUAL_MACHINE.host;

/** Opens connections one after the other. Returns the backends that answered, and "" for each failed connection. */
const connect = async (count: number): Promise<readonly string[]> =>
  (await on("client", `for i in $(seq ${count}); do curl -s -m 10 http://${ADDRESS}/who || echo; done`))
    .trimEnd()
    .split("\n")
    .map((line) => line.split(" ")[1] ?? "");

const uplinkDown: Check = {
  title: "A host's uplink goes down: the MUXes notice it, and no connection that begins then fails",
  async run() {
    const dips = BACKENDS.map(({ ipv4 }) => ipv4);
    await create([pool(NAME, dips), vip(NAME, ADDRESS, NAME)]);
    await untilRouted(ADDRESS);
    await until("all members to be up", () => ananta(`pool health ${NAME}`));
    defer(() => restoreLink(HOST));
    await on(`host${HOST}`, "ip link set eth0 down");
    const downMs = performance.now();
    await until("the host to be out", async () =>
      (await ananta(`pool health ${NAME} || true`)).includes("host does not answer since"),
    );
    const outMs = performance.now() - downMs;
    const answers = await connect(CONNECTIONS);
    await restoreLink(HOST);
    const upMs = performance.now();
    await until("all members to be up again", () => ananta(`pool health ${NAME}`));
    const backMs = performance.now() - upMs;
    const failed = answers.filter((answer) => answer === "").length;
    return expect(
      failed === 0 && answers.length === CONNECTIONS,
      `out after ${measured("deadHostOutMs", outMs)}; ${failed} of ${answers.length} failed; the host was back ${(backMs / 1_000).toFixed(1)} s after its link`,
    );
  },
};

export const deadHosts: readonly Check[] = [uplinkDown];
