/**
 * `outside-site FOLDER ADDRESS RANGE TENANT` runs a site of one server with a Manager and a MUX, as `ananta init` does.
 * When the tenant has an AddressPool with the range, it writes its tokens into FOLDER/operator and FOLDER/host.
 * Certificates live for one minute.
 */
import { spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { foundSite, registerFounder } from "../../../lib/enrolment/enrol.js";
import { createToken } from "../../../lib/enrolment/tokens.js";
import { connect } from "../../../lib/client/index.js";
import { identitySettings } from "../../../lib/identity/server-folder.js";

const [base = "", address = "", range = "", tenant = ""] = process.argv.slice(2);
const folder = join(base, "server");
const { clusterId, replicas } = await foundSite({
  folder,
  name: "lb",
  address,
  roles: ["mux"],
  certificateSeconds: 60,
});
const managers = replicas.map(({ apiAddress }) => apiAddress);

function start(role: "manager" | "mux", settings: object): void {
  const file = join(base, `${role}.json`);
  writeFileSync(file, JSON.stringify({ clusterId, ...identitySettings(folder, role), ...settings }));
  const program = fileURLToPath(new URL(`../../../${role}/main.js`, import.meta.url));
  spawn(process.execPath, [program, "--config", file], { stdio: "inherit" });
}

start("manager", { nodeId: 1, replicas, bootstrap: true, dataFolder: join(base, "manager") });
await registerFounder({ folder, timeoutMs: 60_000 });
start("mux", { name: "lb", managers, io: { kind: "xdp", interface: "eth0" }, routes: { kind: "layer2" } });
const client = connect({ endpoints: managers, ...identitySettings(folder, "operator") });
await client.apply([{ metadata: { name: "default" }, addressPool: { addresses: [range], tenants: [tenant] } }]);
writeFileSync(join(base, "operator"), (await createToken(client, { roles: ["operator"], usesMax: 1, tenant })).text);
writeFileSync(join(base, "host"), (await createToken(client, { roles: ["host"], tenant })).text);
client.close();
