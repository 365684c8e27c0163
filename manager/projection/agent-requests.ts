/**
 * Serves the SNAT requests on the stream of one Host Agent.
 *
 *   requests -> window of their tenant (stream-windows.ts) -> checks -> the leader's SNAT stage -> answers
 */
import type { DipId, HostId, LogIndex } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { LEVEL_OF, needsLevel } from "../../lib/core/feature-level.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ServedStream } from "../../lib/runtime/env.js";
import { encodeBlock } from "../../lib/projection/range-block.js";
import type { ReplicaView } from "../replica-view.js";
import type { SubmittedCommand } from "../state/commands/commands.js";
import type { CommandResult } from "../state/commands/results.js";
import { checkOrigin } from "./origin.js";
import { checkCount, snatCommand } from "./snat-requests.js";
import { StreamWindows } from "./stream-windows.js";
import type { TenantTurns } from "./tenant-turns.js";
import type { Step } from "./turns.js";

type Answer = ananta.v1.SnatAnswer.$Properties;
type Stream = Pick<ServedStream<ananta.v1.ManagerToAgent.$Properties, unknown>, "send" | "setPaused">;

/**
 * Deadline of a request in ms: about the time after which a connection that waits for a port gives up. Its first packet
 * is held for 3 s.
 */
const REQUEST_DEADLINE_MS = 5_000;
const REQUESTS_PER_MESSAGE_MAX = 4_096;
/** Maximum number of windows that one message asks for: one per tenant, of which a host has no more than DIPs. */
const WINDOWS_PER_MESSAGE_MAX = 1_024;
/** Name of the window for requests that name a DIP of another host, or none. */
const NO_TENANT = "";

/** Process of a host as registered in the log. */
export interface RegisteredHost {
  readonly hostId: HostId;
  readonly incarnation: number;
}

interface HostRequest {
  readonly host: RegisteredHost;
  readonly request: ananta.v1.SnatRequest;
  readonly isOwnDip: boolean;
}

interface Answers {
  readonly answers: Answer[];
  readonly windows: ananta.v1.SnatWindow.$Properties[];
}

export interface AgentRequestsOptions {
  readonly replica: ReplicaView;
  readonly tenantTurns: TenantTurns;
  readonly answerSoon: (step: Step) => void;
}

export class AgentRequests {
  readonly #stream: Stream;
  readonly #options: AgentRequestsOptions;
  readonly #windows: StreamWindows<HostRequest>;
  /** Message that is sent in a later event-loop iteration; null: none. */
  #next: Answers | null = null;
  #isOver = false;

  constructor(stream: Stream, options: AgentRequestsOptions) {
    this.#stream = stream;
    this.#options = options;
    this.#windows = new StreamWindows(options.replica.env.clock, options.tenantTurns, {
      submit: (request, answered) => this.#submit(request, answered),
      refuse: (request, tenant, retryAfterMs) => this.#refuse(request, tenant, retryAfterMs),
      resize: (tenant, size) => this.#nextMessage().windows.push({ tenant, size }),
      setPaused: (isPaused) => stream.setPaused(isPaused),
    });
  }

  /** Throws INVALID_ARGUMENT for a message with too many items. */
  receive(host: RegisteredHost, { requests, wantedWindows }: ananta.v1.SnatRequests): void {
    checkCount(requests, REQUESTS_PER_MESSAGE_MAX, "requests");
    checkCount(wantedWindows, WINDOWS_PER_MESSAGE_MAX, "wanted_windows");
    const { state } = this.#options.replica;
    const dips = state.host(host.hostId)?.dips ?? [];
    for (const request of requests) {
      const dip = dips.includes(request.dipId as DipId) ? state.dip(request.dipId as DipId) : null;
      this.#windows.receive(dip?.tenant ?? NO_TENANT, { host, request, isOwnDip: dip !== null });
    }
    if (wantedWindows.length === 0) return;
    // A host may ask for larger windows only for tenants that have a DIP on it.
    const tenants = new Set(dips.map((dipId) => state.dip(dipId)?.tenant));
    for (const { tenant, size } of wantedWindows) if (tenants.has(tenant)) this.#windows.want(tenant, size);
  }

  close(): void {
    this.#isOver = true;
    this.#windows.close();
  }

  #submit(hostRequest: HostRequest, answered: (isExecuted: boolean) => void): void {
    let outcome: Promise<CommandResult>;
    try {
      outcome = this.#options.replica.submit(
        checked(hostRequest, this.#options.replica.state.featureLevel),
        REQUEST_DEADLINE_MS,
      );
    } catch (caught) {
      const { code, message, facts } = AnantaError.from(caught);
      outcome = Promise.resolve({ ok: false, code, message, facts, index: 0 as LogIndex });
    }
    void outcome.then((result) => {
      this.#nextMessage().answers.push(answerOf(hostRequest.request.origin?.sequence ?? 0, result));
      answered(result.index > 0);
    });
  }

  #refuse(hostRequest: HostRequest, tenant: string, retryAfterMs: number): void {
    const { session = "", sequence = 0 } = hostRequest.request.origin ?? {};
    // A refusal means "not executed". The retry of an executed request must get its stored answer from the leader.
    if (this.#options.replica.state.decisionOn({ session, sequence }).kind === "answered") {
      this.#submit(hostRequest, () => undefined);
      return;
    }
    const reason = `the request is beyond the window of tenant "${tenant}"; retry after ${retryAfterMs} ms`;
    this.#nextMessage().answers.push({ sequence, code: "STAGE_OVERLOADED", reason, retryAfterMs });
  }

  /** Answers and window sizes of one event-loop iteration are sent in one message. Hosts are served in order. */
  #nextMessage(): Answers {
    if (this.#next !== null) return this.#next;
    const next: Answers = { answers: [], windows: [] };
    this.#next = next;
    this.#options.answerSoon(() => {
      this.#next = null;
      if (!this.#isOver) this.#stream.send({ answers: next });
      return true;
    });
    return next;
  }
}

/** Throws INVALID_ARGUMENT or PERMISSION_DENIED, or FAILED_PRECONDITION for a field of a higher feature level. */
function checked({ host, request, isOwnDip }: HostRequest, level: number): SubmittedCommand {
  const origin = checkOrigin(request.origin);
  const command = snatCommand(host, request);
  if ("groupId" in command && level < LEVEL_OF.destinations)
    needsLevel("allocate.group_id", LEVEL_OF.destinations, level);
  // Checked before the leader queues the request: it queues by DIP, so a request for another host's DIP would delay
  // that DIP's real requests.
  if (!isOwnDip) throw new AnantaError("PERMISSION_DENIED", `dip_id: ${command.dipId} is not a DIP of this host`);
  return { origin, command };
}

function answerOf(sequence: number, result: CommandResult): Answer {
  const { index } = result;
  if (result.ok)
    return {
      sequence,
      index,
      blocks: result.value.kind === "snat-allocated" ? result.value.blocks.map(encodeBlock) : [],
    };
  const retryAfterMs = Number(result.facts["retryAfterMs"] ?? 0);
  return { sequence, index, code: result.code, reason: result.message, retryAfterMs };
}
