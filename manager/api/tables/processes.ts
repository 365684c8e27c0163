/** Methods for the processes of the site: hosts, MUXes and other replicas. */
import { ananta } from "../../../proto/gen/wire.js";
import { checkOwnName } from "../access/own-requests.js";
import type { AnyAccess, Caller } from "../access/rights.js";
import { askCaptures } from "../captures/capture-service.js";
import { askTraffic } from "../traffic/ask-hosts.js";
import { rowsOf } from "./table.js";

/** Part of a message in which the sender names itself. */
interface Hello {
  readonly hello?: { readonly identity?: { readonly node?: string | null } | null } | null;
}

const ownHello =
  (does: string) =>
  ({ hello }: Hello, caller: Caller): void => {
    if (hello) checkOwnName(caller, hello.identity?.node ?? "", does);
  };

export const AGENT_ROWS = rowsOf(ananta.v1.AgentService, {
  follow: {
    does: "follow the view of a host",
    rights: { host: "own" },
    own: ownHello("act as host"),
    handle: ({ agentStreams }, stream) => agentStreams.open(stream),
  },
});

export const MUX_ROWS = rowsOf(ananta.v1.MuxService, {
  follow: {
    does: "follow the view of the MUXes",
    rights: { mux: "own" },
    own: ownHello("act as MUX"),
    handle: ({ muxStreams }, stream) => muxStreams.open(stream),
  },
});

export const REPLICA_ROWS = rowsOf(ananta.v1.ReplicaService, {
  forward: {
    does: "forward requests to the leader",
    rights: { manager: "own" },
    own: ownHello("speak as replica"),
    handle: ({ followers }, stream) => followers.open(stream),
  },
  askCaptures: { does: "ask MUXes and hosts about captures", rights: { manager: "all" }, handle: askCaptures },
  askTraffic: { does: "ask hosts about traffic", rights: { manager: "all" }, handle: askTraffic },
  confirmTicket: {
    does: "confirm requests that a replica has passed on",
    rights: { manager: "all" },
    handle: ({ tickets }, { ticket }) => Promise.resolve({ valid: tickets.isValid(ticket) }),
  },
  echo: { does: "test its path to a replica", rights: { manager: "all" }, handle: (_, sent) => Promise.resolve(sent) },
});

/** Rights to the methods that `manager/raft/` serves on its own port, with its own codec. */
export const RAFT_ACCESS: readonly AnyAccess[] = ["Control", "Bulk", "Probe"].map((method) => ({
  name: `RaftTransport.${method}`,
  does: "send Raft messages",
  rights: { manager: "own" },
  own: ({ frame, from }: { frame?: ananta.raft.v1.Frame.$Properties; from?: number }, caller: Caller) => {
    const sender = frame?.hello ? (frame.hello.from ?? 0) : from;
    if (sender !== undefined) checkOwnName(caller, String(sender), "speak as replica");
  },
}));
