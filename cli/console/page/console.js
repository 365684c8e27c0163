/**
 * The console's page: asks its server for data while it is visible, and passes the answers to the parts of the page. When
 * an answer fails or is late, the last one stays, with a note.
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
/** Time in ms after which a missing answer is noted. The server answers within 1 s, even if no Manager does. */
const LATE_MS = 5_000;
/** Reason why a list has no new data, by its name. */
const outdated = new Map();
/** Tenant and name of the VIP whose page is open; null: that of the site is. */
let openVip = null;
let isLoggedIn = false;

// The token stays in this tab, and leaves the address line, where others may read it.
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

/** Opens the page that the address names: "#vip/TENANT/NAME", or a part of the site's. */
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
  // The answer about rates takes a second, over which they are measured.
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

/** The site stays as it was last seen. Of the Managers, nothing is known. */
function showNoCluster(reason) {
  showHealth("unhealthy", `no new data: ${reason}`);
  $("#replicas").replaceChildren();
  showHolders([]);
  $("#site-page").classList.add("old");
}

/**
 * Asks again and again while the page is visible, and until `isOpen` returns false. `failed` is called with the reason
 * why there is no answer. `form` returns the question. `includesWait`: the time for an answer is a part of `everyMs`.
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
