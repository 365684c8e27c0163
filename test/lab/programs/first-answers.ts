/** `first-answers HOST...` asks each on ever new connections, and prints "TIME POD" for each pod's first answer. */
import { get } from "node:http";

const seen = new Set<string>();

function ask(host: string): void {
  get(`http://${host}/`, { agent: false, signal: AbortSignal.timeout(900) }, (response) => {
    response.setEncoding("utf8").on("data", (text: string) => {
      const [pod = ""] = text.split(" ");
      if (!seen.has(pod)) process.stdout.write(`${Date.now()} ${pod}\n`);
      seen.add(pod);
    });
  }).on("error", () => undefined); // wrk counts the failures
}

for (const host of process.argv.slice(2)) setInterval(ask, 20, host);
