/** A MUX's announcer in a separate process (speaker.ts), which a check can stop and kill. */
import { spawn, type ChildProcess } from "node:child_process";
import { fileURLToPath } from "node:url";
import { until } from "../../kit/until.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import type { RoutesConfig } from "../../../mux/config.js";
import { SITE } from "../site/plan.js";
import { ADDRESSES, server } from "./network.js";
import type { Answer, Command } from "./speaker.js";

const SPEAKER = fileURLToPath(new URL("speaker.js", import.meta.url));

export const VIPS = ["203.0.113.10", "2001:db8:113::10"] as const as readonly string[] as readonly IpAddress[];

export class Announcer {
  readonly #child: ChildProcess;
  #waiting: ((answer: Answer) => void)[] = [];

  /** Announces `VIPS`. */
  constructor(routes: RoutesConfig) {
    this.#child = spawn("ip", ["netns", "exec", `${SITE}-${server("mux")}`, process.execPath, SPEAKER], {
      stdio: ["ignore", "ignore", "ignore", "ipc"],
    });
    this.#child.on("error", () => undefined); // a command to a process that has ended
    this.#child.on("message", (answer: Answer) => this.#waiting.shift()?.(answer));
    const { ipv4, ipv6 } = ADDRESSES.mux;
    void this.send({
      kind: "start",
      routes,
      io: { interface: "eth0", ownAddress: ipv4 as IpAddress, ownAddressIpv6: ipv6 as IpAddress },
    });
    void this.send({ kind: "announce", vips: VIPS });
  }

  send(command: Command): Promise<Answer> {
    return new Promise((answered) => {
      this.#waiting.push(answered);
      this.#child.send(command);
    });
  }

  /** Resolves once `test` accepts the state. */
  async until(what: string, test: (answer: Answer) => boolean): Promise<Answer> {
    return until(what, async () => {
      const answer = await this.send({ kind: "status" });
      return test(answer) ? answer : null;
    });
  }

  signal(signal: NodeJS.Signals): void {
    this.#child.kill(signal);
  }
}
