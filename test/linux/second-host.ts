/** A further Host Agent, as a process in the network of its own host. Each message is its options, and gets counts. */
import { BareAgent, type BareAgentOptions } from "./bare-agent.js";
import { showNetworkInSys } from "./namespace.js";

showNetworkInSys();
let agent: BareAgent | undefined;

async function follow(options: BareAgentOptions | "counts"): Promise<void> {
  if (options !== "counts") {
    agent?.apply(options.items);
    agent ??= await BareAgent.start(options);
  }
  process.send?.({ ...agent?.dataplane.secondChance(), offloaded: agent?.gauge("known-flows") });
}

process.on("message", (options) => void follow(options as BareAgentOptions | "counts"));
process.on("disconnect", () => process.exit());
