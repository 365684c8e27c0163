/** [pure] The result of translating another load balancer's configuration. */
import type { ChartPools } from "../pods/chart-pools.js";
import type { Workload } from "./workloads.js";

export interface Router {
  readonly address: string;
  readonly asn: number;
  readonly passwordSecret?: { readonly name: string };
}

export interface BgpRoutes {
  readonly kind: "bgp";
  readonly asn: number;
  readonly routers: readonly Router[];
  readonly holdTimeSeconds?: number;
  readonly localPreference?: number;
  readonly bfd?: { readonly intervalMs: number; readonly multiplier: number };
}

export interface Translation {
  /** Name of the load balancer. */
  readonly source: "MetalLB" | "kube-vip";
  readonly pools: ChartPools;
  /** Null: layer 2. */
  readonly routes: BgpRoutes | null;
  /** The pods that announce today, as far as they were read. */
  readonly speakers: readonly Workload[];
}

/** Collects what a person must read before the move. */
export class Findings {
  readonly withoutEquivalent = new Set<string>();
  readonly toDo = new Set<string>();

  lacks(subject: string, effect: string): void {
    this.withoutEquivalent.add(`${subject}: ${effect}`);
  }

  /** Adds the to-do of creating the Secret `name` from the output of the command `from`. Returns its reference. */
  copyPassword(name: string, from: string): Pick<Router, "passwordSecret"> {
    this.toDo.add(`${from} | kubectl create secret generic ${name} --namespace ananta --from-file password=/dev/stdin`);
    return { passwordSecret: { name } };
  }
}

/** Placeholder for the `from` of `copyPassword`, if the user must type the password because no command prints it. */
export const TYPED_PASSWORD = "printf %s 'PASSWORD'";

/** Returns the command that prints a key of a Secret. */
export const passwordIn = (namespace: string, { name, key }: { readonly name: string; readonly key: string }): string =>
  `kubectl get secret ${name} --namespace ${namespace} -o 'jsonpath={.data.${key.replaceAll(".", "\\.")}}' | base64 --decode`;
