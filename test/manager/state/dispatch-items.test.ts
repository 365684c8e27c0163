/** The fields of a pool about balancing, in the views of MUXes and hosts. */
import { expect, test } from "vitest";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { digestOf } from "../../../lib/dataplane/digest.js";
import { validateDocument } from "../../../lib/documents/schema.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import { HOST_ITEMS } from "../../../lib/projection/host-item-codec.js";
import type { ItemCodec } from "../../../lib/projection/item-codec.js";
import { MUX_ITEMS } from "../../../lib/projection/mux-item-codec.js";
import { ananta } from "../../../proto/gen/wire.js";
import { decoded } from "../../kit/decoded.js";
import { Site } from "./fixture.js";

const MEMBERS = [{ dip: "10.0.0.1" }, { dip: "10.0.0.2" }];
const LIMITED = [{ dip: "10.0.0.1", maxConnections: 7 }, { dip: "10.0.0.2" }];

function object(kind: string, spec: object): ApplyObject {
  const checked = validateDocument({ apiVersion: "ananta/v1", kind, metadata: { name: "web" }, spec });
  if ("problems" in checked) throw new Error(JSON.stringify(checked.problems));
  return checked.ok;
}

function siteAt(level: number, rule: object = { protocol: "tcp", port: 80 }): Site {
  const site = new Site();
  site.bootstrap();
  site.apply({ kind: "raise-level", level });
  site.join("mux-1", "192.0.2.1");
  site.register("host-1", ["10.0.0.1", "10.0.0.2"]);
  const vip = object("Vip", {
    address: "198.51.100.1",
    scope: "internal",
    rules: [{ name: "a", pool: "web", ...rule }],
  });
  site.configure(object("BackendPool", { members: MEMBERS }), vip);
  return site;
}

const received = <Item>(codec: ItemCodec<Item>, items: Iterable<Item>): readonly Item[] =>
  codec.decode(decoded(ananta.v1.ProjectionUpdate, codec.encode({}, [...items]))).upserts;

/** The fields as MUXes and the host decode them. */
function seen({ muxView, hostViews }: Site) {
  const ofHost = [...hostViews.values()].flatMap((view) => received(HOST_ITEMS, view.values()));
  return {
    pool: received(MUX_ITEMS, muxView.values()).find((item) => item.kind === "pool")?.dispatch,
    rule: ofHost.find((item) => item.kind === "rule")?.dispatch,
    limits: ofHost.flatMap((item) => (item.kind === "owner" ? (item.maxConnections ?? []) : [])),
  };
}

test.each([
  [{ redispatch: false }, undefined, []],
  [{ singleActive: "available", members: LIMITED }, undefined, []],
  [{ redispatch: false, members: LIMITED }, {}, [7]],
  [{ members: LIMITED }, { redispatch: true }, [7]],
  [{ redispatch: false, slowStartSeconds: 30 }, { slowStartSeconds: 30 }, []],
  [{ balance: "leastConnections" }, { redispatch: true, leastConnections: true }, []],
])("a change to %j reaches MUXes and hosts", (fields, dispatch, limits) => {
  const site = siteAt(LEVEL_OF.dispatch);
  site.configure(object("BackendPool", { members: MEMBERS, ...fields }));
  expect(seen(site)).toEqual({ pool: dispatch, rule: dispatch, limits });
});

test("an existing pool gets redispatch when the level is raised", () => {
  const site = siteAt(LEVEL_OF.dispatch - 1);
  expect(seen(site)).toEqual({ limits: [] });
  site.apply({ kind: "raise-level", level: LEVEL_OF.dispatch });
  expect(seen(site)).toEqual({ pool: { redispatch: true }, rule: { redispatch: true }, limits: [] });
});

test("the host of a backup gets the pool's tables when the level is raised", () => {
  const site = siteAt(LEVEL_OF.tablesAhead - 1);
  site.register("host-2", ["10.0.0.3"]);
  site.configure(object("BackendPool", { members: [...MEMBERS, { dip: "10.0.0.3", role: "backup" }] }));
  const haveTables = () =>
    [...site.hostViews.values()].map((view) => [...view.values()].some(({ kind }) => kind === "table"));
  expect(haveTables()).toEqual([true, false]);
  site.apply({ kind: "raise-level", level: LEVEL_OF.tablesAhead });
  expect(haveTables()).toEqual([true, true]);
});

test("hosts return no SYN of a rule for all ports", () => {
  expect(seen(siteAt(LEVEL_OF.dispatch, { protocol: "all", port: 0 })).rule).toBeUndefined();
});

test("a receiver that drops the fields computes the same digests", () => {
  const digests = (fields: object) => {
    const site = siteAt(LEVEL_OF.dispatch);
    site.configure(object("BackendPool", fields));
    const views = [site.muxView, ...site.hostViews.values()];
    return views.map((view) => [...view].map(([key, item]) => digestOf(key, item)));
  };
  const plain = digests({ members: MEMBERS, redispatch: false });
  expect(digests({ members: LIMITED, balance: "leastConnections" })).toEqual(plain);
});
