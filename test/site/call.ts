/** A connection that sends one line, reads the answer and closes, like an operator's `nc`. */
import type { IpAddress, Port } from "../../lib/core/brands.js";
import type { Endpoint, TcpApplication, TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import { line } from "../../sandbox/endpoints/identity-server.js";

export class Call implements TcpApplication {
  /** Data received so far. */
  text = "";
  /** "closed" in order, "reset" or "no-progress"; null: still open. */
  end: string | null = null;

  constructor(
    site: { readonly nowMs: number },
    caller: Endpoint,
    to: { readonly address: IpAddress; readonly port: Port },
  ) {
    caller.connect(to.address, to.port, this, site.nowMs);
  }

  connected(connection: TcpHandle): void {
    connection.send(line("hello"));
  }

  received(connection: TcpHandle, payload: Uint8Array): void {
    this.text += new TextDecoder().decode(payload);
    connection.close();
  }

  ended(_connection: TcpHandle, how: string): void {
    this.end = how;
  }
}
