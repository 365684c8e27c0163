/**
 * Test files that `npm test` leaves to `npm run test:slow`, as paths below test/ without ".test.ts". A file belongs here
 * if it takes more than about 5 s on an idle machine, and a quicker one covers the same part.
 */
export const SLOW: readonly string[] = [
  // Sites of real processes. e2e/client starts one in `npm test`.
  "e2e/etcd",
  "e2e/health",
  "e2e/ipv6-locators",
  "e2e/membership",
  "e2e/odd-clients",
  "e2e/operator",
  "e2e/restore",
  "e2e/scarce-means",
  "e2e/third-party",
  // Network namespaces with real traffic. The tests of the BPF programs alone stay in `npm test`.
  "linux/check-and-start",
  "linux/host",
  "linux/host-bridges",
  "linux/host-changes",
  "linux/host-network",
  "linux/local-locators",
  "linux/mux-network",
  "linux/mux-own-server",
  "linux/paths",
  "linux/places",
  "linux/unit-capabilities",
  "linux/xdp-io",
  // A browser, and other programs.
  "cli/console-page",
  "runtime/peer-death",
  // Many seeds, much data, or long virtual times.
  "raft/chaos",
  "raft/slow-sites",
  "raft/snapshot-transfer",
  "raft/storage-damage",
  "raft/storage-faults",
  "sim/found",
  "sim/slow-faults",
  "site/capture",
  "site/comings-and-goings",
  "site/edits/edits-under-traffic",
  "site/mux-reboot",
  "site/syn-flood",
];
