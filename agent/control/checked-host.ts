/** Adapts the agent's parts to `CheckedHost`, which answers `ananta scope` and `ananta flow why`. */
import { familyOf } from "../../lib/core/address.js";
import { eachPort } from "../../lib/core/rule-ports.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import type { Clock } from "../../lib/runtime/env.js";
import type { DipConfig } from "../config.js";
import type { AgentDataplane } from "../dataplane/agent-dataplane.js";
import type { Health } from "../health/health.js";
import { servedPorts } from "../health/check-paths.js";
import type { SocketView } from "../kernel/network/backend-sockets.js";
import type { CheckedHost } from "./flow-checks.js";
import type { ServedTables } from "./served-tables.js";

const NO_SOCKETS: SocketView = {
  hiddenBecause: "the backends of a built-in network are simulated",
  sockets: [],
  listenOverflows: 0,
};

const NO_AGENT: SocketView = { ...NO_SOCKETS, hiddenBecause: "the backend has no agent" };

interface Parts {
  readonly clock: Clock;
  readonly dataplane: AgentDataplane;
  readonly health: Health;
  readonly tables: ServedTables;
  /** Returns a backend's listening sockets. Undefined: this host cannot inspect its backends. */
  readonly socketsOf: ((dip: DipConfig) => Promise<SocketView>) | undefined;
}

export const checkedHost = ({ clock, dataplane, health, tables, socketsOf }: Parts): CheckedHost => ({
  admissionOf: (dipId, tuple) => dataplane.admissionOf(dipId, tuple),
  packetsOf: (tuple, dipId) => dataplane.packetsOf(tuple, dipId),
  healthHistoryOf: (dipId) => health.changesOf(dipId, clock.nowMs()),
  packetsOfDip: (dipId) => dataplane.telemetry.counters().dips.get(dipId)?.packets ?? 0,
  socketsOf: (dipId) => {
    if (dataplane.dipItem(dipId)?.memberId !== undefined) return Promise.resolve(NO_AGENT);
    const dip = tables.backend(dipId);
    if (dip === null || socketsOf === undefined) return Promise.resolve(NO_SOCKETS);
    return socketsOf(dip);
  },
  ipv4PortsOf: (dipId) => {
    const items = [...dataplane.tables.items()].filter((item) => item.kind === "endpoint");
    const served = items.filter((item) => dataplane.backendOf(item.dipId) === dipId && item.protocol === PROTOCOL_TCP);
    const ofIpv4 = served.filter(({ vip }) => familyOf(vip) === "ipv4");
    return new Set(ofIpv4.flatMap(({ dipPort, endPort }) => eachPort({ port: dipPort, endPort })));
  },
  checkPort: (dipId, port) =>
    health.checkPort(dipId, port, servedPorts(dataplane.tables.items(), dipId, port), clock.nowMs()),
});
