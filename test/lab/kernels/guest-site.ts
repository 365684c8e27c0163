/** The processes of one layout: a Manager on this machine, and a MUX, a Host Agent and services in the guest. */
import { writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { on, Program, until } from "../site/commands.js";
import { pool, vipOnly } from "../site/objects.js";
import { CLIENT_ROUTER, CLUSTER_ID } from "../site/plan.js";
import { type Guest, PATIENCE_SECONDS } from "./guest.js";
import { VETH, connect, type Layout, backendOf, namespaceOf, SERVERS, UPLINK, vipOf } from "./layouts.js";

const MANAGER = `${CLIENT_ROUTER.ipv4}:7400`;
const ROLES = { mux: "mux", host: "agent" } as const;
/** The answer of the backend's name server. */
export const DNS_ANSWER = "192.0.2.53";

export const ananta = (words: string): Promise<string> =>
  on("router", `node ${resolve("dist/cli/main.js")} --endpoints ${MANAGER} ${words}`, PATIENCE_SECONDS);

export class GuestSite {
  readonly guest: Guest;
  readonly layout: Layout;
  #manager: Program | null = null;

  constructor(guest: Guest, layout: Layout) {
    this.guest = guest;
    this.layout = layout;
  }

  /** Resolves when MUX and agent have started. Rejects if one has ended. */
  async start(): Promise<void> {
    await connect(this.guest, this.layout);
    await this.#startManager();
    await this.#startServices();
    await this.#startAnanta();
    await until("MUX and agent to start", PATIENCE_SECONDS, () =>
      Object.values(ROLES).every((role) => this.log(role).includes(`"${role} started"`) || this.#hasEnded(role)),
    );
    if (Object.values(ROLES).some((role) => this.#hasEnded(role))) throw new Error("a process has ended");
  }

  log(role: string): string {
    return this.guest.read(`${role}${this.layout.n}.log`);
  }

  /** Returns the last lines of MUX and agent, for the report of a failure. */
  lastLines(): string {
    return Object.values(ROLES)
      .flatMap((role) => [`the ${role} says:`, ...this.log(role).trimEnd().split("\n").slice(-6)])
      .join("\n");
  }

  /** Ends all processes, so that they take no time from later layouts. */
  async stop(): Promise<void> {
    await this.#manager?.stop("SIGKILL");
    await this.guest.run("kill -KILL $(ip netns list | cut -d ' ' -f 1 | xargs -rn 1 ip netns pids) || true");
  }

  #hasEnded(role: string): boolean {
    return this.log(role).includes("ended with exit code");
  }

  /** Writes a file of this layout into /share, and returns its name. */
  #write(name: string, text: string): string {
    const file = `${this.layout.n}-${name}`;
    writeFileSync(join(this.guest.share, file), text);
    return file;
  }

  async #startManager(): Promise<void> {
    const { guest, layout } = this;
    const settings = {
      nodeId: 1,
      clusterId: CLUSTER_ID,
      dataFolder: join(guest.share, `manager${layout.n}`),
      bootstrap: true,
      insecure: true,
      replicas: [{ nodeId: 1, raftAddress: `${CLIENT_ROUTER.ipv4}:7100`, apiAddress: MANAGER }],
    };
    const file = join(guest.share, this.#write("manager.json", JSON.stringify(settings)));
    this.#manager = new Program("router", `node ${resolve("dist/manager/main.js")} --config ${file}`, { stays: true });
    const rules = `{ name: http, protocol: tcp, port: 80, pool: web }
    - { name: dns, protocol: udp, port: 53, pool: web }`;
    const objects = [
      pool("web", [backendOf(layout).dip], {
        probe: "protocol: tcp, port: 80, intervalSeconds: 10, timeoutSeconds: 10",
      }),
      vipOnly("web", vipOf(layout), rules, "  outbound: { pools: [web] }\n"),
    ];
    const manifests = join(guest.share, this.#write("web.yaml", objects.join("---")));
    await until("the Manager", PATIENCE_SECONDS, () => ananta("get vips"));
    await ananta(`apply -f ${manifests}`);
  }

  async #startServices(): Promise<void> {
    const folder = `/tmp/web${this.layout.n}`;
    const nginx = this.#write(
      "nginx.conf",
      `user root; master_process off; pid ${folder}/pid; events { }
       http { access_log off; client_max_body_size 1g; client_body_timeout ${PATIENCE_SECONDS};
              server { listen 80; root ${folder}; dav_methods PUT; location = /who { return 200 $remote_addr; } } }`,
    );
    await this.guest.on(
      backendOf(this.layout).namespace,
      `mkdir ${folder}
       nginx -e stderr -c /share/${nginx}
       dnsmasq --no-resolv --no-hosts --user=root --group=root --pid-file --address=/who.test/${DNS_ANSWER}`,
    );
  }

  async #startAnanta(): Promise<void> {
    const { guest, layout } = this;
    const own = {
      mux: { io: { kind: "xdp", interface: UPLINK }, routes: { kind: "static" } },
      host: {
        io: { kind: "linux", interface: UPLINK },
        dataFolder: `/var/lib/agent${layout.n}`,
        ...(layout.hasContainer ? { dips: [{ address: backendOf(layout).dip, nic: VETH }] } : {}),
      },
    };
    for (const server of SERVERS) {
      const [name, role] = [namespaceOf(layout, server), ROLES[server]];
      const settings = { name, clusterId: CLUSTER_ID, managers: [MANAGER], ...own[server] };
      const file = this.#write(`${role}.json`, JSON.stringify(settings));
      await guest.on(
        name,
        `(set +e; ananta-${role} --config /share/${file}; echo "ended with exit code $?") >/share/${role}${layout.n}.log 2>&1 &`,
      );
    }
  }
}
