// Slow requests by stage, and the history of elections and membership changes.

import { get } from "./api.js";
import { byId, el, empty, failure, render, setText, swatch, table } from "./dom.js";
import { micros, missingNodes, time } from "./format.js";

const SLOW_ROWS_MAX = 50;

const STAGES = [
  { key: "queue_us", label: "queue", color: "grey" },
  { key: "forward_us", label: "forwarding", color: "teal" },
  { key: "fsync_us", label: "fsync", color: "amber" },
  { key: "replication_us", label: "replication", color: "blue" },
  { key: "read_index_us", label: "read index", color: "violet" },
  { key: "apply_us", label: "apply", color: "red" },
];

const EVENTS = {
  leader_elected: ["became the leader", "blue"],
  node_added: ["was added", "grey"],
  node_promoted: ["became a voter", "grey"],
  node_demoted: ["became a learner", "grey"],
  node_removed: ["was removed", "grey"],
  node_unreachable: ["became unreachable", "red"],
  node_reachable: ["is reachable again", "teal"],
};

const CAUSES = {
  startup: "startup",
  transfer: "leadership transfer",
  leader_exited: "the leader exited",
  timeout: "heartbeat timeout",
};

function describe({ kind, node, term, cause }) {
  if (kind === "write_loss") return [swatch("red"), "All voters crashed; acknowledged writes may be missing"];
  const [text, color] = EVENTS[kind] ?? ["changed", "grey"];
  const detail = kind === "leader_elected" && [`term ${term}`, CAUSES[cause]].filter(Boolean).join(", ");
  return [swatch(color), `Node ${node} ${text} `, detail && el("span", { class: "muted" }, detail)];
}

export function showEvents(events) {
  const columns = [
    ["Time", (event) => time(event.time_ms), "time"],
    ["Event", describe, "wide wrap"],
  ];
  render(byId("events"), events.length ? table(columns, events) : empty("No events since the nodes started."));
}

function stageBar({ stages }) {
  const present = STAGES.filter(({ key }) => stages[key] > 0);
  const text = present.map(({ key, label }) => `${label} ${micros(stages[key])}`).join(", ");
  const parts = present.map(({ key, color }) => el("i", { class: color, style: { flexGrow: stages[key] } }));
  return el("span", { class: "stages", role: "img", title: text, "aria-label": text }, parts);
}

function longestStage({ stages }) {
  const { key, label } = STAGES.reduce((longest, stage) => (stages[stage.key] > stages[longest.key] ? stage : longest));
  return `${label} ${micros(stages[key])}`;
}

const SLOW_COLUMNS = [
  ["Time", (request) => time(request.time_ms), "time"],
  ["Node", (request) => request.node, "optional"],
  ["Command", ({ command, commands, client }) => el("code", { title: `Client ${client}` }, commands > 1 ? `${command} +${commands - 1}` : command)],
  ["Total", (request) => micros(request.total_us), "number"],
  ["Stages", stageBar, "wide optional"],
  ["Longest stage", longestStage, "flexible"],
];

export async function refreshSlowRequests() {
  try {
    const { requests, threshold_us: threshold, missing } = await get("/v1/slow");
    const rows = requests.slice(0, SLOW_ROWS_MAX);
    const none = threshold == null || threshold < 0 ? "The slow log is disabled." : `No recent request took longer than ${micros(threshold)}.`;
    render(byId("slow"), rows.length ? table(SLOW_COLUMNS, rows) : empty(none));
    render(byId("stages"), rows.length ? STAGES.map(({ label, color }) => el("span", {}, swatch(color), label)) : []);
    setText(byId("slow-note"), missingNodes(missing));
  } catch (error) {
    render(byId("slow"), failure(error));
  }
}
