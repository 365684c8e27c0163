/** Services of the backends: nginx, dnsmasq and iperf3, which need no changes for the load balancer. */
import { mkdirSync, writeFileSync } from "node:fs";
import { shell } from "./commands.js";
import { inFolder, type Addresses } from "./plan.js";
import { startProcess } from "./processes.js";

/** A backend, or the distant server that backends call. */
export interface Server extends Addresses {
  readonly name: string;
}

/** Returns the path of a file that nginx serves, and accepts by PUT. */
export const servedFile = (backend: Server, name: string): string => inFolder(backend.name, "files", name);

/** Creates a certificate for health checks by HTTPS. */
export const makeCertificate = (): Promise<string> =>
  shell(`openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj /CN=lab \
    -keyout ${inFolder("key.pem")} -out ${inFolder("certificate.pem")} 2>&1`);

export function startWeb({ name }: Server): void {
  const folder = inFolder(name);
  mkdirSync(inFolder(name, "files"), { recursive: true });
  writeFileSync(
    inFolder(name, "nginx.conf"),
    `daemon off;
master_process off;
pid ${folder}/nginx.pid;
error_log ${folder}/error.log;
events { worker_connections 8192; }
http {
  access_log off;
  client_max_body_size 1g;
  client_body_temp_path ${folder}/body;
  keepalive_timeout 600;
  send_timeout 3600; # a slow download may leave no room in its socket for minutes
  keepalive_requests 1000000;
  server {
    listen 8080 backlog=4096;
    listen [::]:8080 backlog=4096;
    listen 8443 ssl;
    ssl_certificate ${inFolder("certificate.pem")};
    ssl_certificate_key ${inFolder("key.pem")};
    root ${folder}/files;
    dav_methods PUT;
    location = /who { return 200 "$remote_addr ${name}\\n"; }
    location ~ ^/\\d+\\.\\d+$ { return 200 "$remote_addr ${name}\\n"; } # the paths of programs/arrivals.ts
    location = /port { return 200 "$remote_addr $remote_port\\n"; }
  }
}
`,
  );
  startProcess(`${name}-web`, name, ["nginx", "-e", `${folder}/error.log`, "-c", inFolder(name, "nginx.conf")]);
}

export function startServices(backend: Server): void {
  const { name, ipv4, ipv6 } = backend;
  startWeb(backend);
  const long = Array(20).fill("x".repeat(100)).join(",");
  startProcess(`${name}-dns`, name, [
    "dnsmasq",
    "--keep-in-foreground",
    "--conf-file=/dev/null",
    "--port=5353",
    "--no-resolv",
    "--no-hosts",
    "--edns-packet-max=4096",
    "--user=root",
    `--pid-file=${inFolder(name, "dns.pid")}`,
    `--address=/who.test/${ipv4}`,
    `--address=/who.test/${ipv6}`,
    `--txt-record=long.test,${long}`,
  ]);
  startProcess(`${name}-iperf`, name, ["iperf3", "--server"]);
}
