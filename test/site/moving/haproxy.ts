/** The table "What corresponds to what" of docs/how-to/from-haproxy.md. */
import { expect, vi } from "vitest";
import { readRecentFlows, readVipPage } from "../../../cli/console/vip-page.js";
import { Client } from "../../../lib/client/client.js";
import { expectAffinity, HEALTH_CHECKS } from "./keepalived.js";
import { EXPOSE, ONE, type Proof, type Rows, THREE, TWO, VIP } from "./move.js";

const ONE_WRITER: Proof = async ({ ok, session, sick, checked, reached }) => {
  await ok(`${EXPOSE} --to host-1,host-2 --primary --probe http://:8008/`);
  const writer = await session();
  sick.add(ONE);
  await checked();
  expect([writer.answers, writer.end, await reached()]).toEqual([[ONE], "reset", [TWO]]);
};

export const HAPROXY: Rows = {
  "`frontend`, `bind`": [
    async ({ apply, reached }) => {
      await apply("BackendPool", `members: [{ dip: ${ONE} }]`);
      const rule = (port: number) => `{ name: p${port}, protocol: tcp, port: ${port}, pool: web, backendPort: 80 }`;
      await apply("Vip", `address: ${VIP}, rules: [${rule(81)}, ${rule(82)}]`);
      for (const port of [81, 82]) expect(await reached({ port })).toEqual([ONE]);
      expect(await reached({ port: 80, count: 1 })).toEqual(["nothing"]);
    },
  ],

  "`backend`, `server`": [
    async ({ ok, apply, reached }) => {
      await ok(`${EXPOSE} --to host-1`);
      await apply("BackendPool", `members: [{ dip: ${TWO} }, { dip: ${THREE} }]`);
      expect(await reached()).toEqual([TWO, THREE]);
    },
  ],

  "two `server` lines with one address": [
    { file: "test/site/one-server-twice.test.ts", title: "each port has its own weight, health and traffic" },
  ],
  "`weight`, by default 1": [
    async ({ ok, shareOf }) => {
      await ok(`${EXPOSE} --to host-1,host-2`);
      await ok("pool weight web host-2 25");
      expect(Math.abs((await shareOf(TWO)) - 25 / 125)).toBeLessThan(0.1);
    },
  ],

  "`backup`": [
    async ({ ok, edit, reached, stopService, checked }) => {
      await ok(`${EXPOSE} --to host-1`);
      for (const host of ["host-3", "host-2"]) await ok(`pool add web ${host} --backup`);
      await edit("pool web", "backups: first");
      for (const dip of [ONE, THREE]) {
        expect(await reached()).toEqual([dip]);
        stopService(dip);
        await checked();
      }
      expect(await reached()).toEqual([TWO]);
    },
    ONE_WRITER,
  ],

  "`option allbackups`": [
    async ({ ok, reached, stopService, checked }) => {
      await ok(`${EXPOSE} --to host-1`);
      for (const host of ["host-2", "host-3"]) await ok(`pool add web ${host} --backup`);
      expect(await reached()).toEqual([ONE]);
      stopService(ONE);
      await checked();
      expect(await reached()).toEqual([TWO, THREE]);
    },
  ],

  "`option mysql-check`, `option redis-check`": [
    { file: "test/linux/database-checks.test.ts", title: "a mysql check" },
    { file: "test/linux/database-checks.test.ts", title: "a redis check" },
  ],

  "`balance source`": [(move) => expectAffinity(move, `${EXPOSE} --affinity --affinity-timeout 0`, false)],

  "`stick on src`, `stick-table … expire 30m`": [
    (move) => expectAffinity(move, `${EXPOSE} --affinity-timeout 30m`, true),
  ],

  "`balance roundrobin`": [
    async ({ ok, apply, shareOf }) => {
      await ok(`${EXPOSE} --to host-1`);
      await apply("BackendPool", `balance: hash, members: [{ dip: ${ONE} }, { dip: ${TWO}, weight: 300 }]`);
      expect(Math.abs((await shareOf(TWO)) - 0.75)).toBeLessThan(0.1);
    },
  ],

  "`timeout client`, `timeout server`": [
    async ({ apply, session, site, backendOf }) => {
      await apply("BackendPool", `members: [{ dip: ${ONE} }]`);
      await apply("Vip", `address: ${VIP}, rules: [{ name: a, protocol: tcp, port: 80, pool: web, idleSeconds: 10 }]`);
      const idle = await session();
      await site.advance(15_000);
      expect(idle.end).toBeNull();
      const hanging = vi.spyOn(backendOf(ONE), "receive").mockReturnValue();
      await site.world.runUntil(() => idle.end === "reset", 20_000, "the reset");
      hanging.mockRestore();
    },
  ],

  "`option redispatch`, `retries`, `timeout connect`": [
    async ({ ok, site, backendOf, stopService, results }) => {
      await ok(`${EXPOSE} --to host-1,host-2,host-3 --probe none`);
      stopService(ONE);
      const hanging = vi.spyOn(backendOf(TWO), "receive").mockReturnValue();
      expect(new Set(await results({ waitMs: 900 }))).toEqual(new Set([THREE])); // before a client repeats its SYN
      hanging.mockRestore();
      await site.advance(1_000);
    },
  ],

  "`option httpchk`, `tcp-check`, `external-check`": HEALTH_CHECKS,

  "`on-marked-down shutdown-sessions`": [
    async ({ ok, edit, session, sick, checked, site }) => {
      await ok(`${EXPOSE} --to host-1 --probe http://:8008/`);
      await edit("pool web", "tcpOnDown: reset");
      const open = await session();
      await ok("pool add web host-2");
      sick.add(ONE);
      await checked();
      expect(open.end).toBeNull();
      open.ask();
      await site.advance(100);
      expect([open.answers, open.end]).toEqual([[ONE], "reset"]);
    },
    ONE_WRITER,
  ],

  "`tcp-request connection reject`": [
    async ({ ok, apply, edit, site, reached }) => {
      await ok(`${EXPOSE} --to host-1`);
      const [denied, ...others] = site.clients;
      const rule = (rest: string) => `{ direction: in, protocol: tcp, ${rest} }`;
      const deny = rule(`priority: 1, action: deny, peer: ${denied!.address}/32`);
      await apply("SecurityGroup", `rules: [${deny}]`);
      await edit("vip web", "securityGroups: [web]");
      expect(await reached({ clients: others, count: 1 })).toEqual(["nothing"]);
      await apply("SecurityGroup", `rules: [${deny}, ${rule("priority: 2, action: allow, peer: 0.0.0.0/0")}]`);
      expect(await reached({ clients: [denied!], count: 1 })).toEqual(["nothing"]);
      expect(await reached({ clients: others })).toEqual([ONE]);
    },
  ],

  "`set server ... state drain`": [
    async ({ ok, start, session, site, reached }) => {
      await ok(`${EXPOSE} --to host-2`);
      const open = await session();
      await ok("pool add web host-1");
      let hasReturned = false;
      const draining = start("pool drain web host-2 --wait").finally(() => (hasReturned = true));
      await site.advance(2_000);
      open.ask();
      expect([await reached(), open.answers, hasReturned]).toEqual([[ONE], [TWO, TWO], false]);
      open.connection.close();
      expect((await site.world.run(draining)).code).toBe(0);
    },
  ],

  "the statistics page, `option tcplog`": [
    async ({ ok, session, site }) => {
      await ok(`${EXPOSE} --to host-1`);
      const { connection } = await session();
      const remote = `${connection.tuple.source}:${connection.tuple.sourcePort}`;
      expect(JSON.parse(await ok("top web -o json"))).toMatchObject({ members: [{ dip: ONE, open: 1 }] });
      expect(await ok("flow list")).toContain(remote);
      const client = new Client({ env: site.world.env("console"), endpoints: site.apiAddresses, timeoutMs: 5_000 });
      const form = { tenant: "default", name: "web" };
      const [page, { flows }] = await site.world.run(
        Promise.all([readVipPage(client, form), readRecentFlows(client, form)]),
      );
      client.close();
      expect([page.traffic.members[0]?.open, flows[0]?.remote]).toEqual([1, remote]);
      connection.abort();
    },
  ],
};
