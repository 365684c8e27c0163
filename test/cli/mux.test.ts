/** `ananta mux drain` and `undrain`, and their effect on the output of other commands. */
import { describe, expect, test } from "vitest";
import { operator } from "../../lib/client/methods.js";
import { CliSite } from "./cli-site.js";

const reasonOf = async (site: CliSite): Promise<string | undefined> =>
  /Drained: +(.*), for /.exec((await site.run("describe mux mux-1")).out)?.[1];

describe("mux drain", () => {
  test("drains, says who is left, and succeeds if the MUX is drained already", async () => {
    const site = await CliSite.start("mux drain", { muxes: 2 });
    const run = await site.run("mux drain mux-1 --reason kernel");
    expect(run).toEqual({ code: 0, out: "mux/mux-1 drained; 1 MUX announces\n", err: "" });
    expect(await reasonOf(site)).toBe("kernel");
    const again = await site.run("mux drain mux-1");
    expect(again).toEqual({ code: 0, out: "mux/mux-1 is drained already; 1 MUX announces\n", err: "" });
    expect(await reasonOf(site)).toBe("drained by an operator");
    expect((await site.run("mux undrain mux-1")).out).toBe("mux/mux-1 undrained\n");
    expect((await site.run("mux undrain mux-1")).out).toBe("mux/mux-1 is not drained\n");
  });

  test("refuses the last one that announces, and does it with --force", async () => {
    const site = await CliSite.start("mux drain last", { muxes: 2 });
    await site.run("mux drain mux-1");
    const refused = await site.run("mux drain mux-2");
    expect(refused.code).toBe(1);
    expect(refused.err).toContain(
      "MUX mux-2 is the last one that announces VIPs: without it no traffic comes in; force it, or undrain another one first (FAILED_PRECONDITION)",
    );
    const forced = await site.run("mux drain mux-2 --force");
    expect(forced).toEqual({ code: 0, out: "mux/mux-2 drained; 0 MUXes announce\n", err: "" });
  });

  test("reports a committed drain when the MUXes do not follow in time", async () => {
    const site = await CliSite.start("mux drain late", { muxes: 2 });
    site.neverInForce();
    const run = await site.run("mux drain mux-1");
    expect(run.code).toBe(3);
    expect(run.out).toBe("mux/mux-1 drained; 1 MUX announces\n");
    const { index } = site.callsOf(operator.drainMux)[0]!.answers[0]!;
    expect(run.err).toBe(
      `committed at index ${index}, but not in force on all MUXes in time. See \`ananta get muxes\`.\n`,
    );
  });

  test.each([
    ["mux drain", "missing required argument 'mux'"],
    [`mux drain mux-1 --reason=${"x".repeat(257)}`, "--reason: 257 characters; use 1 to 256"],
    ["mux drain mux-1 --grace 5s", "unknown option '--grace'"],
  ])("with a wrong command line sends no request: %s", async (words, message) => {
    const site = await CliSite.start("mux drain usage");
    const run = await site.run(words);
    expect(run.code).toBe(2);
    expect(run.err).toContain(message);
    expect(site.calls).toEqual([]);
  });

  test("is visible in get, describe and status; a site whose live MUXes are all drained is unhealthy", async () => {
    const site = await CliSite.start("mux drained views");
    expect((await site.run("status")).code).toBe(0);
    await site.run("mux drain mux-1 --reason kernel --force");
    site.amend(operator.clusterStatus, ({ muxes }) => (muxes[0]!.drain!.ageMs = 3_000));
    expect((await site.run("get muxes")).out).toContain("mux-1   live,drained   10.255.0.1");
    const [mux] = (JSON.parse((await site.run("get muxes -o json")).out) as { items: { status: unknown }[] }).items;
    expect(mux?.status).toMatchObject({ state: "live", drain: { reason: "kernel", ageMs: 3_000 } });
    expect((await site.run("describe mux/mux-1")).out).toMatch(/Drained: +kernel, for 3.0 s\n/);
    const status = await site.run("status");
    expect(status.code).toBe(3);
    expect(status.out).toMatch(/MUXes: +1 of 1 live, 1 drained\n/);
    expect(status.out).toContain("every live MUX is drained: no VIP is announced (ananta mux undrain)");
  });
});
