/**
 * Connections that always have a segment on the way are reset at both ends, too. Their ends ignore a reset whose number
 * is that of an earlier segment.
 */
import { expect, it } from "vitest";
import { line } from "../../sandbox/endpoints/identity-server.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { OPERATOR_RESET_FLOWS } from "../../manager/api/methods.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const [GOING, STAYING] = ["10.0.1.1", "10.0.2.1"];
const CONNECTIONS = 16;
const web = (...dips: readonly string[]): ReturnType<typeof poolObject> =>
  poolObject("web", dips, { drainTimeoutSeconds: 1 });

/** Opens connections that send their next request with each answer. Returns the list of their ends. */
function openBusy(site: WholeSite): readonly string[] {
  const ends: string[] = [];
  const { address, port } = destination(VIP, 80);
  const request = line("again");
  for (const client of site.clients)
    client.connect(
      address,
      port,
      {
        connected: (connection) => connection.send(request),
        received: (connection) => connection.send(request),
        ended: (_, how) => ends.push(how),
      },
      site.nowMs,
    );
  return ends;
}

it.each([
  {
    cause: "an operator",
    end: async (site: WholeSite) => {
      await site.managers.call(1, OPERATOR_RESET_FLOWS, { dip: GOING });
      await site.advance(100);
    },
  },
  {
    cause: "the end of a drain",
    end: async (site: WholeSite) => {
      await site.apply(web(STAYING));
      await site.advance(2_500);
    },
  },
])("$cause resets busy connections at both ends", async ({ cause, end }) => {
  const site = await WholeSite.start(
    { name: `busy resets: ${cause}`, hosts: [[GOING], [STAYING]], muxes: 2, clients: CONNECTIONS },
    web(GOING),
    vipObject("web", VIP, { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)] }),
  );
  const ends = openBusy(site);
  await site.advance(50);
  expect(site.backend(1).connectionCount).toBe(CONNECTIONS);

  await end(site);
  expect(ends).toEqual(Array.from({ length: CONNECTIONS }, () => "reset"));
  expect(site.backend(1).connectionCount, "the backend was reset, too").toBe(0);
  expect(site.agents[0]?.dataplane.openConnections(), "no flow has begun again").toBe(0);
  await site.stop();
});
