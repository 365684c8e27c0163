/** A backend without Ananta on the switch of `lan.ts`: a namespace with nginx and dnsmasq. */
import { writeFileSync } from "node:fs";
import { until } from "../../kit/until.js";
import { defer } from "../checks/check.js";
import { on, Program, shell } from "../site/commands.js";
import { removeNamespaces } from "../site/namespaces.js";
import { makeServer, plugIn } from "../site/network.js";
import { inFolder, SITE } from "../site/plan.js";

const DNSMASQ = "dnsmasq -kRh -C /dev/null --pid-file= --host-record=www.example.com,192.0.2.80";

export class PlainServer {
  readonly name: string;
  readonly address: string;
  readonly #mac: string;
  #nginx: Program | null = null;
  #dnsmasq: Program | null = null;

  constructor(name: string, number: number) {
    this.name = name;
    this.address = `10.0.0.${number}`;
    this.#mac = `02:00:00:00:00:${number}`;
  }

  /** Connects it until the end of the check, without any service. */
  async plugIn(): Promise<void> {
    defer(() => this.switchOff());
    await makeServer(this.name);
    await plugIn({ server: "switch", nic: this.name }, { server: this.name, nic: "eth0" });
    await on(this.name, `ip link set eth0 address ${this.#mac}; ip address add ${this.address}/24 dev eth0`);
  }

  async boot(): Promise<void> {
    await this.plugIn();
    this.#dnsmasq = new Program(this.name, DNSMASQ);
    await this.startNginx();
  }

  /** Its page is "NAME sees ADDRESS", and /port has the address and port that it sees, and its own address. */
  async startNginx(): Promise<void> {
    const file = inFolder(`${this.name}.conf`);
    writeFileSync(
      file,
      `daemon off; master_process off; pid ${file}.pid; events {}
       http { access_log off; server { listen 80;
         location / { return 200 "${this.name} sees $remote_addr\\n"; }
         location /port { return 200 "$remote_addr:$remote_port $server_addr"; } } }`,
    );
    this.#nginx = new Program(this.name, `nginx -e stderr -c '${file}'`);
    await until(`nginx on ${this.name}`, () => on(this.name, "curl -sf http://127.0.0.1/"));
  }

  /** With the signal of Debian's unit. */
  async stopNginx(): Promise<void> {
    await this.#nginx?.stop("SIGQUIT");
  }

  /** As a loss of power: no packet leaves it any more. */
  async switchOff(): Promise<void> {
    await shell(`ip -n ${SITE}-switch link del ${this.name} 2>/dev/null || true`);
    for (const program of [this.#nginx, this.#dnsmasq]) await program?.stop("SIGKILL");
    await removeNamespaces([`${SITE}-${this.name}`]);
  }
}

export const PLAIN_SERVERS = [1, 2, 3].map((number) => new PlainServer(`app${number}`, 20 + number));
