import { expect, it } from "vitest";
import type { NetworkView } from "../../lib/linux/network/network-view.js";
import { declaredInterfaces } from "../../mux/io/declared-interfaces.js";

const BRIDGE = 2;

it.each([
  ["no port", [], []],
  ["containers and virtual machines", ["veth", "tun"], []],
  ["a NIC", ["tun", ""], ["172.18.0.1/16"]],
  ["a VLAN", ["vlan"], ["172.18.0.1/16"]],
])("the subnets of a bridge with %s", (_, ports, subnets) => {
  const links = ["", "bridge", ...ports].map((kind, at) => {
    return { index: at + 1, name: `link${at + 1}`, kind, mac: "02:00:00:00:00:01", master: at < BRIDGE ? 0 : BRIDGE };
  });
  const view = {
    links,
    linkAt: (index: number) => links[index - 1],
    addressesAt: (index: number) =>
      index === BRIDGE ? [{ address: "172.18.0.1", prefixLength: 16, isGlobal: true }] : [],
  } as unknown as NetworkView;
  expect(declaredInterfaces(view, links[0]!, []).flatMap(({ addresses }) => addresses)).toEqual(subnets);
});
