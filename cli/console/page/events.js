/** Changes by operators, and what happened to Managers, MUXes and hosts while the page was open. Newest first. */
import { element, keep, write } from "./elements.js";

const SHOWN = 100;
let changes = [];
const seen = [];
/** State by name of the Manager, MUX or host. */
const states = new Map();

const GOOD = new Set(["leader", "follower", "live", "up"]);

function note(atMs, kind, name, state, text) {
  const key = `${kind} ${name}`;
  const before = states.get(key);
  states.set(key, state);
  if (before === undefined || before === state) return;
  seen.unshift({ key: `${key} ${atMs}`, atMs, text, isGood: GOOD.has(state) });
}

export function observe({ atMs, replicas, muxes, hosts }) {
  for (const { id, address, state } of replicas) {
    const name = id ?? address;
    if (state.endsWith("candidate")) continue; // lasts only a few ms
    note(atMs, "Manager", name, state, `Manager ${name} ${state === "leader" ? "leads now" : `is ${text(state)}`}`);
  }
  for (const { name, state } of muxes) note(atMs, "MUX", name, state, `MUX ${name} is ${state}`);
  for (const { name, state } of hosts) note(atMs, "host", name, state, `host ${name} is ${state}`);
  seen.length = Math.min(seen.length, SHOWN);
  show();
}

const text = (state) => (state === "follower" ? "a follower" : state);

export function showChanges(all) {
  changes = all.map(({ index, position, atMs, actor, action, kind, tenant, name, reason }) => ({
    key: `change ${index} ${position ?? 0}`,
    atMs: atMs ?? 0,
    text: `${kind} ${tenant ? `${tenant}/` : ""}${name ?? ""} ${action ?? ""}${actor ? ` by ${actor}` : ""}${reason ? `: ${reason}` : ""}`,
    isGood: true,
  }));
  show();
}

function show() {
  const all = [...seen, ...changes].sort((a, b) => b.atMs - a.atMs).slice(0, SHOWN);
  keep(
    document.querySelector("#events"),
    all,
    ({ key }) => key,
    ({ isGood }) => element("li", { "data-state": isGood ? null : "down" }, element("time"), element("span")),
    (item, { atMs, text: what }) => {
      write(item.firstChild, timeText(atMs));
      write(item.lastChild, what);
    },
  );
}

function timeText(atMs) {
  const time = new Date(atMs);
  const isToday = time.toDateString() === new Date().toDateString();
  return isToday
    ? time.toLocaleTimeString("en-GB")
    : `${time.toLocaleDateString("en-GB", { day: "numeric", month: "short" })} ${time.toLocaleTimeString("en-GB").slice(0, 5)}`;
}
