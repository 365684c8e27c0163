/**
 * Entry point of the console's page: polls the server while the page is visible, and passes the responses to the page's
 * sections. When a request fails or is late, the last data stays on screen, with a warning.
 */
import { element, keep, write } from "./elements.js";
import { observe, showChanges } from "./events.js";
import { runScope, useForms } from "./forms.js";
import { showSite } from "./site.js";
import { beginVip, showHolders, showNoFlows, showNoVip, showRecentFlows, showVip } from "./vip.js";
import { onTest, showPorts, showVips } from "./vips.js";

const $ = (selector) => document.querySelector(selector);
const KEY = "ananta-token";
const PROBLEMS = 5;
/** Time in ms after which a missing response is reported. The server responds within 1 s, even without Managers. */
const LATE_MS = 5_000;
/** Reason why a list has no new data, by its name. */
const outdated = new Map();
/** Tenant and name of the VIP whose page is open; null: the site overview is open. */
let openVip = null;
let isLoggedIn = false;

// Move the token to this tab's session storage: bystanders could read it in the address bar.
if (/^#[0-9a-f]{16,}$/.test(location.hash)) {
  sessionStorage.setItem(KEY, location.hash.slice(1));
  history.replaceState(null, "", location.pathname);
}

async function ask(path, form) {
  const response = await fetch(path, {
    method: form === undefined ? "GET" : "POST",
    headers: { authorization: `Bearer ${sessionStorage.getItem(KEY) ?? ""}` },
    body: form === undefined ? undefined : JSON.stringify(form),
  }).catch(() => {
    throw new Error("`ananta console` does not answer");
  });
  const answer = await response.json();
  if (response.status === 401) {
    if ($("#login").hidden) logIn(true);
    showHealth("", answer.error);
  }
  if (!response.ok) throw new Error(answer.error);
  return answer;
}

function logIn(isNeeded) {
  $("#login").hidden = !isNeeded;
  isLoggedIn = !isNeeded;
  showPage();
  if (isNeeded) $("#token").select();
}

function showPage() {
  $("nav").hidden = !isLoggedIn;
  $("#site-page").hidden = !isLoggedIn || openVip !== null;
  $("#vip-page").hidden = !isLoggedIn || openVip === null;
}

/** Opens the page that the URL fragment names: "#vip/TENANT/NAME", or a section of the site overview. */
function navigate() {
  const [, tenant, name] = /^#vip\/([^/]+)\/([^/]+)$/.exec(location.hash) ?? [];
  const vip = name === undefined ? null : { tenant, name };
  const wasOfVip = openVip !== null;
  openVip = vip;
  document.title = vip === null ? "Ananta" : `${tenant}/${name} – Ananta`;
  showPage();
  if (vip === null) {
    if (wasOfVip) document.getElementById(location.hash.slice(1))?.scrollIntoView();
    return;
  }
  beginVip(vip);
  scrollTo(0, 0);
  $("#vip-name").focus({ preventScroll: true });
  const isOpen = () => openVip === vip;
  // This request takes a second: the window over which rates are measured.
  follow("/api/vip", 1_000, showVip, showNoVip, { form: () => vip, isOpen, includesWait: true });
  const flowsForm = () => ({ ...vip, failed: $("#only-failed").checked });
  follow("/api/vip-flows", 3_000, showRecentFlows, showNoFlows, { form: flowsForm, isOpen });
}

function showCluster(cluster) {
  logIn(false);
  const { health, replicas } = cluster;
  const problems = [...cluster.problems];
  for (const [list, reason] of outdated) problems.push(`no new data about ${list}: ${reason}`);
  showHealth(health, health);
  keep(
    $("#replicas"),
    replicas,
    ({ id, address }) => id ?? address,
    ({ address }) => element("li", { title: `Manager at ${address}` }),
    (item, { id, address, state }) => {
      item.dataset.state = state;
      const name = id ?? address;
      write(item, state === "leader" ? `${name} leads` : state === "follower" ? String(name) : `${name} ${state}`);
    },
  );
  $("#problems").hidden = problems.length === 0;
  showTexts($("#problems > ul"), problems.slice(0, PROBLEMS));
  const more = problems.slice(PROBLEMS);
  $("#problems details").hidden = more.length === 0;
  write($("#problems summary"), `and ${more.length} more`);
  showTexts($("#problems details ul"), more);
  $("#site-page").classList.remove("old");
  showSite(cluster);
  showHolders(cluster.holders);
  observe(cluster);
}

const showTexts = (list, texts) =>
  keep(
    list,
    texts.map((text, place) => ({ text, place })),
    ({ place }) => place,
    () => element("li"),
    (item, { text }) => write(item, text),
  );

function showHealth(state, text) {
  const health = $("#health");
  health.dataset.state = state;
  write(health, text);
}

/** Marks the drawing of the site as stale, and clears the replicas and address holders. */
function showNoCluster(reason) {
  showHealth("unhealthy", `no new data: ${reason}`);
  $("#replicas").replaceChildren();
  showHolders([]);
  $("#site-page").classList.add("old");
}

/**
 * Polls `path` while the page is visible, until `isOpen` returns false. `failed` receives the reason for a failed or
 * late request. `form` returns the request body. `includesWait`: the response time counts towards `everyMs`.
 */
async function follow(path, everyMs, show, failed, { form, isOpen = () => true, includesWait = false } = {}) {
  while (isOpen()) {
    const askedMs = performance.now();
    if (!document.hidden && $("#login").hidden) {
      const late = setTimeout(() => isOpen() && failed(`no answer for ${LATE_MS / 1_000} s`), LATE_MS);
      try {
        const answer = await ask(path, form?.());
        if (isOpen()) show(answer);
      } catch (error) {
        if (isOpen() && $("#login").hidden) failed(error.message);
      }
      clearTimeout(late);
    }
    await new Promise((resolve) => setTimeout(resolve, everyMs - (includesWait ? performance.now() - askedMs : 0)));
  }
}

function followList(list, path, everyMs, show) {
  const showNew = (answer) => {
    outdated.delete(list);
    show(answer);
  };
  follow(path, everyMs, showNew, (reason) => outdated.set(list, reason));
}

$("#login").addEventListener("submit", (event) => {
  event.preventDefault();
  sessionStorage.setItem(KEY, $("#token").value.trim().replace(/^.*#/, ""));
  $("#login").hidden = true;
  showHealth("", "connecting");
});
addEventListener("hashchange", navigate);
navigate();
useForms(ask);
onTest(runScope);
follow("/api/cluster", 500, showCluster, showNoCluster);
followList("VIPs", "/api/vips", 3_000, showVips);
followList("SNAT ports", "/api/snat", 15_000, showPorts);
followList("events", "/api/events", 2_000, showChanges);
