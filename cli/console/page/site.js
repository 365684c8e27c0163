/** The site as a drawing: routers, the MUXes that they send to, the hosts behind them, and each host's backends. */
import { Chart } from "./charts.js";
import { count, element, keep, short, write } from "./elements.js";
import { drawLinks } from "./links.js";
import { showOthers } from "./other-hosts.js";

const at = (id) => document.getElementById(id);
/** Number of hosts that are drawn with their backends. The others are small squares below. */
const HOSTS_DRAWN = 10;
const MACHINES_DRAWN = 4;
/** Time in ms for which the same hosts stay in the drawing. */
const SAME_HOSTS_MS = 30_000;

let drawn = { untilMs: 0, names: new Set() };
let chosen = null;
let last = null;

const CHARTS = {
  packets: new Chart("packets", ["MUXes", "Hosts"], short, 10),
  cpu: new Chart("cpu", ["MUXes", "Hosts"], (value) => value.toFixed(2), 0.1),
};

/** Sum of the known values; null if none is known. */
function total(items, field) {
  const known = items.flatMap((item) => item[field] ?? []);
  return known.length === 0 ? null : known.reduce((sum, value) => sum + value, 0);
}

export function showSite(cluster) {
  last = cluster;
  const { muxes, hosts } = cluster;
  const routers = routersOf(muxes);
  keep(at("routers"), routers, ({ name }) => name, makeNode, updateNode);
  keep(at("muxes"), muxes.map(muxNode), ({ name }) => name, makeNode, updateNode);
  const shown = hostsToDraw(hosts);
  keep(at("hosts"), shown, ({ name }) => name, makeHost, updateHost);
  showOthers(
    hosts.filter((host) => !shown.includes(host)),
    (host) => choose("host", host.name),
  );
  describeChosen();
  draw();
  for (const [field, chart] of Object.entries(CHARTS))
    chart.add(cluster.atMs, [total(muxes, field), total(hosts, field)]);
}

/** Returns the BGP peers of all MUXes. If there are none, one placeholder router represents the network. */
function routersOf(muxes) {
  const states = new Map();
  for (const { routers } of muxes)
    for (const { address, isUp } of routers) states.set(address, states.get(address) || isUp);
  if (states.size === 0) return [{ kind: "router", name: "Router", state: "up", text: "" }];
  return [...states].map(([name, isUp]) => ({ kind: "router", name, state: isUp ? "up" : "down", text: "" }));
}

const muxNode = (mux) => ({ kind: "mux", name: mux.name, state: mux.state, text: short(mux.packets) });

/** Severity of a host's state; -1 if it has no problem, as when it is up or drained. */
const urgency = ({ state }) => ["disconnected", "fenced", "silent"].indexOf(state);

/** Picks up to HOSTS_DRAWN hosts: those with problems first, then the busiest. */
function hostsToDraw(hosts) {
  if (hosts.length <= HOSTS_DRAWN) return hosts;
  const known = hosts.filter(({ name }) => drawn.names.has(name));
  const isNew = hosts.some(({ name, state }) => urgency({ state }) >= 0 && !drawn.names.has(name));
  if (performance.now() > drawn.untilMs || known.length < HOSTS_DRAWN || isNew) {
    const order = [...hosts].sort((a, b) => urgency(b) - urgency(a) || (b.packets ?? 0) - (a.packets ?? 0));
    drawn = {
      untilMs: performance.now() + SAME_HOSTS_MS,
      names: new Set(order.slice(0, HOSTS_DRAWN).map(({ name }) => name)),
    };
  }
  return hosts.filter(({ name }) => drawn.names.has(name));
}

function makeNode({ kind, name }) {
  const inside = [element("span", { class: "name" }, name), element("span", { class: "rate" })];
  const node =
    kind === "mux" || kind === "host"
      ? element("button", { type: "button", class: "node", click: () => choose(kind, name) }, ...inside)
      : element("span", { class: `node ${kind}` }, ...inside);
  return element("li", {}, node);
}

function updateNode(item, { state, text }) {
  const node = item.querySelector(".node");
  const isFine = state === "up" || state === "live";
  node.dataset.state = state;
  write(node.querySelector(".rate"), isFine ? text : state);
}

function makeHost(host) {
  const item = makeNode({ kind: "host", name: host.name });
  item.append(element("ul", { class: "machines" }));
  return item;
}

function updateHost(item, { state, packets, machines }) {
  updateNode(item, { state, text: short(packets) });
  const some = machines.length > MACHINES_DRAWN ? machines.slice(0, MACHINES_DRAWN - 1) : machines;
  const rest = machines.length - some.length;
  const nodes = some.map(({ tenant, address, packets: rate }) => ({
    key: `${tenant}/${address}`,
    kind: "machine",
    name: address,
    state: "up",
    text: short(rate),
  }));
  if (rest > 0) nodes.push({ key: "", kind: "machine", name: `and ${rest} more`, state: "up", text: "" });
  keep(item.querySelector(".machines"), nodes, ({ key }) => key, makeNode, updateNode);
}

function choose(kind, name) {
  chosen = chosen?.kind === kind && chosen.name === name ? null : { kind, name };
  describeChosen();
}

function describeChosen() {
  const all = chosen?.kind === "mux" ? last.muxes : last.hosts;
  const item = chosen && all.find(({ name }) => name === chosen.name);
  for (const node of document.querySelectorAll("#site button.node"))
    node.setAttribute("aria-pressed", String(item ? node.querySelector(".name").textContent === item.name : false));
  write(at("detail"), item ? describe(chosen.kind, item) : "");
}

function describe(kind, { name, state, packets, cpu, flows, drops, machines, routers, clients }) {
  const load = `${short(packets)} packets/s, ${cpu === null ? "–" : Math.round(cpu * 100)} % of a processor`;
  if (kind === "host") {
    const named = machines.map(({ address }) => address);
    return `${name} is ${state}: ${load}. ${count(machines.length, "backend")}: ${named.join(", ")}`;
  }
  const peers = routers.map(({ address, isUp }) => `${address}${isUp ? "" : " (down)"}`);
  const routes = peers.length === 0 ? "" : ` BGP with ${peers.join(", ")}.`;
  const busy = clients.map(({ client, vip, percent }) => `${client} to ${vip} (${percent} %)`);
  const busiest = busy.length === 0 ? "" : ` Busiest clients: ${busy.join(", ")}.`;
  return `${name} is ${state}: ${load}, ${short(flows)} flows, ${short(drops)} packets dropped since its start.${routes}${busiest}`;
}

function draw() {
  const nodeOf = (id) =>
    new Map([...at(id).children].map((item) => [item.dataset.key, item.querySelector(":scope > .node")]));
  const [routers, muxes, hosts] = [nodeOf("routers"), nodeOf("muxes"), nodeOf("hosts")];
  const links = [];
  for (const mux of last.muxes) {
    const node = muxes.get(mux.name);
    const isLive = mux.state === "live";
    const sessions = mux.routers.length > 0 ? mux.routers : [{ address: "Router", isUp: isLive }];
    for (const { address, isUp } of sessions)
      if (routers.has(address))
        links.push({
          from: routers.get(address),
          to: node,
          rate: (mux.packets ?? 0) / sessions.length,
          isDown: !isUp || !isLive,
        });
    links.push({ from: node, to: "fabric", rate: mux.packets, isDown: !isLive && mux.state !== "drained" });
  }
  for (const { name, packets, state, machines } of last.hosts) {
    const node = hosts.get(name);
    if (node === undefined) continue;
    links.push({ from: "fabric", to: node, rate: packets, isDown: state === "silent" || state === "fenced" });
    [...node.parentElement.querySelectorAll(".machine")].forEach((machine, place) =>
      links.push({ from: node, to: machine, rate: machines[place]?.packets }),
    );
  }
  drawLinks(links, at("muxes"), at("hosts"));
}

new ResizeObserver(() => last && draw()).observe(at("site"));
