// The commands that clients send, the errors that they get, and the keys that they request most.

import { get, latestOnly } from "./api.js";
import { byId, el, empty, failure, meter, render, setText, table } from "./dom.js";
import { NONE, count, micros, missingNodes, time } from "./format.js";
import { keyButton } from "./keys.js";

const [latestTable, latestKeys] = [latestOnly(), latestOnly()];

/** The counters of the previous refresh, and when they were loaded. */
let previous = null;

function showTable(counters) {
  const { commands, errors, missing } = counters;
  const elapsed = (performance.now() - previous?.time) / 1000;
  const isComparable = elapsed > 0 && missingNodes(missing) === missingNodes(previous.missing);
  // A restart or CONFIG RESETSTAT lowers the counters.
  const rate = (read) => (isComparable && read(counters) >= read(previous) ? (read(counters) - read(previous)) / elapsed : null);

  const rows = Object.entries(commands).map(([name, row]) => ({ name, ...row, rate: rate((all) => all.commands[name]?.calls ?? 0) }));
  const totalTime = rows.reduce((sum, row) => sum + row.total_us, 0);
  const columns = [
    ["Command", (row) => el("code", {}, row.name), "wide"],
    ["Per second", (row) => count(row.rate), "number"],
    ["Calls", (row) => count(row.calls), "number"],
    ["Errors", (row) => count(row.rejected + row.failed), "number"],
    ["Mean time", (row) => (row.calls ? micros(row.total_us / row.calls) : NONE), "number optional"],
    ["Share of the time", (row) => meter(row.total_us / (totalTime || 1)), "share optional"],
  ];
  rows.sort((a, b) => b.total_us - a.total_us);
  render(byId("command-list"), rows.length ? table(columns, rows) : empty("No commands yet."));
  setText(byId("command-note"), `Totals since each node started. Times are without replication. ${missingNodes(missing)}`);

  const codes = Object.entries(errors).map(([code, total]) => ({ code, total, rate: rate((all) => all.errors[code] ?? 0) }));
  const errorColumns = [
    ["Code", (row) => el("code", {}, row.code), "wide"],
    ["Per second", (row) => count(row.rate), "number"],
    ["Total", (row) => count(row.total), "number"],
  ];
  codes.sort((a, b) => b.total - a.total);
  render(byId("error-list"), codes.length ? table(errorColumns, codes) : empty("No error replies."));
  previous = { ...counters, time: performance.now() };
}

function showHotKeys({ keys, per_second: total, missing }) {
  const columns = [
    ["Name", keyButton, "wide clipped"],
    ["Command", (key) => el("code", {}, key.command), "optional"],
    ["Client", (key) => el("span", { class: "clip", title: key.client }, key.client ?? NONE), "optional"],
    ["Per second", (key) => count(key.per_second), "number"],
    ["Share", (key) => `${count((100 * key.per_second) / (total || 1))}%`, "number"],
  ];
  byId("hot-list").replaceChildren(keys.length ? table(columns, keys) : empty("No key stands out."));
  setText(byId("hot-note"), `Estimated from a sample of the 20 seconds before ${time(Date.now())}. ${missingNodes(missing)}`);
}

function showHotKeysError(error) {
  render(byId("hot-list"), failure(error));
  setText(byId("hot-note"), "");
}

/** Each request is a line in the audit trail, so the keys are not polled. */
const refreshHotKeys = () => latestKeys(get("/v1/hot-keys"), showHotKeys, showHotKeysError);

export const refreshCommands = () => latestTable(get("/v1/commands"), showTable, (error) => render(byId("command-list"), failure(error)));

export function openCommands() {
  previous = null;
  refreshCommands();
  refreshHotKeys();
}

byId("hot-refresh").onclick = refreshHotKeys;
