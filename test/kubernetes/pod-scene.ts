/** A scene whose agents have found some pods, and whose controller makes pods the DIPs. */
import { endpointServices } from "../../sandbox/endpoints/service-client.js";
import { parseAnswer } from "../../sandbox/endpoints/identity-server.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import type { Port } from "../../lib/core/brands.js";
import { address, destination } from "../site/whole-site.js";
import { type EndpointPlan, service, slice, SLICES } from "./resources.js";
import { Scene } from "./scene.js";

export const VIP = "203.0.113.10";

const pod = (uid: string, node: number, address: string) => ({ uid, node: `node${node}`, address });
export const A = pod("a", 1, "10.244.1.1");
export const A6 = pod("a", 1, "2001:db8:244::1");
export const B = pod("b", 2, "10.244.2.1");
export const C = pod("c", 2, "10.244.2.2");
export const D = pod("d", 2, "10.244.2.3");

/** A Service for the pods with the label app=NAME, without node ports. */
export const podService = (name: string, spec: object = {}, annotations: Readonly<Record<string, string>> = {}) =>
  service(
    name,
    { selector: { app: name }, ports: [{ protocol: "TCP", port: 80, targetPort: BACKEND_PORT }], ...spec },
    annotations,
  );

export async function startWithPods(name: string): Promise<Scene> {
  const backendOf = ({ uid: identity, address: dip }: typeof A) => ({
    dip,
    identity,
    locator: dip.includes(":") ? "10.244.1.6" : dip,
  });
  const scene = await Scene.start(name, undefined, [[A, A6].map(backendOf), [B, C, D].map(backendOf)]);
  await scene.startController("controller", { backends: "pods" });
  return scene;
}

/** Writes an EndpointSlice of a Service. `fields` replace those of the slice. */
export function putSlice(scene: Scene, of: string, endpoints: readonly EndpointPlan[], fields: object = {}, name = of) {
  const plain = slice(of, endpoints);
  const body = { ...plain, ...fields, metadata: { ...plain.metadata, name } };
  if (scene.api.all(SLICES).some(({ metadata }) => metadata.name === name)) scene.api.patch(`${SLICES}/${name}`, body);
  else scene.api.create(SLICES, body);
}

export async function setEndpoints(scene: Scene, of: string, endpoints: readonly EndpointPlan[]): Promise<void> {
  putSlice(scene, of, endpoints);
  await scene.settle();
}

/** Opens 40 connections, and returns the addresses of the backends that answer. They must see the client's address. */
export async function answering({ site }: Scene, vip = VIP, port = 80): Promise<readonly string[]> {
  const sources = vip.includes(":") ? site.clientsIpv6 : site.clients;
  const flows = site.flows({ flows: 40, sources, destinations: [destination(vip, port)] });
  await site.untilOpen(flows, 40);
  site.remove(flows);
  return [...flows.statistics().spread.keys()].sort();
}

/** Tries one connection: "open", "refused" or "silent". */
export async function tryConnection(scene: Scene, client = 0): Promise<string> {
  const services = endpointServices([scene.site.clients[client]!], scene.site.world.env("fabric").clock);
  return (await scene.run(services.connect(VIP, 80, 500))).result;
}

/** Returns a function that sends a datagram from a fixed port. It tells who answers, or "refused" or "silent". */
export function udpClient({ site }: Scene, vip = VIP): () => Promise<string> {
  const client = (vip.includes(":") ? site.clientsIpv6 : site.clients)[0]!;
  const sourcePort = client.freeUdpPort();
  let result = "";
  client.listenUdp(sourcePort, (payload) => (result = parseAnswer(Buffer.from(payload).toString().trim())?.by ?? ""));
  client.onIcmp = () => (result = "refused");
  const tuple = { source: client.address, sourcePort, destination: address(vip), destinationPort: 53 as Port };
  return async () => {
    result = "silent";
    client.sendUdp(tuple, Buffer.from("hello"));
    await site.advance(100);
    return result;
  };
}
