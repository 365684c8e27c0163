/**
 * Detects pod networks that bypass netfilter. The agents can neither hold nor translate such packets, and cannot detect
 * the bypass themselves, so the controller reads the settings of Cilium and Calico.
 */
import { FORBIDDEN, hasStatus, type KubernetesApi, NOT_FOUND } from "../api/api.js";
import { type ControllerEnv, pause, persist } from "../pause.js";
import type { Problem } from "../translate/placement.js";

const CILIUM = ["kube-system", "cilium"].map((namespace) => `/api/v1/namespaces/${namespace}/configmaps/cilium-config`);
const CALICO = "/apis/crd.projectcalico.org/v1/felixconfigurations/default";
/** Time in ms between two readings. */
const ROUND_MS = 60_000;

interface Settings {
  readonly data?: Readonly<Record<string, string>>;
  readonly spec?: { readonly bpfEnabled?: boolean };
}

/** True if Cilium routes in eBPF, past netfilter. It does not if kube-proxy or iptables' masquerade is in use. */
function routesInBpf({ data = {} }: Settings): boolean {
  const isMasqueradeOff = (family: string): boolean =>
    data[`enable-${family}`] === "false" || data[`enable-${family}-masquerade`] === "false";
  return (
    ["true", "strict"].includes(data["kube-proxy-replacement"] ?? "") &&
    data["enable-host-legacy-routing"] !== "true" &&
    (data["enable-bpf-masquerade"] === "true" || ["ipv4", "ipv6"].every(isMasqueradeOff))
  );
}

/** Calls `changed` with each new result, until the signal ends it. */
export async function followBypass(
  env: ControllerEnv,
  api: KubernetesApi,
  signal: AbortSignal,
  changed: (problem: Problem | null) => void,
): Promise<void> {
  const read = (path: string): Promise<Settings> =>
    api.request("GET", path).then(
      (found) => found as Settings,
      (caught: unknown) => {
        if (hasStatus(caught, NOT_FOUND, FORBIDDEN)) return {};
        throw caught;
      },
    );
  const findRemedy = async (): Promise<string | null> => {
    for (const path of CILIUM) if (routesInBpf(await read(path))) return "set bpf.hostLegacyRouting=true in Cilium";
    return (await read(CALICO)).spec?.bpfEnabled === true ? "use a data plane of Calico other than eBPF" : null;
  };
  for (let known: string | null = null; !signal.aborted;) {
    const remedy = await persist(env, signal, "cannot read the settings of the pod network", findRemedy);
    const message = `the pod network bypasses netfilter, so pods do not leave with this address; ${remedy ?? ""}`;
    if (remedy !== known) changed(remedy === null ? null : { reason: "UnsupportedPodNetwork", message });
    known = remedy;
    await pause(env.clock, ROUND_MS, signal);
  }
}
