/** A netlink socket (netlink(7)), for requests to the kernel and for its notifications. */
import {
  NETLINK_HEADER_BYTES,
  netlinkMessages,
  type NetlinkMessage,
  NLM_F_ACK,
  NLM_F_DUMP,
  NLM_F_REQUEST,
  NLMSG_DONE,
  NLMSG_ERROR,
} from "./netlink-messages.js";
import {
  bind,
  checked,
  close,
  getsockopt,
  hasFailedWith,
  MSG_DONTWAIT,
  onReadable,
  recvfrom,
  sendto,
  setsockopt,
  socket,
} from "../system.js";

const AF_NETLINK = 16;
const SOCK_RAW = 3;
/** Maximum length in bytes of a datagram from the kernel. */
const BUFFER_BYTES = 65_536;

/** Maximum number of datagrams that one turn of the event loop reads. A full socket holds about 300. */
const READS_MAX = 1_024;
/** Flag on the messages of a dump during which the table changed: entries may be missing. */
const NLM_F_DUMP_INTR = 0x10;
const DUMP_ATTEMPTS = 5;
const SOL_SOCKET = 1;
const SO_MEMINFO = 55;
const SK_MEMINFO_DROPS = 8;
const SOL_NETLINK = 270;
const NETLINK_GET_STRICT_CHK = 12;

export const NETLINK_ROUTE = 0;
export const NETLINK_NETFILTER = 12;
export const NETLINK_GENERIC = 16;

export interface NetlinkRequest {
  readonly type: number;
  readonly flags?: number;
  readonly body: Uint8Array;
  /** Number of answers after which the rest of a dump stays unread. The socket must then be closed. */
  readonly answersMax?: number;
}

export class NetlinkError extends Error {
  /** Positive errno. */
  readonly errno: number;

  constructor(type: number, errno: number) {
    super(`netlink request ${type}: error ${errno}`);
    this.errno = errno;
  }
}

export class NetlinkSocket {
  readonly #fd: number;
  readonly #buffer = new Uint8Array(BUFFER_BYTES);
  #stopWaiting: (() => void) | null = null;
  #drops = 0;
  #isClosed = false;

  /** `groups` has the bits of the multicast groups whose messages the socket receives. */
  constructor(protocol: number, groups = 0) {
    this.#fd = checked("socket(AF_NETLINK)", socket(AF_NETLINK, SOCK_RAW, protocol));
    const address = new DataView(new ArrayBuffer(12)); // struct sockaddr_nl: family, padding, port, groups
    address.setUint16(0, AF_NETLINK, true);
    address.setUint32(8, groups, true);
    checked("bind(AF_NETLINK)", bind(this.#fd, address, 12));
  }

  /** Makes the kernel heed the header and the attributes of a request for a dump, which it otherwise ignores. */
  checkStrictly(): void {
    checked("setsockopt(AF_NETLINK)", setsockopt(this.#fd, SOL_NETLINK, NETLINK_GET_STRICT_CHK, Int32Array.of(1), 4));
  }

  /**
   * Sends a request and returns the answers, which the kernel sends at once. Throws `NetlinkError` if the kernel
   * refuses.
   */
  ask(request: NetlinkRequest): readonly NetlinkMessage[] {
    const answers = this.#ask(request);
    if (typeof answers === "number") throw new NetlinkError(request.type, answers);
    return answers;
  }

  /** As `ask`, but returns null if the kernel refuses. */
  tryAsk(request: NetlinkRequest): readonly NetlinkMessage[] | null {
    const answers = this.#ask(request);
    return typeof answers === "number" ? null : answers;
  }

  /** Returns the answers, or the errno of a refusal. */
  #ask(request: NetlinkRequest): readonly NetlinkMessage[] | number {
    for (let attempt = 1; ; attempt++) {
      const answers = this.#askOnce(request);
      if (typeof answers === "number" || answers.length === request.answersMax) return answers;
      if (attempt === DUMP_ATTEMPTS || answers.every(({ flags = 0 }) => (flags & NLM_F_DUMP_INTR) === 0))
        return answers;
    }
  }

  #askOnce({ type, flags = 0, body, answersMax = Infinity }: NetlinkRequest): readonly NetlinkMessage[] | number {
    const isDump = (flags & NLM_F_DUMP) === NLM_F_DUMP;
    const message = new Uint8Array(NETLINK_HEADER_BYTES + body.length);
    const view = new DataView(message.buffer);
    view.setUint32(0, message.length, true);
    view.setUint16(4, type, true);
    view.setUint16(6, NLM_F_REQUEST | flags | (isDump ? 0 : NLM_F_ACK), true);
    message.set(body, NETLINK_HEADER_BYTES);
    checked("send(AF_NETLINK)", sendto(this.#fd, message, message.length, 0, null, 0));
    const answers: NetlinkMessage[] = [];
    for (;;) {
      const length = checked("recv(AF_NETLINK)", recvfrom(this.#fd, this.#buffer, BUFFER_BYTES, 0, null, null));
      for (const answer of netlinkMessages(this.#buffer.slice(0, length))) {
        if (answer.type === NLMSG_DONE) return answers;
        if (answer.type === NLMSG_ERROR) {
          const errno = -answer.body.getInt32(0, true);
          return errno === 0 ? answers : errno;
        }
        if (answers.push(answer) === answersMax) return answers;
      }
    }
  }

  /** Calls `readable` while notifications wait. */
  listen(readable: () => void): void {
    this.#stopWaiting = onReadable(this.#fd, readable);
  }

  /** Returns the queued notifications; null if the kernel has dropped some, so that a new dump is needed. */
  takeNotifications(): readonly NetlinkMessage[] | null {
    const messages: NetlinkMessage[] = [];
    for (let reads = 0; reads < READS_MAX; reads++) {
      const length = recvfrom(this.#fd, this.#buffer, BUFFER_BYTES, MSG_DONTWAIT, null, null);
      if (length > 0) messages.push(...netlinkMessages(this.#buffer.slice(0, length)));
      else if (!hasFailedWith("ENOBUFS")) break;
    }
    // ENOBUFS is reported only once, and the event loop may have consumed it. The counter stays.
    const memory = new Uint32Array(SK_MEMINFO_DROPS + 1);
    getsockopt(this.#fd, SOL_SOCKET, SO_MEMINFO, memory, Uint32Array.of(memory.byteLength));
    const before = this.#drops;
    this.#drops = memory[SK_MEMINFO_DROPS] ?? 0;
    return this.#drops === before ? messages : null;
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#stopWaiting?.();
    close(this.#fd);
  }
}
