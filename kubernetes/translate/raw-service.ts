/** [pure] The fields of a Service that the controller reads, in the format of the API server. */
import type { Labels } from "../../lib/objects/label-selector.js";
import type { Resource } from "../api/reflector.js";

export interface Ingress {
  readonly ip?: string;
  readonly ipMode?: string;
  readonly ports?: readonly { readonly port: number; readonly protocol: string; readonly error?: string }[];
}

export interface Condition {
  readonly type: string;
  readonly status: string;
  readonly reason: string;
  readonly message: string;
  readonly lastTransitionTime: string;
}

export interface RawService extends Resource {
  readonly spec: {
    readonly type?: string;
    readonly loadBalancerClass?: string;
    readonly loadBalancerIP?: string;
    readonly loadBalancerSourceRanges?: readonly string[];
    readonly externalIPs?: readonly string[];
    readonly trafficDistribution?: string;
    readonly ipFamilies?: readonly string[];
    readonly ipFamilyPolicy?: string;
    readonly selector?: Labels;
    readonly ports?: readonly {
      readonly protocol: "TCP" | "UDP" | "SCTP";
      readonly port: number;
      readonly name?: string;
      readonly nodePort?: number;
      readonly targetPort?: number | string;
      readonly appProtocol?: string;
    }[];
    readonly externalTrafficPolicy?: string;
    readonly healthCheckNodePort?: number;
    readonly sessionAffinity?: string;
    readonly sessionAffinityConfig?: { readonly clientIP?: { readonly timeoutSeconds?: number } };
  };
  readonly status?: {
    readonly loadBalancer?: { readonly ingress?: readonly Ingress[] };
    readonly conditions?: readonly Condition[];
  };
}
