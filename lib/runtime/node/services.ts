/**
 * Connections to services outside of the site. Host names are resolved with DNS queries, not with getaddrinfo: that
 * would block a thread that the disk needs.
 */
import { getServers, Resolver } from "node:dns/promises";
import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import PQueue from "p-queue";
import { parseIpAddress } from "../../core/address.js";
import type { IpAddress } from "../../core/brands.js";
import { AnantaError } from "../../core/errors.js";
import type { ConnectionEvents, ServiceConnection, ServiceNetwork, ServiceTarget } from "../env.js";
import { connectionLimit } from "./connection-limit.js";

const REASONS: Readonly<Record<string, string>> = {
  ECONNREFUSED: "connection refused",
  ECONNRESET: "connection reset",
  EHOSTUNREACH: "no route to the host",
  ENETUNREACH: "no route to the network",
  ETIMEDOUT: "timed out",
};

/** DNS errors that mean that the name has no address of one family. */
const NO_ADDRESS: ReadonlySet<string> = new Set(["ENOTFOUND", "ENODATA"]);
/**
 * Time in ms to wait for the other family's addresses once one family has answered. Some networks drop queries for AAAA
 * records, and the IPv4 addresses must then suffice (RFC 8305 §3).
 */
const OTHER_FAMILY_MS = 200;
/** Attempts per address family and DNS server. The second attempt has twice the timeout. */
const TRIES = 2;

/** `dnsServers` are addresses such as "192.0.2.53" or "192.0.2.53:5353"; absent: those of /etc/resolv.conf. */
export function createNodeServices(dnsServers?: readonly string[]): ServiceNetwork {
  // Limit concurrency: tenants choose the targets, and each check of a silent address holds a socket for seconds.
  const queue = new PQueue({ concurrency: Math.max(1, connectionLimit.outgoingMax) });
  return {
    resolve: (hostName, timeoutMs) => {
      const untilMs = performance.now() + timeoutMs;
      return queue.add(async () => {
        const leftMs = untilMs - performance.now();
        if (leftMs <= 0) throw new AnantaError("UNAVAILABLE", `too many checks at once to look up ${hostName}`);
        return resolve(hostName, leftMs, dnsServers);
      });
    },
    open: (target, events) => openInTurn(queue, target, events),
  };
}

/** Opens the connection when the queue has room for it, unless it was ended before. */
function openInTurn(queue: PQueue, target: ServiceTarget, events: ConnectionEvents): ServiceConnection {
  let connection: ServiceConnection | null = null;
  let isEnded = false;
  void queue.add(async () => {
    if (!isEnded) await new Promise<void>((closed) => (connection = open(target, events, closed)));
  });
  return {
    send: (bytes) => connection?.send(bytes),
    end: () => {
      isEnded = true;
      connection?.end();
    },
  };
}

async function resolve(
  hostName: string,
  timeoutMs: number,
  dnsServers?: readonly string[],
): Promise<readonly IpAddress[]> {
  const perServerMs = timeoutMs / Math.max(1, (dnsServers ?? getServers()).length);
  const resolver = new Resolver({ timeout: Math.max(1, Math.floor(perServerMs / (2 ** TRIES - 1))), tries: TRIES });
  if (dnsServers !== undefined) resolver.setServers(dnsServers);
  let timer: NodeJS.Timeout | null = null;
  const queries = [resolver.resolve4(hostName), resolver.resolve6(hostName)].map(async (query) => {
    const addresses = await query;
    timer ??= setTimeout(() => resolver.cancel(), OTHER_FAMILY_MS);
    return addresses;
  });
  const answers = await Promise.allSettled(queries);
  if (timer !== null) clearTimeout(timer);
  const addresses = answers.flatMap((answer) => (answer.status === "fulfilled" ? answer.value : []));
  if (addresses.length > 0) return addresses.map((text) => parseIpAddress(text) ?? (text as IpAddress));
  const failed = answers.flatMap((answer) => (answer.status === "rejected" ? codeOf(answer.reason) : []));
  if (failed.every((code) => NO_ADDRESS.has(code))) throw new AnantaError("NOT_FOUND", `${hostName} has no address`);
  throw new AnantaError("UNAVAILABLE", `no DNS server answers for ${hostName}`);
}

function open({ address, port, tls }: ServiceTarget, events: ConnectionEvents, ended: () => void): ServiceConnection {
  let isOver = false;
  const tcp = connect({ host: address, port });
  let socket: Socket = tcp;
  const close = (reason: string | null): void => {
    if (isOver) return;
    end();
    events.closed(reason);
  };
  const end = (): void => {
    isOver = true;
    socket.destroy();
    tcp.destroy();
    ended();
  };
  const ready = (): void => {
    if (isOver) return;
    socket.on("data", (bytes: Uint8Array) => {
      if (!isOver) events.received(Uint8Array.from(bytes));
    });
    socket.once("end", () => close(null));
    events.ready();
  };
  const failed = (error: unknown): void => {
    const code = codeOf(error);
    close(REASONS[code] ?? (tls === null ? code : `TLS: ${code}`));
  };
  tcp.on("error", failed);
  tcp.once("close", () => close(null));
  tcp.once("connect", () => {
    if (isOver) return;
    events.connected();
    if (tls === null || isOver) {
      ready();
      return;
    }
    const { serverName } = tls;
    socket = connectTls({
      socket: tcp,
      rejectUnauthorized: false,
      ...(serverName === null ? {} : { servername: serverName }),
    });
    socket.on("error", failed);
    socket.once("secureConnect", ready);
  });
  const send = (bytes: Uint8Array): void => {
    if (!isOver) socket.write(bytes);
  };
  return { send, end };
}

const codeOf = (error: unknown): string => {
  const { code, message } = error as NodeJS.ErrnoException;
  return code ?? message;
};
