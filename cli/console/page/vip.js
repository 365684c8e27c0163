/** The page of one VIP: its numbers and their charts, members, rules, busiest clients and recent flows. */
import { Chart } from "./charts.js";
import { bytes, count, element, keep, short, write } from "./elements.js";
import { table } from "./tables.js";

const at = (id) => document.getElementById(id);
const resetsOf = (counts) => counts && counts.resetsByRemote + counts.resetsByMember + counts.resetsByHost;

/** Formats a number: "?" if no host reported it, and with "+" appended if some hosts are missing. */
const amount = (row, value, format = short) =>
  value === null || value === undefined ? "?" : `${format(value)}${row.missingHosts > 0 ? "+" : ""}`;
const marked = (name, { flows }) => (flows === "outbound" ? `${name} (outbound)` : name);
const number = (title, valueOf, format) => ({
  title,
  isNumber: true,
  text: (row) => amount(row, valueOf(row), format),
});
const perSecond = (value) => `${bytes(value)}/s`;

const OPEN = number("Open", ({ open }) => open);
const NEW = number("New/s", (row) => row.perSecond?.connections);
const BYTES = [
  number("In", (row) => row.perSecond?.bytesIn, perSecond),
  number("Out", (row) => row.perSecond?.bytesOut, perSecond),
];

const showMembers = table(
  "vip-members",
  [
    { title: "Member", text: (row) => marked(row.dip, row) },
    { title: "Host", text: ({ host }) => host || "none" },
    {
      title: "Health",
      text: ({ health, reason, standby }) => [standby ? "standby" : health, reason].filter(Boolean).join(": "),
      state: ({ health, standby }) =>
        health === "up" ? "good" : standby || /^(drain|left)/.test(health) ? "drained" : "down",
    },
    OPEN,
    NEW,
    number("Packets/s in", (row) => row.perSecond?.packetsIn),
    number("Packets/s out", (row) => row.perSecond?.packetsOut),
    ...BYTES,
    number("Connections", ({ total }) => total?.connections),
    number("Resets", ({ total }) => resetsOf(total)),
    number("Redispatched", ({ total }) => total?.redispatched),
  ],
  "Its pools have no members.",
);

const showRules = table(
  "vip-rules",
  [
    { title: "Rule", text: ({ name }) => name },
    { title: "Port", text: ({ protocol, port }) => (port === "" ? "" : `${port}/${protocol}`) },
    { title: "Pool", text: ({ pools }) => pools.join(", ") },
    { title: "Port of members", text: ({ backendPort }) => backendPort },
  ],
  "It has no rules.",
);

const showClients = table(
  "vip-clients",
  [{ title: "Address", text: (row) => marked(row.remote, row) }, OPEN, NEW, ...BYTES],
  "No client has a flow.",
);

const showFlows = table(
  "vip-flows",
  [
    { title: "Remote", text: ({ remote, isOutbound }) => (isOutbound ? `${remote} (outbound)` : remote) },
    { title: "Member", text: ({ member, protocol }) => `${member}/${protocol}` },
    { title: "Last packet", text: ({ lastAtMs }) => new Date(lastAtMs).toLocaleTimeString("en-GB"), isNumber: true },
    { title: "Lasted", text: ({ lastedMs }) => durationText(lastedMs), isNumber: true },
    { title: "Size", text: (flow) => bytes(flow.bytes), isNumber: true },
    { title: "Result", text: ({ result }) => result, state: ({ isFine }) => (isFine ? "" : "down"), isWide: true },
  ],
  "The hosts have no such record.",
);

function durationText(ms) {
  if (ms < 1_000) return `${ms} ms`;
  return ms < 120_000 ? `${(ms / 1_000).toFixed(1)} s` : `${Math.round(ms / 60_000)} min`;
}

/** Sum over the inbound and the outbound flows; null if a part is unknown. */
function sum(rows, valueOf) {
  const values = rows.map((row) => valueOf(row) ?? null);
  return values.includes(null) ? null : values.reduce((total, value) => total + value, 0);
}

const rate = (name) => (row) => row.perSecond?.[name];
const CHARTS = [
  ["vip-open", short, 10, { Open: ({ open }) => open }],
  ["vip-new", short, 10, { New: rate("connections"), Reset: (row) => resetsOf(row.perSecond) }],
  ["vip-packets", short, 10, { In: rate("packetsIn"), Out: rate("packetsOut") }],
  ["vip-bytes", bytes, 1_000, { In: rate("bytesIn"), Out: rate("bytesOut") }],
].map(([id, format, least, lines]) => ({
  chart: new Chart(id, Object.keys(lines), format, least),
  lines: Object.values(lines),
}));

/** Empties the page for another VIP. */
export function beginVip({ tenant, name }) {
  at("vip-name").replaceChildren(element("span", { class: "tenant" }, `${tenant}/`), name);
  for (const id of ["vip-address", "vip-state", "vip-description", "vip-since", "vip-more", "vip-flows-note"])
    write(at(id), "");
  at("vip-totals").replaceChildren();
  showHolders([]);
  showVipProblems([]);
  for (const show of [showMembers, showRules, showClients, showFlows]) show(null);
  for (const { chart } of CHARTS) chart.clear();
}

export function showVip({ address, description, state, rules, traffic, problems }) {
  const { vips, members, clients } = traffic;
  write(at("vip-address"), address);
  write(at("vip-description"), description);
  write(at("vip-state"), state);
  at("vip-state").dataset.state = state === "serving" ? "good" : "down";
  showVipProblems(problems);
  at("vip-page").classList.remove("old");
  showTotals(vips);
  // Leave a gap in the charts while numbers are missing for a member that may have traffic.
  const isPartial = members.some(({ open, health }) => open === null && health !== "silent");
  for (const { chart, lines } of CHARTS)
    chart.add(
      Date.parse(traffic.at),
      lines.map((valueOf) => (isPartial ? null : sum(vips, valueOf))),
    );
  // Sort by name, so that rows do not move when the numbers change.
  const order = (row) => `${row.flows} ${row.dip}`;
  showMembers([...members].sort((a, b) => order(a).localeCompare(order(b), "en", { numeric: true })));
  const all = sum(vips, (row) => sum(Object.values(row.members), (one) => one));
  write(at("vip-more"), all > members.length ? `The busiest ${members.length} of ${all.toLocaleString("en")}.` : "");
  showRules(rules);
  showClients(clients);
}

/** Shows which MUX answers ARP for the open VIP. `holders` covers all addresses of the site. */
export function showHolders(holders) {
  const own = holders.filter(({ address }) => address === at("vip-address").textContent);
  at("vip-holder").hidden = own.length === 0;
  write(at("vip-holder"), own.map(({ text }) => `Held by ${text}.`).join(" "));
}

function showTotals(vips) {
  const whole = { missingHosts: sum(vips, ({ missingHosts }) => missingHosts) };
  const total = (valueOf, format) =>
    amount(
      whole,
      sum(vips, (row) => row.total && valueOf(row.total)),
      format,
    );
  const { members: health = {}, standbys } = vips.find(({ flows }) => flows === "inbound") ?? vips[0] ?? {};
  const members = sum(Object.values(health), (one) => one);
  const facts = [
    ["Members up", `${health.up ?? 0} of ${members}${standbys ? `, ${standbys} standing by` : ""}`],
    ["Connections", total(({ connections }) => connections)],
    ["Bytes in", total(({ bytesIn }) => bytesIn, bytes)],
    ["Bytes out", total(({ bytesOut }) => bytesOut, bytes)],
    ["Client resets", total(({ resetsByRemote }) => resetsByRemote)],
    ["Member resets", total(({ resetsByMember }) => resetsByMember)],
    ["Host resets", total(({ resetsByHost }) => resetsByHost)],
    ["Redispatched", total(({ redispatched }) => redispatched)],
  ];
  keep(
    at("vip-totals"),
    facts,
    ([title]) => title,
    ([title]) => element("div", {}, element("dt", {}, title), element("dd")),
    (item, [, text]) => write(item.lastChild, text),
  );
  const since = vips.flatMap((row) => row.since ?? []).sort();
  const newest = since.length === 0 ? null : new Date(since.at(-1)).toLocaleString("en-GB");
  write(at("vip-since"), newest === null ? "" : `Each host counts since its agent started, the last one on ${newest}.`);
}

function showVipProblems(texts) {
  at("vip-problems").hidden = texts.length === 0;
  keep(
    at("vip-problems").firstElementChild,
    texts,
    (text) => text,
    (text) => element("li", {}, text),
  );
}

/** Shows the error, and marks the data on the page as stale. */
export function showNoVip(reason) {
  showVipProblems([`no new data: ${reason}`]);
  at("vip-page").classList.add("old");
}

export function showRecentFlows({ flows, missingHosts }) {
  showFlows(flows);
  const silent = `${count(missingHosts.length, "host")} gave no records: ${missingHosts.join(", ")}`;
  write(at("vip-flows-note"), missingHosts.length === 0 ? "" : silent);
}

export const showNoFlows = (reason) => write(at("vip-flows-note"), `no new data: ${reason}`);
