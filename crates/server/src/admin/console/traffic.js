// Throughput and latency, from the differences between the counters of consecutive polls.

import { Chart, WINDOW_MS } from "./charts.js";
import { byId, setText } from "./dom.js";
import { NONE, compact, count, micros, missingNodes } from "./format.js";

/** Bucket i of a latency histogram ends at this many microseconds times 2^i. */
const FIRST_BUCKET_US = 16;

const charts = [
  new Chart(byId("throughput"), {
    series: [
      { key: "commands", label: "All", color: "blue" },
      { key: "writes", label: "Writes", color: "teal" },
      { key: "errors", label: "Errors", color: "red", hidesZero: true },
    ],
    formatValue: (value) => (value == null ? NONE : `${count(value)}/s`),
    formatAxis: (value) => `${compact(value)}/s`,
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
];

let samples = [];
let previous = {};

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
  const measured = Object.keys(rates).length ? { ...total, p50: quantile(buckets, 0.5), p99: quantile(buckets, 0.99) } : {};
  samples = [...samples.filter((sample) => sample.time >= time - WINDOW_MS && sample.time < time), { time, ...measured }];
  for (const chart of charts) chart.update(samples);
  return rates;
}

/** Makes the next sample a new baseline, so that no rate is an average over an interruption. */
export function interruptTraffic() {
  previous = {};
}
