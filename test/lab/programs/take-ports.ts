/** `take-ports HOST PORTS DIP...` registers a host with these DIPs, and requests this number of TCP ports for each. */
import { randomBytes } from "node:crypto";
import { connect } from "../../../lib/client/index.js";
import { snat } from "../../../lib/client/methods.js";

const [host = "", ports = "", ...dips] = process.argv.slice(2);
const endpoints = process.env["ANANTA_ENDPOINTS"]?.split(",") ?? [];
const client = connect({ endpoints, certificates: process.env["ANANTA_CERTIFICATES"] });

const bootId = randomBytes(16).toString("hex");
const { response } = await client.change(snat.register, { host, bootId, dips: dips.map((address) => ({ address })) });
const { incarnation } = response;
for (const dip of dips)
  await client.change(snat.allocate, { host, incarnation, dip, protocol: 6, ports: Number(ports) });
client.close();
