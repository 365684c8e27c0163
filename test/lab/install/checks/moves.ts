/** The pages for users of keepalived and HAProxy, on a pair of servers with these programs. */
import { until } from "../../../kit/until.js";
import { type Check, expect } from "../../checks/check.js";
import { on, Program } from "../../site/commands.js";
import { fetchPackages } from "../debian-image.js";
import { Guide } from "../guide.js";
import { WEB1, WEB2 } from "../lan.js";
import { Load } from "../load.js";
import { VIP } from "../readme.js";
import { given, leaves, untilServedBy } from "../sites.js";

const keepalived = new Guide("how-to/from-keepalived");
const haproxy = new Guide("how-to/from-haproxy");

const untilAnswer = (): Promise<string> =>
  until("an answer through HAProxy", () => on("client", `curl -sf -m 2 http://${VIP}/`));

/** web1 has the address. */
async function givenPair(): Promise<void> {
  const [packages] = await Promise.all([fetchPackages("keepalived", "haproxy"), given("installed")]);
  leaves(null);
  for (const system of [WEB1, WEB2]) {
    await system.run(`sed -i 's/listen 80/listen 8080/' /etc/nginx/sites-available/default; systemctl restart nginx
      dpkg -i ${packages.map((file) => system.receive(file)).join(" ")}
      ${keepalived.fileScript("/etc/keepalived/keepalived.conf")}${haproxy.fileScript("/etc/haproxy/haproxy.cfg")}
      systemctl restart haproxy keepalived`);
    await untilAnswer();
  }
}

export const fromKeepalived: Check = {
  title: "docs/how-to/from-keepalived.md and from-haproxy.md move the address of a pair to Ananta and back",
  async run() {
    await givenPair();
    const before = await Load.begin();
    await keepalived.follow("Try it at a spare address");
    await before.endWithoutFailure();

    // One connection is open at a time, and only that may break.
    const client = new Program(
      "client",
      `sh -c 'while sleep 0.05; do curl -sf -m 3 http://${VIP}/ || echo failed; done'`,
    );
    await keepalived.follow("Move the address");
    await untilServedBy([WEB1, WEB2]);
    const answers = (await client.stop("SIGKILL")).trim().split("\n");
    const failed = answers.filter((answer) => !answer.startsWith("web")).length;
    const move = expect(failed <= 1, `${failed} of ${answers.length} requests failed during the move`);

    const after = await Load.begin();
    await WEB1.run(haproxy.fileScript("web.yaml"));
    await haproxy.follow("The same in Ananta");
    await keepalived.follow("Cause a failover");
    const { summary } = await after.endWithoutFailure();
    await keepalived.follow("Go back");
    const backMs = performance.now();
    await untilAnswer();
    return `${move}; then ${summary}; keepalived served again after ${Math.round((performance.now() - backMs) / 1_000)} s`;
  },
};
