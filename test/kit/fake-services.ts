/**
 * Services outside of the site on virtual time, with names in a DNS of their own. An address without a service does not
 * answer.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ConnectionEvents, ServiceNetwork, ServiceTarget } from "../../lib/runtime/env.js";
import { type VirtualProcess, never } from "./virtual-process.js";

/** Answer to the text of a request; null: none. "refused": the port is closed. */
export type FakeService = ((request: string) => string | null) | "refused";

export const respond = (status: number): string => `HTTP/1.1 ${status} Status\r\nContent-Length: 0\r\n\r\n`;

export const answering =
  (status: number): FakeService =>
  () =>
    respond(status);

export class FakeServices {
  /** By "address:port". */
  readonly at = new Map<string, FakeService>();
  readonly names = new Map<string, readonly string[]>();
  /** Round trip in ms by address. */
  readonly roundTrips = new Map<string, number>();
  /** Connections that were opened, as "address:port". */
  readonly opened: string[] = [];

  forProcess(process: VirtualProcess): ServiceNetwork {
    return {
      resolve: (hostName) => {
        if (process.crashed) return never();
        return process.operation(1, () => {
          const found = this.names.get(hostName);
          if (found === undefined) throw new AnantaError("NOT_FOUND", `${hostName} has no address`);
          return found as readonly IpAddress[];
        });
      },
      open: (target, events) => this.#open(process, target, events),
    };
  }

  #open(process: VirtualProcess, { address, port }: ServiceTarget, events: ConnectionEvents) {
    const key = `${address}:${port}`;
    const roundTripMs = this.roundTrips.get(address) ?? 2;
    let isOver = process.crashed;
    const later = (run: () => void): void => {
      process.schedule(roundTripMs, () => {
        if (!isOver) run();
      });
    };
    this.opened.push(key);
    later(() => {
      const service = this.at.get(key);
      if (service === undefined) return;
      if (service === "refused") {
        isOver = true;
        events.closed("connection refused");
        return;
      }
      events.connected();
      if (!isOver) events.ready();
    });
    return {
      send: (bytes: Uint8Array) =>
        later(() => {
          const service = this.at.get(key);
          const answer = typeof service === "function" ? service(new TextDecoder().decode(bytes)) : null;
          if (answer !== null) events.received(new TextEncoder().encode(answer));
        }),
      end: () => {
        isOver = true;
      },
    };
  }
}
