/** `ananta dip sockets`: sockets beside the rules that lead to them. */
import { expect, test } from "vitest";
import { ananta } from "../../proto/gen/wire.js";
import { operator } from "../../lib/client/methods.js";
import { siteWithWeb } from "./cli-site.js";

const { PROTOCOL_TCP: tcp, PROTOCOL_UDP: udp } = ananta.v1.Protocol;

test("a rule without a listening socket is missing one, and a socket on loopback does not count", async () => {
  const site = await siteWithWeb("dip sockets");
  const served = [
    { vip: "web", rule: "http", protocol: tcp, port: 8_080 },
    { vip: "web", rule: "echo", protocol: udp, port: 8_080 },
    { vip: "intern", rule: "http", protocol: tcp, port: 8_080 },
  ];
  const listening = (protocol: number, port: number, address: string): ananta.v1.ListeningSocket.$Properties => {
    return { protocol, port, address, waiting: 0 };
  };
  const sockets = [listening(tcp, 22, "*"), listening(tcp, 8_080, "10.1.0.4"), listening(udp, 8_080, "127.0.0.1")];
  site.answer(operator.dipSockets, { host: "host-1", served, sockets: { sockets } });
  expect(await site.run("dip sockets 10.1.0.4")).toEqual({
    code: 3,
    out:
      "PROTOCOL   PORT   ADDRESS    WAITING   RULE\n" +
      "tcp        22     *          0         <none>\n" +
      "tcp        8080   10.1.0.4   0         web/http, intern/http\n" +
      "udp        8080   missing    0         web/echo\n",
    err: "",
  });
  site.answer(operator.dipSockets, {
    host: "host-1",
    served,
    sockets: { sockets: [...sockets, listening(udp, 8_080, "*")] },
  });
  expect((await site.run("dip sockets 10.1.0.4")).code).toBe(0);
});

test("says why it cannot see into a backend", async () => {
  const site = await siteWithWeb("hidden sockets");
  site.answer(operator.dipSockets, { host: "host-1", sockets: { hiddenBecause: "a virtual machine" } });
  const hidden = await site.run("dip sockets 10.1.0.4");
  expect([hidden.code, hidden.err]).toEqual([2, "host-1 does not see into 10.1.0.4: a virtual machine\n"]);
  expect((await site.run("dip sockets 10.1.0.4 -o json")).code).toBe(2);
  site.answer(operator.dipSockets, { host: "host-1" });
  const silent = await site.run("dip sockets 10.1.0.4");
  expect([silent.code, silent.err]).toEqual([2, "host-1 does not see into 10.1.0.4: the host did not answer\n"]);
  site.answer(operator.dipSockets, {});
  const nowhere = await site.run("dip sockets 10.1.0.4");
  expect([nowhere.code, nowhere.err]).toEqual([2, "no host runs 10.1.0.4\n"]);
});

test("an IPv6 address may be written in any form", async () => {
  const site = await siteWithWeb("capitals");
  const served = [{ vip: "web", rule: "http", protocol: tcp, port: 8_080 }];
  const sockets = [{ protocol: tcp, port: 8_080, address: "2001:db8::4" }];
  site.answer(operator.dipSockets, { host: "host-1", served, sockets: { sockets } });
  const { code, out } = await site.run("dip sockets 2001:0DB8:0::4");
  expect([code, out]).toEqual([0, expect.stringMatching(/tcp +8080 +2001:db8::4 +0 +web\/http\n$/)]);
});

test("several sockets of one port are one line with the sum of what waits", async () => {
  const site = await siteWithWeb("sockets of one port");
  const sockets = [129, 0, 1].map((waiting, at) => ({
    protocol: tcp,
    port: 80,
    address: at > 1 ? "10.1.0.4" : "*",
    waiting,
  }));
  site.answer(operator.dipSockets, { host: "host-1", sockets: { sockets } });
  expect((await site.run("dip sockets 10.1.0.4")).out).toMatch(/\ntcp +80 +\* +130 +<none>\n$/);
});
