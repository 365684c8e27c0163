/** The VIPs with the health of their backends and their SNAT ports, one page at a time. */
import { count, element, keep, short, write } from "./elements.js";

const ROWS = 25;
const MACHINES = 6;
const at = (id) => document.getElementById(id);
let vips = [];
let ports = new Map();
let first = 0;
/** Called with VIP and port when the user wants to test a rule. */
let test = () => {};

export const onTest = (callback) => void (test = callback);

export function showVips(all) {
  vips = all.map((vip) => ({ ...vip, text: searchText(vip) }));
  show();
}

export function showPorts(all) {
  ports = new Map(all.map((one) => [one.vip, one]));
  show();
}

/** A VIP counts as failing if its SNAT ports are forecast to run out within this time. */
const SOON_SECONDS = 86_400;
const runsOutSoon = (seconds) => seconds !== null && seconds < SOON_SECONDS;
const lacksMachines = ({ rules, members }) => rules.length > 0 && members.length === 0;

const isFailing = (vip) =>
  vip.state !== "serving" ||
  lacksMachines(vip) ||
  vip.members.some(({ health }) => health !== "up" && health !== "standby") ||
  runsOutSoon(ports.get(vip.address)?.exhaustedInSeconds ?? null);
const searchText = ({ name, tenant, address, members }) =>
  `${tenant}/${name} ${address} ${members.map(({ dip }) => dip).join(" ")}`.toLowerCase();

function show() {
  const words = at("search").value.toLowerCase().split(/\s+/).filter(Boolean);
  const onlyFailing = at("failing").checked;
  const failing = vips.filter(isFailing);
  write(at("failing-count"), `${failing.length.toLocaleString("en")} with problems`);
  const found = (onlyFailing ? failing : vips).filter(({ text }) => words.every((word) => text.includes(word)));
  if (first >= found.length) first = 0;
  const page = found.slice(first, first + ROWS);
  const range = found.length > ROWS ? `${first + 1}–${first + page.length} of ` : "";
  write(at("found"), `${range}${count(found.length, "VIP")}`);
  at("previous").parentElement.hidden = found.length <= ROWS;
  at("previous").disabled = first === 0;
  at("next").disabled = first + ROWS >= found.length;
  at("no-vips").hidden = found.length > 0;
  write(at("no-vips"), vips.length === 0 ? "There are none yet. ananta apply creates them." : "None of them matches.");
  keep(at("vips"), page, rowKey, makeRow, updateRow);
}

const testedRule = ({ rules }) => rules.find(({ protocol, port }) => protocol.startsWith("tcp") && port > 0);

/** The key includes everything that `makeRow` renders, so that a change recreates the row. */
const rowKey = (vip) => [vip.address, vip.tenant, vip.name, testedRule(vip)?.port].join(" ");

function makeRow(vip) {
  const { name, tenant, address } = vip;
  const rule = testedRule(vip);
  return element(
    "tr",
    {},
    element(
      "th",
      { scope: "row" },
      element("a", { href: `#vip/${tenant}/${name}` }, element("span", { class: "tenant" }, `${tenant}/`), name),
    ),
    element(
      "td",
      {},
      rule === undefined
        ? address
        : element(
            "button",
            {
              type: "button",
              class: "link",
              title: `run scope tcp ${address} ${rule.port}`,
              click: () => test(address, rule.port),
            },
            address,
          ),
    ),
    ...["State", "Backends", "SNAT ports", "Forecast"].map((label) => element("td", { "data-label": label })),
  );
}

function updateRow(row, vip) {
  const { address, state, members } = vip;
  const [, stateCell, membersCell, portsCell, forecastCell] = row.querySelectorAll("td");
  stateCell.dataset.state = state === "serving" ? "up" : "down";
  write(stateCell, state);
  const up = members.filter(({ health }) => health === "up").length;
  const text = JSON.stringify(members);
  if (membersCell.dataset.text !== text) {
    membersCell.dataset.text = text;
    const shown = [...members].sort((a, b) => (a.health === "up") - (b.health === "up")).slice(0, MACHINES);
    const more = members.length - shown.length;
    const moreState = members.length - up > MACHINES ? "down" : "up";
    membersCell.replaceChildren(
      element("span", { class: "up" }, members.length === 0 ? "no backends" : `${up} of ${members.length} up`),
      element("ul", { class: "members" }, ...shown.map(memberItem)),
      more > 0 ? element("span", { class: "more", "data-state": moreState }, `and ${more} more`) : "",
    );
  }
  membersCell.dataset.state = lacksMachines(vip) ? "down" : "";
  const own = ports.get(address);
  write(portsCell, own === undefined ? "none" : `${short(own.inUse)} of ${short(own.stock)}`);
  portsCell.title = own === undefined ? "" : `${short(own.owned)} ports belong to backends`;
  portsCell.classList.toggle("faint", own === undefined);
  const forecast = own === undefined ? null : own.exhaustedInSeconds;
  write(forecastCell, own === undefined ? "" : forecastText(forecast));
  forecastCell.dataset.state = forecast === null ? "up" : runsOutSoon(forecast) ? "down" : "drained";
}

const memberItem = ({ dip, health, reason, share }) =>
  element(
    "li",
    { "data-state": health, title: reason ? `${health}: ${reason}` : health },
    dip,
    element("b", {}, health === "up" || share > 0 ? `${Math.round(share)} %` : health),
  );

function forecastText(seconds) {
  if (seconds === null) return "enough";
  if (seconds === 0) return "exhausted";
  const hours = seconds / 3_600;
  if (hours < 1) return `full in ${Math.ceil(hours * 60)} min`;
  return `full in ${hours < 48 ? `${hours.toFixed(0)} h` : count(Math.round(hours / 24), "day")}`;
}

function restart() {
  first = 0;
  show();
}
at("search").addEventListener("input", restart);
at("failing").addEventListener("change", restart);
at("previous").addEventListener("click", () => {
  first = Math.max(0, first - ROWS);
  show();
});
at("next").addEventListener("click", () => {
  first += ROWS;
  show();
});
