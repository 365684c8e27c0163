/** Security groups at the hosts. */
import { until } from "../../kit/until.js";
import { on } from "../site/commands.js";
import { group, pool, vipOnly } from "../site/objects.js";
import { CLIENT, CONTAINER, VIRTUAL_MACHINE } from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import { expect, measured, type Check } from "./check.js";
import { untilDown } from "./tools.js";
import { create } from "./undone.js";

const ADDRESS = "203.0.113.43";
const NAME = "firewall";
const RULE = `{ name: http, protocol: tcp, port: 80, pool: ${NAME}, backendPort: 8080 }`;

/** Returns the client address that the backend saw; null: no answer. */
const call = (server: string, address: string): Promise<string | null> =>
  on(server, `curl -sS -m 1 http://${address}/who`).then(
    (answer) => answer.split(" ")[0] ?? null,
    () => null,
  );
const viaVip = (): Promise<string | null> => call("client", ADDRESS);
const directly = (): Promise<string | null> => call(VIRTUAL_MACHINE.name, `${CONTAINER.ipv4}:8080`);

const serve = (
  groups: { readonly vip?: string; readonly pool?: string },
  more: readonly string[] = [],
): Promise<void> => {
  const names = (name: string | undefined): string => (name === undefined ? "" : `  securityGroups: [${name}]\n`);
  return create([
    ...more,
    pool(NAME, [CONTAINER.ipv4], {
      probe: "protocol: tcp, port: 8080, intervalSeconds: 1, timeoutSeconds: 1",
      more: names(groups.pool),
    }),
    vipOnly(NAME, ADDRESS, RULE, names(groups.vip)),
  ]);
};

const attachLater: Check = {
  title: "A security group is attached to a VIP that was made without one: it filters soon",
  async run() {
    await serve({});
    await untilRouted(ADDRESS);
    const before = await until("the VIP", viaVip);
    await serve({ vip: "nobody" }, [group("nobody", ["in allow all 192.0.2.0/24"])]);
    const startMs = performance.now();
    await until("the group to filter", async () => (await viaVip()) === null);
    const closedMs = performance.now() - startMs;
    await serve({});
    const after = await until("the VIP without the group", viaVip);
    return expect(
      before === CLIENT.ipv4 && after === CLIENT.ipv4,
      `open, closed after ${measured("groupFiltersMs", closedMs)}, open again`,
    );
  },
};

const onlyByVip: Check = {
  title:
    "A backend admits only what came through the VIP: a direct connection is dropped, one by the VIP shows the client",
  async run() {
    await serve({});
    const openBefore = await until("a direct connection", directly);
    await serve({ vip: "front", pool: "behind" }, [
      group("front", ["in allow all 0.0.0.0/0"]),
      group("behind", ["in allow all sg:front", "in allow all probe", "out allow all 0.0.0.0/0"]),
    ]);
    await until("the group to drop a direct connection", async () => (await directly()) === null);
    const through = await until("the VIP", viaVip);
    const direct = await directly();
    return expect(
      openBefore === VIRTUAL_MACHINE.ipv4 && direct === null && through === CLIENT.ipv4,
      `directly ${direct ?? "nothing"}, by the VIP ${through}`,
    );
  },
};

const withoutHealthCheck: Check = {
  title:
    "Without the rule for probes a member is down, while its port still answers directly and its own calls get answers",
  async run() {
    const rules = [`in allow all ${VIRTUAL_MACHINE.ipv4}/32`, "out allow all 0.0.0.0/0"];
    await serve({ pool: "behind" }, [group("behind", rules)]);
    await untilDown(NAME);
    const direct = await until("a direct connection", directly);
    const own = await on(CONTAINER.name, `curl -sS -m 10 http://${CLIENT.ipv4}:8080/port`);
    const fromClient = await viaVip();
    return expect(
      direct === VIRTUAL_MACHINE.ipv4 && own !== "" && fromClient === null,
      `down; ${direct} is answered, its own call too, the client is not`,
    );
  },
};

export const security: readonly Check[] = [attachLater, onlyByVip, withoutHealthCheck];
