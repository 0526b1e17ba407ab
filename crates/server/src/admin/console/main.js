// The console's entry point: polling, navigation and sign-in.
//
// Invariant: a verdict is shown only while it is fresh. A watchdog replaces it whenever updates stop, for any reason.

import { refreshSlowRequests, showEvents } from "./activity.js";
import { get, isSignedIn, signIn, signOut } from "./api.js";
import { showArchive } from "./archive.js";
import { refreshClients } from "./clients.js";
import { openCommands, refreshCommands } from "./commands.js";
import { byId, setText } from "./dom.js";
import { time } from "./format.js";
import { forgetSources, showHealth, showUnknown, showUnreachable } from "./health.js";
import { openKeys, openLargest } from "./keys.js";
import { showNodes } from "./nodes.js";
import { interruptTraffic, recordTraffic, refreshHistory } from "./traffic.js";

const POLL_INTERVAL_MS = 2000;
const DETAIL_INTERVAL_MS = 5000;
const WATCHDOG_INTERVAL_MS = 500;
/** Longer than a poll interval plus the time that a node waits for unreachable peers. */
const STALE_TIMEOUT_MS = 8000;

const refreshOverview = () => Promise.all([refreshHistory(), refreshSlowRequests()]);

/** `open` runs when a view is shown, and `refresh` periodically while it is visible. */
const VIEWS = {
  overview: { open: refreshOverview, refresh: refreshOverview },
  commands: { open: openCommands, refresh: refreshCommands },
  clients: { open: refreshClients, refresh: refreshClients },
  keys: { open: openKeys },
  largest: { open: openLargest },
};

/** The latest successful update. */
let last = null;
/** `loading`, `live`, `failed` or `locked`, which means that the node wants credentials. */
let state = "loading";
let [pollTimer, pollNumber] = [null, 0];

const currentView = () => (Object.hasOwn(VIEWS, location.hash.slice(1)) ? location.hash.slice(1) : "overview");

function showView() {
  const isReady = last !== null && state !== "locked";
  for (const name of Object.keys(VIEWS)) {
    byId(`view-${name}`).hidden = !isReady || name !== currentView();
    document.querySelector(`nav a[href="#${name}"]`).ariaCurrent = name === currentView() ? "page" : null;
  }
  if (isReady) VIEWS[currentView()].open();
}

function setState(next) {
  if (state === next) return;
  state = next;
  if (state !== "live") interruptTraffic();
  if (state !== "failed") showView();
}

function showUpdate([report, cluster, stats]) {
  last = { report, cluster, stats, time: Date.now() };
  setState("live");
  showHealth(report, cluster);
  showNodes(last, recordTraffic(stats));
  showArchive(report.archive);
  showEvents(stats.events);
  setText(byId("cluster-id"), cluster.cluster && `Cluster ${cluster.cluster}`);
  setText(byId("source"), `${cluster.answered_by ? `Node ${cluster.answered_by}` : "Starting"} · updated ${time(last.time)}`);
}

function showError(error) {
  if (error.status === 401) {
    const wasLocked = state === "locked";
    setState("locked");
    showUnknown("Sign in to see the cluster.", isSignedIn() ? "The node rejected the credentials." : "This node requires credentials.");
    if (!wasLocked) openLogin();
    return;
  }
  setState("failed");
  if (error.status === 0) showUnreachable(error.message, last);
  else showUnknown("Status unknown.", error.message);
}

async function poll() {
  clearTimeout(pollTimer);
  const [mine, started] = [++pollNumber, performance.now()];
  // A hidden tab costs the cluster nothing.
  if (document.hidden) return;
  try {
    const update = await Promise.all(["/v1/doctor", "/v1/cluster", "/v1/stats"].map((path) => get(path, {}, STALE_TIMEOUT_MS)));
    if (mine === pollNumber) showUpdate(update);
  } catch (error) {
    if (mine === pollNumber) showError(error);
  }
  if (mine !== pollNumber || state === "locked") return;
  pollTimer = setTimeout(poll, Math.max(POLL_INTERVAL_MS / 2, POLL_INTERVAL_MS - (performance.now() - started)));
}

function checkFreshness() {
  // The wall clock also advances while the computer sleeps.
  if (state !== "live" || Math.abs(Date.now() - last.time) < STALE_TIMEOUT_MS) return;
  setState("failed");
  if (document.hidden) showUnknown("Paused.", `Updates resume when this tab is visible. The data below is from ${time(last.time)}.`);
  else showUnreachable("No update has arrived in time.", last);
}

async function refreshDetails() {
  if (state === "live" && !document.hidden) await VIEWS[currentView()].refresh?.();
  setTimeout(refreshDetails, DETAIL_INTERVAL_MS);
}

function openLogin() {
  setText(byId("login-error"), "");
  byId("login").showModal();
}

function showSession() {
  setText(byId("session"), isSignedIn() ? "Sign out" : "Sign in");
}

byId("session").onclick = () => {
  if (!isSignedIn()) return openLogin();
  signOut();
  // Reloading discards all data that the credentials gave access to.
  location.reload();
};
byId("login-cancel").onclick = () => byId("login").close();
byId("login").onclose = () => (byId("token").value = "");
byId("login").onsubmit = async (event) => {
  event.preventDefault();
  const user = byId("user").value.trim();
  try {
    await signIn(user, byId("token").value);
  } catch (error) {
    const rejected = user ? "Invalid user name or password." : "Invalid token or password.";
    setText(byId("login-error"), error.status === 401 ? rejected : error.message);
    return byId("token").select();
  }
  byId("login").close();
  forgetSources();
  showSession();
  showView();
  poll();
};

addEventListener("hashchange", showView);
document.addEventListener("refresh", poll);
document.addEventListener("visibilitychange", () => {
  checkFreshness();
  poll();
});
setInterval(checkFreshness, WATCHDOG_INTERVAL_MS);
setTimeout(refreshDetails, DETAIL_INTERVAL_MS);
showSession();
showView();
poll();
