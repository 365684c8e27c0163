/** Listings in pages: nothing is missing or repeated, and no page exceeds the message limit. */
import { describe, expect, test } from "vitest";
import type { AnantaError } from "../../../lib/core/errors.js";
import { objectPage } from "../../../manager/api/objects/pages.js";
import { wireObject } from "../../../manager/api/objects/status.js";
import type { SnatSpace } from "../../../manager/state/state-machine.js";
import { ananta } from "../../../proto/gen/wire.js";
import { CALL, edge } from "../edge.js";
import { apiOf } from "../edge-api.js";
import { ip, pool, Site, smallSite, vip } from "../state/fixture.js";

/** VIPs 198.51.100.2 and following, each with one port range per protocol. */
function manyVips(site: Site, vips: number): void {
  const dips = Array.from({ length: vips }, (_, n) => `10.1.${n >> 8}.${n & 255}`);
  site.register("host-1", dips);
  site.configure(
    ...dips.flatMap((dip, n) => [
      pool(`v${n}`, [dip]),
      vip(`v${n}`, `198.51.${101 + (n >> 8)}.${n & 255}`, { outbound: [`v${n}`] }),
    ]),
  );
  site.applyAll(dips.flatMap((dip) => [site.allocation(dip, 8, 6), site.allocation(dip, 8, 17)]));
}

function pages(site: Site): readonly (readonly string[])[] {
  const all: string[][] = [];
  for (let after: SnatSpace | null = null; ;) {
    const { blocks, end } = site.machine.snatPage({}, after);
    all.push(blocks.map(({ vip: address, protocol, range }) => `${address}/${protocol}/${range}`));
    if (end === null) return all;
    after = end;
  }
}

describe("the listing of SNAT ports", () => {
  test("is one page for a small site", () => {
    const site = smallSite();
    site.allocate("10.0.0.1", 8);
    expect(pages(site)).toEqual([["198.51.100.1/6/128"]]);
  });

  test("continues after the last (VIP, protocol), and all pages together are complete", () => {
    const site = new Site();
    site.bootstrap();
    site.join("mux-1", "192.0.2.1");
    manyVips(site, 300);
    const all = pages(site);
    expect(all.map((page) => page.length)).toEqual([256, 256, 88]);
    expect(all.flat()).toEqual(
      site.machine.snatBlocks({}).map(({ vip: address, protocol, range }) => `${address}/${protocol}/${range}`),
    );
  });

  test("may begin after a place that no longer exists", () => {
    const site = new Site();
    site.bootstrap();
    site.join("mux-1", "192.0.2.1");
    manyVips(site, 200);
    const { end } = site.machine.snatPage({}, null);
    expect(end).toEqual({ vip: "198.51.101.127", protocol: 17 });
    expect(site.machine.snatPage({}, { vip: ip("198.51.101.128"), protocol: 6 }).blocks[0]).toMatchObject({
      vip: "198.51.101.128",
      protocol: 17,
    });
    const behindAll = site.machine.snatPage({}, { vip: ip("198.51.101.255"), protocol: 6 });
    expect(behindAll).toEqual({ blocks: [], end: null });
  });

  test("has only the ports of the tenant that is asked for", async () => {
    const { site, ...scene } = edge();
    site.join("mux-1", "192.0.2.1");
    const dips = ["blue", "red"].map((tenant, at) => ({
      tenant,
      address: ip("10.0.0.1"),
      locator: ip(`10.9.0.${at}`),
    }));
    site.ok("host-registered", { kind: "register-host", name: "host-1", bootId: "1", dips, heldRanges: [] });
    for (const [at, { tenant }] of dips.entries()) {
      const all = { tenant, outbound: ["web"] };
      site.configure(pool("web", ["10.0.0.1"], { tenant }), vip("web", `198.51.100.${at + 1}`, all));
      const dipId = site.dipId("10.0.0.1", tenant);
      const [hostId, incarnation] = [site.machine.hostByName("host-1")!.hostId, 1];
      site.ok("snat-allocated", { kind: "allocate-snat", hostId, incarnation, dipId, protocol: 6, ports: 8 });
    }
    const { snat } = apiOf(scene);
    const owners = async (tenant: string) =>
      (await snat.list({ stale: true, tenant }, CALL)).blocks?.map((one) => one.tenant);
    expect(await owners("")).toEqual(["blue", "red"]);
    expect(await owners("red")).toEqual(["red"]);
    await expect(owners("Red")).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  });

  test("finds the resting ports of a backend that has left its host", async () => {
    const { site, ...scene } = edge();
    site.join("mux-1", "192.0.2.1");
    site.register("host-1", ["10.0.0.1"]);
    site.configure(pool("web", ["10.0.0.1"]), vip("web", "198.51.100.1", { outbound: ["web"] }));
    site.allocate("10.0.0.1", 8);
    site.register("host-1", [], [], "restarted");
    const { snat } = apiOf(scene);
    const { blocks } = await snat.list({ stale: true, dip: "10.0.0.1" }, CALL);
    expect(blocks).toMatchObject([{ dip: "10.0.0.1", host: "", state: "quarantined" }]);
  });

  test("refuses an invalid page", async () => {
    const scene = edge();
    const { snat } = apiOf(scene);
    for (const page of ["x", "198.51.100.1", "198.51.100.1/5", "198.51.100.300/6"])
      await expect(snat.list({ stale: true, page }, CALL)).rejects.toMatchObject({
        code: "INVALID_ARGUMENT",
        message: `page: "${page}" is none; use next_page of the answer before`,
      } satisfies Partial<AnantaError>);
  });
});

/** The same value as in the listing. */
const PAGE_BYTES = 1 << 16;

describe("the listing of objects", () => {
  test("fills pages of 64 KiB, each well below the message limit, in order of (tenant, name)", () => {
    const site = new Site();
    site.bootstrap();
    const members = Array.from({ length: 600 }, (_, n) => `10.2.${n >> 8}.${n & 255}`);
    const names = Array.from({ length: 60 }, (_, n) => `pool-${String(n).padStart(2, "0")}`);
    site.configure(...names.map((name) => pool(name, members, { maxMembers: 600 })));
    const found: string[] = [];
    const sizes: number[] = [];
    let largest = 0;
    let page = "";
    do {
      const stored = site.machine.objects("BackendPool", null);
      const { objects, nextPage } = objectPage(stored, page, (object) => wireObject(object, site.machine, site.index));
      found.push(...objects.map(({ metadata }) => metadata?.name ?? ""));
      sizes.push(ananta.v1.ListResponse.encode({ objects: [...objects] }).finish().length);
      largest = Math.max(largest, ...objects.map((object) => ananta.v1.Object.encode(object).finish().length));
      page = nextPage;
    } while (page !== "");
    expect(found).toEqual(names);
    expect(sizes.length).toBeGreaterThan(1);
    const framing = 8 * names.length;
    expect(Math.max(...sizes)).toBeLessThan(PAGE_BYTES + largest + framing);
    for (const size of sizes.slice(0, -1)) expect(size).toBeGreaterThanOrEqual(PAGE_BYTES);
  });

  test("refuses an invalid page", () => {
    expect(() => objectPage([], "x", () => ({}))).toThrow('page: "x" is none; use next_page of the answer before');
  });
});
