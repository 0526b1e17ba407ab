// The clients of all nodes, by address and one by one.

import { get, latestOnly } from "./api.js";
import { byId, el, empty, failure, render, setText, table } from "./dom.js";
import { NONE, bytes, count, missingNodes, plural, seconds } from "./format.js";

const ROWS_MAX = 200;
const FILTER_TIMEOUT_MS = 250;
/** The flags of `CLIENT LIST` that say what a client is doing. */
const STATES = { b: "blocked", P: "subscribed", x: "in MULTI", O: "monitor", S: "replica", t: "tracking" };

const clipped = (text) => el("span", { class: "clip", title: text }, text || NONE);

const COLUMNS = [
  ["Address", (client) => el("code", { title: `Client ID ${client.id}` }, client.address || "in-process")],
  ["Node", (client) => client.node],
  ["Name", (client) => clipped(client.name)],
  ["User", (client) => clipped(client.user)],
  ["Library", (client) => clipped(client.library)],
  ["DB", (client) => client.db],
  ["Last command", (client) => el("code", {}, client.command === "NULL" ? NONE : client.command)],
  ["State", (client) => [...client.flags].flatMap((flag) => STATES[flag] ?? []).join(", ") || NONE],
  ["Age", (client) => seconds(client.age_seconds), "number"],
  ["Idle", (client) => seconds(client.idle_seconds), "number"],
  ["Memory", (client) => bytes(client.memory_bytes), "number"],
];

const names = (host) => Object.entries(host.names).sort(([, a], [, b]) => b - a).map(([name, total]) => `${name} (${count(total)})`).join(", ");

const HOST_COLUMNS = [
  ["Address", (host) => el("code", {}, host.host || "in-process")],
  ["Names", (host) => el("span", { class: "key", title: names(host) }, names(host) || NONE), "wide clipped"],
  ["Connections", (host) => count(host.connections), "number"],
  ["Idle for a minute", (host) => count(host.idle), "number optional"],
  ["Memory", (host) => bytes(host.memory_bytes), "number optional"],
];

const latest = latestOnly();

function show({ clients, hosts, total, missing }) {
  render(byId("host-list"), hosts.length ? table(HOST_COLUMNS, hosts) : []);
  const none = byId("client-filter").value ? "No client matches the filter." : "No client is connected.";
  render(byId("client-list"), clients.length ? table(COLUMNS, clients) : empty(none));
  const shown = clients.length < total ? `; the ${count(clients.length)} that use the most memory are shown` : "";
  setText(byId("client-note"), `${plural(total, "client")}${shown}. ${missingNodes(missing)}`);
}

function showError(error) {
  render(byId("host-list"));
  render(byId("client-list"), failure(error));
  setText(byId("client-note"), "");
}

export const refreshClients = () =>
  latest(get("/v1/clients", { filter: byId("client-filter").value, limit: ROWS_MAX }), show, showError);

let filterTimer;
byId("client-filter").oninput = () => {
  clearTimeout(filterTimer);
  filterTimer = setTimeout(refreshClients, FILTER_TIMEOUT_MS);
};
