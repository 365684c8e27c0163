/** `cluster-dns KUBECONFIG ADDRESS` stands in for CoreDNS: it answers SERVICE.NAMESPACE.svc.cluster.local with IPv4. */
import { createSocket } from "node:dgram";
import { decode, encode } from "dns-packet";
import { HttpsApi } from "../../../kubernetes/api/https-api.js";

const NAME_ERROR = 3;
const [kubeconfig = "", address = ""] = process.argv.slice(2);
const api = await HttpsApi.open(kubeconfig);

async function addressOf(name: string): Promise<string | null> {
  const [, service, namespace] = /^([a-z0-9-]+)\.([a-z0-9-]+)\.svc\.cluster\.local$/.exec(name) ?? [];
  if (service === undefined) return null;
  return api.request("GET", `/api/v1/namespaces/${namespace}/services/${service}`).then(
    (found) => (found as { spec: { clusterIP: string } }).spec.clusterIP,
    () => null,
  );
}

const socket = createSocket("udp4", (bytes, from) => {
  const { id, questions = [] } = decode(bytes);
  const { name = "", type } = questions[0] ?? {};
  void addressOf(name).then((data) => {
    const answers = data !== null && type === "A" ? [{ type, name, ttl: 5, data }] : [];
    const flags = 0x0480 | (data === null ? NAME_ERROR : 0); // authoritative, with recursion
    socket.send(encode({ id, type: "response", flags, questions, answers }), from.port, from.address);
  });
});
socket.bind(53, address);
