import { expect, it } from "vitest";
import { HostTunnel } from "../../../mux/hosts/host-tunnel.js";
import { BOTH_FORMATS, GRE_IN_UDP, IP_IN_IP, type TunnelFormat } from "../../../lib/packet/tunnel.js";

/** Sends probes in UDP, of which the network carries `carried`. Returns the number of twins. */
function probe(tunnel: HostTunnel, count: number, carried: readonly TunnelFormat[]): number {
  let twins = 0;
  for (let sequence = 1; sequence <= count; sequence++) {
    const hasTwin = tunnel.wantsTwin(sequence);
    tunnel.probed(hasTwin);
    if (hasTwin) twins++;
    for (const format of carried) if (hasTwin || format === GRE_IN_UDP) tunnel.answered(format, 0);
  }
  return twins;
}

it.each<[string, TunnelFormat[], number]>([
  ["both formats, UDP first", [GRE_IN_UDP, IP_IN_IP], BOTH_FORMATS],
  ["both formats, IP-in-IP first", [IP_IN_IP, GRE_IN_UDP], BOTH_FORMATS],
  ["only UDP", [GRE_IN_UDP], GRE_IN_UDP],
])("a host that answers in %s gets a twin with one probe in five", (_, carried, formats) => {
  const tunnel = new HostTunnel();
  probe(tunnel, 10, carried);
  expect(probe(tunnel, 100, carried)).toBe(20);
  expect(tunnel.formats).toBe(formats);
});

it("a host that answers nothing keeps its formats", () => {
  const tunnel = new HostTunnel();
  probe(tunnel, 10, [GRE_IN_UDP, IP_IN_IP]);
  probe(tunnel, 100, []);
  expect(tunnel.formats).toBe(BOTH_FORMATS);
});
