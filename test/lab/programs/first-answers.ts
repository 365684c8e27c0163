/** `first-answers URL` calls the URL on ever new connections, and prints "TIME POD" for each pod's first answer. */
import { get } from "node:http";

const [url = ""] = process.argv.slice(2);
const seen = new Set<string>();

setInterval(() => {
  get(url, { agent: false }, (response) => {
    response.setEncoding("utf8").on("data", (text: string) => {
      const [pod = ""] = text.split(" ");
      if (!seen.has(pod)) process.stdout.write(`${Date.now()} ${pod}\n`);
      seen.add(pod);
    });
  }).on("error", () => undefined); // wrk counts the failures
}, 10);
