/** The networks of servers as lines of text, which are equal whenever the networks are. */
import { shell } from "./commands.js";
import { SITE } from "./plan.js";

/**
 * First forgets the path MTUs, redirects and round-trip times that Linux has learnt, because they would change what the
 * next check sees. It starts few processes, since it runs for each server after each check. The agent's quarantine
 * table is left out, because it follows the indexes of interfaces.
 */
const LISTINGS = `ip -oneline -batch - <<END
route flush table all cache
tcp_metrics flush all
link show
address show
route show table all
route show table all cache
rule show
neighbour show nud permanent
neighbour show proxy
END
ip -6 rule show
nft --stateless list ruleset | sed "/^table inet ananta_quarantine/,/^}/d"
cd /proc/sys
grep -rs ^ net/ipv4 net/ipv6 --exclude-dir neigh --exclude "tcp_available_*" --exclude tcp_fastopen_key || true`;

/** Link-local addresses that follow from a hardware address. A new cable has other ones. */
const AUTOMATIC = /\bfe80::(\S*ff:fe| )/;
/** Cached routes without an MTU. Routers redirect the probes of the MUXes at any time. */
const REDIRECTED = /^(?!.* mtu ).*\bcache\b/;
/** Indexes of interfaces, their hardware addresses and programs' ids, and lifetimes of addresses. */
const ACCIDENTAL = /^\d+: |@\w+|\\ +(link\/|valid_lft).*/g;

/** Empties the caches of the servers' kernels, and returns their links, addresses, routes, rules and settings. */
export async function networksOf(servers: readonly string[]): Promise<readonly string[]> {
  // Unlike `ip netns exec`, nsenter makes no mounts.
  const read = async (server: string): Promise<readonly string[]> =>
    (await shell(`exec nsenter --net=/run/netns/${SITE}-${server} sh -ec '${LISTINGS}'`))
      .split("\n")
      .filter((line) => line !== "" && !AUTOMATIC.test(line) && !REDIRECTED.test(line))
      .map(
        (line) =>
          `${server}: ${line
            .replaceAll(ACCIDENTAL, "")
            .replaceAll(/[\s\\]+/g, " ")
            .trim()}`,
      );
  return (await Promise.all(servers.map(read))).flat();
}
