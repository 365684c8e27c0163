/** Files and commands of a small control plane: etcd and the API server, with one certificate and one token. */
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";

export interface ControlPlaneOptions {
  readonly folder: string;
  /** The only address at which the API server listens. */
  readonly address: string;
  /** First of three ports: that of the API server. etcd has the others, on loopback. */
  readonly port: number;
}

export interface ControlPlane {
  /** Path of a kubeconfig with all rights. */
  readonly kubeconfig: string;
  /** Path of the certificate, which is its own CA. */
  readonly certificate: string;
  readonly etcd: readonly string[];
  readonly apiServer: readonly string[];
}

export const SERVICE_NETWORKS = "10.96.0.0/16,fd00:96::/112";
const API_SERVICE = "10.96.0.1";

/** Writes the files, and returns the commands. */
export function controlPlane({ folder, address, port }: ControlPlaneOptions): ControlPlane {
  const [key, certificate, tokens, kubeconfig] = ["api.key", "api.crt", "tokens.csv", "kubeconfig"].map((name) =>
    join(folder, name),
  ) as [string, string, string, string];
  const request = "req -x509 -newkey rsa:2048 -nodes -days 7 -subj /O=system:masters/CN=lab".split(" ");
  const names = `subjectAltName=IP:${address},IP:${API_SERVICE}`;
  execFileSync("openssl", [...request, "-addext", names, "-keyout", key, "-out", certificate], { stdio: "ignore" });
  const token = randomBytes(16).toString("hex");
  writeFileSync(tokens, `${token},admin,admin,system:masters\n`, { mode: 0o600 });
  const config = {
    apiVersion: "v1",
    kind: "Config",
    "current-context": "lab",
    clusters: [
      { name: "lab", cluster: { server: `https://${address}:${port}`, "certificate-authority": certificate } },
    ],
    users: [{ name: "lab", user: { token } }],
    contexts: [{ name: "lab", context: { cluster: "lab", user: "lab" } }],
  };
  writeFileSync(kubeconfig, JSON.stringify(config), { mode: 0o600 });
  const store = `http://127.0.0.1:${port + 1}`;
  const etcd = {
    "data-dir": join(folder, "etcd"),
    "unsafe-no-fsync": true,
    "log-level": "warn",
    "listen-client-urls": store,
    "advertise-client-urls": store,
    "listen-peer-urls": `http://127.0.0.1:${port + 2}`,
  };
  const apiServer = {
    "etcd-servers": store,
    "bind-address": address,
    "advertise-address": address,
    "secure-port": port,
    // A loopback address cannot be the endpoint of the Service "kubernetes".
    "endpoint-reconciler-type": address.startsWith("127.") ? "none" : "lease",
    "tls-cert-file": certificate,
    "tls-private-key-file": key,
    "token-auth-file": tokens,
    "authorization-mode": "RBAC",
    "service-account-issuer": "lab",
    "service-account-key-file": certificate,
    "service-account-signing-key-file": key,
    "service-cluster-ip-range": SERVICE_NETWORKS,
    "service-node-port-range": "20000-32767",
    "kubelet-preferred-address-types": "InternalIP",
    "kubelet-client-certificate": certificate,
    "kubelet-client-key": key,
  };
  return {
    kubeconfig,
    certificate,
    etcd: ["etcd", ...flags(etcd)],
    apiServer: ["kube-apiserver", ...flags(apiServer)],
  };
}

export const flags = (values: Readonly<Record<string, string | number | boolean>>): readonly string[] =>
  Object.entries(values).map(([name, value]) => `--${name}=${value}`);
