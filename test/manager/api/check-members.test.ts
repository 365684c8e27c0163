/** Members that `ananta scope` asks about a flow. */
import { expect, test } from "vitest";
import type { Port } from "../../../lib/core/brands.js";
import { edge } from "../edge.js";
import { apiOf } from "../edge-api.js";
import { pool, vip } from "../state/fixture.js";

test("a port of inbound NAT leads to the backend and port of its protocol's rule", async () => {
  const scene = edge();
  const { site } = scene;
  site.join("mux-1", "192.0.2.1");
  site.register("host-1", ["10.0.0.1", "10.0.0.2"]);
  const ports = "50000-50009";
  site.configure(
    pool("shells", ["10.0.0.1"]),
    pool("phones", ["10.0.0.2"]),
    vip("both", "198.51.100.1", {
      spec: {
        inboundNat: [
          { name: "ssh", protocol: "tcp", ports, pool: "shells", backendPort: 22 as Port },
          { name: "voice", protocol: "udp", ports, pool: "phones", backendPort: 5060 as Port },
        ],
      },
    }),
  );
  const { operator } = apiOf(scene);
  const askedFor = async (protocol: 6 | 17) => {
    const ends = { source: "203.0.113.9", sourcePort: 40_000, destination: "198.51.100.1", destinationPort: 50_000 };
    const answer = await operator.checkMembers({ flow: { protocol, ...ends }, onlyHere: true });
    return [answer.rule, ...(answer.members ?? []).map(({ dip }) => dip)];
  };
  expect(await askedFor(6)).toEqual(["ssh", "10.0.0.1"]);
  expect(await askedFor(17)).toEqual(["voice", "10.0.0.2"]);
});
