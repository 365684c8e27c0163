/** keepalived and HAProxy on every server, with a second address for the same database. */
import { defer } from "../checks/check.js";
import type { Database } from "./database.js";
import type { Server } from "./server.js";

export const PEER_ADDRESS = "10.0.0.49";

/** Times and thresholds are those of `ananta expose --primary`. */
const haproxySettings = ({ port, haproxyCheck }: Database, servers: readonly Server[]): string => `
global
  maxconn 200
defaults
  mode tcp
  option redispatch
  timeout connect 1s
  timeout check 1s
  timeout client 30m
  timeout server 30m
listen database
  bind ${PEER_ADDRESS}:${port}
  ${haproxyCheck}
  default-server inter 1s rise 1 fall 1 on-marked-down shutdown-sessions
  ${servers.map(({ name, address }) => `server ${name} ${address}:${port} check`).join("\n")}
`;

/** With `nopreempt`, the return of a server breaks no connection. */
const keepalivedSettings = (priority: number): string => `
vrrp_instance database {
  state BACKUP
  nopreempt
  interface eth0
  virtual_router_id 51
  priority ${priority}
  advert_int 1
  virtual_ipaddress {
    ${PEER_ADDRESS}/24
  }
}
`;

/** Both programs end with the check. */
export function startPeer(database: Database, servers: readonly Server[]): void {
  for (const [at, server] of servers.entries()) {
    server.write("haproxy.cfg", haproxySettings(database, servers));
    server.write("keepalived.conf", keepalivedSettings(150 - 25 * at));
    server.start("haproxy", "haproxy -db -f haproxy.cfg");
    server.start("keepalived", "keepalived --dont-fork --log-console --no-syslog --vrrp -f /srv/keepalived.conf");
    defer(() => Promise.all([server.stop("haproxy"), server.stop("keepalived")]));
  }
}
