/** Fault causes that `ananta scope` reports, each with its hop on the path and a remedy. */
import { REMEDIES } from "../../lib/objects/member-cause.js";

/** Parts of the path in the order of a client's packets. */
export type Hop =
  | "client"
  | "network before the MUXes"
  | "MUX"
  | "network between MUX and host"
  | "host"
  | "machine"
  | "network behind the host"
  | "unknown";

interface CauseFacts {
  readonly hop: Hop;
  /** True: the load balancer and its configuration are in order. The fault is in the backend or behind it. */
  readonly isBehind: boolean;
  readonly remedy: string;
}

const cause = (hop: Hop, remedy: string, isBehind = false): CauseFacts => ({ hop, isBehind, remedy });

export const CAUSES = {
  "no-vip": cause("client", "check the address: `ananta vip show -A` lists all VIPs"),
  "not-sent": cause(
    "client",
    "look at this machine: its route to the VIP (`ip route get ADDRESS`), its own firewall, and its free ports",
  ),
  "not-announced": cause("MUX", "`ananta describe vip NAME` shows since when and why"),
  "wrong-vip-port": cause("client", "use a port that the VIP serves, or add a rule for this one"),
  "own-member": cause("client", REMEDIES["own-member"]),
  "no-members": cause("MUX", "add members to the pool"),
  "no-host": cause("host", REMEDIES["no-host"]),
  "no-carrier": cause("host", REMEDIES["no-carrier"]),
  "host-silent": cause("host", REMEDIES["host-silent"]),
  "out-of-service": cause("MUX", REMEDIES["out-of-service"]),
  "members-full": cause(
    "host",
    "add members, or raise their `maxConnections`: `ananta top` shows the open connections",
  ),
  "security-group": cause("host", REMEDIES["security-group"]),
  "wrong-backend-port": cause("machine", REMEDIES["wrong-backend-port"]),
  "not-listening": cause("machine", REMEDIES["not-listening"]),
  "probe-blocked": cause("host", REMEDIES["probe-blocked"]),
  "probe-down": cause("machine", REMEDIES["probe-down"]),
  "probe-pending": cause("host", REMEDIES["probe-pending"]),
  "command-failed": cause("machine", REMEDIES["command-failed"]),
  "accept-queue-full": cause("machine", REMEDIES["accept-queue-full"], true),
  "machine-silent": cause("machine", REMEDIES["machine-silent"], true),
  "service-resets": cause("machine", "look at the log of the service: it accepts connections and resets them", true),
  "mux-lost": cause(
    "MUX",
    "start it again; the router sends its connections to the other MUXes when its BGP session ends, and they go on",
  ),
  "no-outbound-vip": cause("MUX", "name a pool of the backend in `outbound` of a VIP"),
  "snat-ports-exhausted": cause(
    "host",
    "`ananta snat usage --dip DIP` shows its ports: raise `maxPorts` of the VIP, or reuse connections to the same server",
  ),
  "mux-silent": cause("MUX", "`ananta status` shows the MUX; routers stop using it when its BGP session ends"),
  "not-arrived": cause(
    "network before the MUXes",
    "no MUX has seen the connection: check routes and firewalls from the client to the VIP",
  ),
  "foreign-answer": cause(
    "network before the MUXes",
    "find the server or proxy that answers: check the address, and the routes and neighbour tables on the path to it",
  ),
  "lost-before-host": cause(
    "network between MUX and host",
    "the host has not seen the connection: check that the tunnel passes between MUXes and hosts (UDP port 4754, or IP-in-IP: protocols 4 and 41)",
  ),
  "no-route": cause("network behind the host", REMEDIES["no-route"]),
  "answers-lost": cause(
    "network behind the host",
    "the backend has replied: replies go from the host to the router, not through a MUX. Check that path, and firewalls " +
      "that expect both directions",
  ),
  unknown: cause("unknown", "try again; `ananta flow explain` shows the path of one connection"),
} as const satisfies Readonly<Record<string, CauseFacts>>;

export type Cause = keyof typeof CAUSES;
