// The charts. They show the history that the nodes keep. For the last minutes, throughput, latency and errors come
// from the differences between the counters of consecutive polls, which are closer together.

import { get, latestOnly } from "./api.js";
import { Chart } from "./charts.js";
import { byId, setText } from "./dom.js";
import { NONE, bytes, compact, count, micros, missingNodes } from "./format.js";

/** Bucket i of a latency histogram ends at this many microseconds times 2^i. */
const FIRST_BUCKET_US = 16;

const LIVE_WINDOW_MS = 5 * 60_000;
/** Every request for the history repeats this much, because a node may have been late with its part of a point. */
const OVERLAP_SECONDS = 20;

const rate = (value) => (value == null ? NONE : `${count(value)}/s`);
const rateAxis = (value) => `${compact(value)}/s`;

const liveCharts = [
  new Chart(byId("throughput"), {
    series: [
      { key: "commands", label: "All", color: "blue" },
      { key: "writes", label: "Writes", color: "teal" },
    ],
    formatValue: rate,
    formatAxis: rateAxis,
    top: 10,
  }),
  new Chart(byId("latency"), {
    series: [
      { key: "p50", label: "p50", color: "blue" },
      { key: "p99", label: "p99", color: "amber" },
    ],
    formatValue: micros,
    formatAxis: micros,
    top: 100,
  }),
  new Chart(byId("errors"), {
    series: [{ key: "errors", label: "Replies", color: "red", hidesZero: true }],
    formatValue: rate,
    formatAxis: rateAxis,
    top: 10,
  }),
];

const historyCharts = [
  new Chart(byId("memory"), {
    series: [
      { key: "used_memory_bytes", label: "Used", color: "blue" },
      { key: "maxmemory", label: "maxmemory", color: "amber" },
    ],
    formatValue: bytes,
    formatAxis: (value) => bytes(value).replace(".0", ""),
    top: 1 << 20,
    base: 1024,
  }),
  new Chart(byId("evictions"), { series: [{ key: "evictions", label: "Keys", color: "violet" }], formatValue: rate, formatAxis: rateAxis, top: 10 }),
  new Chart(byId("connections"), { series: [{ key: "clients", label: "Open", color: "teal" }], formatValue: count, formatAxis: compact, top: 10 }),
];

const latestHistory = latestOnly();

let samples = [];
let previous = {};
/** The points of the nodes, with their `time` by the browser's clock. */
let history = [];
/** When they were last loaded, or null to load the whole period. */
let historyTime = null;

const periodSeconds = () => Number(byId("period").value);

function draw() {
  const past = history.filter((point) => point.time >= Date.now() - periodSeconds() * 1000);
  const beforeLive = past.filter((point) => point.time < (samples[0]?.time ?? Infinity));
  for (const chart of liveCharts) chart.update([...beforeLive, ...samples]);
  for (const chart of historyCharts) chart.update(past);
}

export function refreshHistory() {
  const started = Date.now();
  const missed = historyTime === null ? Infinity : Math.abs(started - historyTime) / 1000 + OVERLAP_SECONDS;
  const add = ({ now_ms: now, points }) => {
    const added = points.map((point) => ({
      ...point,
      time: point.time_ms + started - now,
      p50: point.p50_us,
      p99: point.p99_us,
      maxmemory: point.maxmemory_bytes || null,
    }));
    const isKept = (point) => point.time_ms < (points[0]?.time_ms ?? Infinity) && point.time >= started - periodSeconds() * 1000;
    [history, historyTime] = [[...history.filter(isKept), ...added], started];
    draw();
  };
  // The verdict shows why a node does not reply.
  return latestHistory(get("/v1/history", { seconds: Math.ceil(Math.min(missed, periodSeconds())) }), add, () => {});
}

byId("period").onchange = () => {
  historyTime = null;
  refreshHistory();
};

const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);

/** Interpolates within a bucket, like Prometheus' `histogram_quantile`. */
function quantile(buckets, fraction) {
  let rank = fraction * sum(buckets);
  for (const [index, observed] of buckets.entries()) {
    const upper = FIRST_BUCKET_US * 2 ** index;
    const lower = index ? upper / 2 : 0;
    if (observed > 0 && rank <= observed) return lower + ((upper - lower) * rank) / observed;
    rank -= observed;
  }
  return null;
}

/** Adds a sample to the charts, and returns each node's commands per second. */
export function recordTraffic({ nodes, missing }) {
  for (const note of document.querySelectorAll(".chart .note")) setText(note, missingNodes(missing));
  const [rates, buckets] = [{}, []];
  const total = { commands: 0, writes: 0, errors: 0 };
  for (const [id, now] of Object.entries(nodes)) {
    const before = previous[id];
    const elapsed = (now.time_ms - before?.time_ms) / 1000;
    // A restart or CONFIG RESETSTAT makes the counters incomparable.
    if (!(elapsed > 0) || now.incarnation !== before.incarnation || now.commands < before.commands) continue;
    rates[id] = (now.commands - before.commands) / elapsed;
    total.commands += rates[id];
    total.errors += Math.max(0, now.error_replies - before.error_replies) / elapsed;
    for (const [kind, counts] of Object.entries(now.latency_buckets)) {
      const added = counts.map((observed, index) => Math.max(0, observed - (before.latency_buckets[kind]?.[index] ?? 0)));
      added.forEach((observed, index) => (buckets[index] = (buckets[index] ?? 0) + observed));
      if (kind === "write") total.writes += sum(added) / elapsed;
    }
  }
  previous = nodes;

  const time = Date.now();
  const measured = Object.keys(rates).length ? { ...total, p50: quantile(buckets, 0.5), p99: quantile(buckets, 0.99) } : null;
  samples = [...samples.filter((sample) => sample.time >= time - LIVE_WINDOW_MS && sample.time < time), ...(measured ? [{ time, ...measured }] : [])];
  draw();
  return rates;
}

/** Makes the next sample a new baseline, so that no rate is an average over an interruption. The history fills the gap. */
export function interruptTraffic() {
  [previous, samples] = [{}, []];
}
