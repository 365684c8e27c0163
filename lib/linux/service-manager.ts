/**
 * Messages to systemd about the life of this process, for units with `Type=notify` (sd_notify(3)). Each is a datagram
 * to the Unix socket that NOTIFY_SOCKET names. Node.js has no such sockets, and a program started for each message
 * would stop the event loop for milliseconds, so the process calls the C library itself: a message takes some
 * microseconds.
 */
import { checked, MSG_DONTWAIT, sendto, socket } from "./system.js";

const AF_UNIX = 1;
const SOCK_DGRAM = 2;

/**
 * Returns a function that sends lines such as "READY=1". `address` is a path, or "@" and the name of an abstract
 * socket. A message that systemd does not take at once is lost: the process must not wait for it.
 */
export function serviceManager(address: string): (...lines: readonly string[]) => void {
  const path = address.startsWith("@") ? `\0${address.slice(1)}` : `${address}\0`;
  const name = Buffer.concat([Uint8Array.of(AF_UNIX, 0), Buffer.from(path)]);
  const fd = checked("socket", socket(AF_UNIX, SOCK_DGRAM, 0));
  return (...lines) => {
    const text = Buffer.from(lines.join("\n"));
    sendto(fd, text, text.length, MSG_DONTWAIT, name, name.length);
  };
}
