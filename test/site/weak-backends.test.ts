/** Output of the commands for VIPs with too few backends, and pools after a server has moved. */
import { afterEach, expect, test } from "vitest";
import { moveMembers } from "../../cli/install/moved-members.js";
import { Client } from "../../lib/client/client.js";
import { type EverydaySite, everydaySite } from "./everyday-site.js";

let made: EverydaySite;
afterEach(() => made.site.stop());

const survives = async (): Promise<string | undefined> =>
  /^Survives: +(.*)$/m.exec((await made.run("status")).out)?.[1];

test("status names the server that has all backends of a VIP", async () => {
  const { ok } = (made = await everydaySite("one host", { hosts: [["10.0.0.11", "10.0.0.12"], ["10.0.0.13"]] }));
  const weak = "traffic: not the loss of host-1 (one server has all backends of VIP web);";
  await ok("expose web --port 80 --to 10.0.0.11");
  expect(await survives()).toContain(weak);
  await ok("expose web --port 80 --to 10.0.0.11,10.0.0.12");
  expect(await survives()).toContain(weak);
  await ok("expose web --port 80 --to 10.0.0.11,10.0.0.12,10.0.0.13");
  expect(await survives()).toMatch(/^(traffic: )?the loss of any one server(;|$)/);
  await ok("pool drain web 10.0.0.13");
  expect(await survives()).toContain(weak);
});

test("a VIP is not Ready while no backend is up", async () => {
  const { run } = (made = await everydaySite("none up"));
  await run("expose closed --port 81 --to host-1,host-2");
  await run("expose box --port 80 --to 10.0.0.30");
  const { out } = await run("get vips");
  expect(out).toMatch(/^closed .* NotReady, FailingOpen$/m);
  expect(out).toMatch(/^box .* NotReady, NoMemberTakesFlows$/m);
  expect(await survives()).toContain("but no backend of VIP box, closed is up");
});

test.each(["--port 80 --to 10.0.0.30", "--port 80 --to host-1,10.0.0.30", "--outbound --to 10.0.0.30"])(
  "expose %s says what to do for a backend without an agent",
  async (options) => {
    const { code, out } = await (made = await everydaySite("no agent")).run(`expose box ${options}`);
    expect(code).toBe(3);
    expect(out).toContain("only if it runs the Host Agent");
    expect(out.includes("add --agentless")).toBe(!options.includes("--outbound"));
  },
);

test("pools follow a server with the fields of its member, and leave the members of other servers", async () => {
  const { run, ok, site } = (made = await everydaySite("moved"));
  await run("expose a --port 80 --to 10.0.0.30,host-2");
  await run("pool weight a 10.0.0.30 7");
  await run("expose b --port 80 --to 10.0.0.30,host-1");
  const { replicas } = JSON.parse((await run("status -o json")).out) as { replicas: { address: string }[] };
  const client = new Client({
    env: site.world.env("desk"),
    endpoints: replicas.map(({ address }) => address),
    timeoutMs: 10_000,
  });
  const move = (from: string) => site.world.run(moveMembers(client, { host: "host-1", from, to: "10.0.0.11" }));
  expect([await move("10.0.0.12"), await move("10.0.0.30"), await move("10.0.0.30")]).toEqual([[], ["a", "b"], []]);
  client.close();
  expect(JSON.parse(await ok("get pools a b -o json"))).toMatchObject({
    items: [
      { spec: { members: [{ dip: "10.0.0.11", weight: 7 }, { dip: "10.0.0.12" }] } },
      { spec: { members: [{ dip: "10.0.0.11" }] } },
    ],
  });
});
