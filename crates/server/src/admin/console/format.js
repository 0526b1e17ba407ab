// Formats numbers, sizes and times. A missing value is shown as a dash.

export const NONE = "–";

const optional = (format) => (value) => (value == null ? NONE : format(value));
const threeDigits = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const compactFormat = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

export const count = optional((value) => Math.round(value).toLocaleString("en"));

export const compact = optional((value) => compactFormat.format(value));

export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

export const bytes = optional((value) => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const unit = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${(value / 1024 ** unit).toFixed(unit && value < 100 * 1024 ** unit ? 1 : 0)} ${units[unit]}`;
});

export const micros = optional((value) => {
  if (value >= 1e6) return `${threeDigits.format(value / 1e6)} s`;
  return value >= 1000 ? `${threeDigits.format(value / 1000)} ms` : `${Math.round(value)} µs`;
});

export const seconds = optional((value) => {
  const whole = Math.floor(value);
  if (whole < 60) return `${whole} s`;
  if (whole < 3600) return `${Math.floor(whole / 60)} min`;
  if (whole < 86400) return `${Math.floor(whole / 3600)} h ${Math.floor((whole % 3600) / 60)} min`;
  return `${Math.floor(whole / 86400)} d ${Math.floor((whole % 86400) / 3600)} h`;
});

/** The local time of day, with the date unless it is today. */
export function time(milliseconds) {
  const date = new Date(milliseconds);
  const clock = date.toLocaleTimeString("en-GB");
  if (date.toDateString() === new Date().toDateString()) return clock;
  return `${date.toLocaleDateString("en-GB", { day: "numeric", month: "short" })} ${clock}`;
}

/** Turns a message of the API, which may start in lower case and have no full stop, into a sentence. */
export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1) + (/[.?!]$/.test(text) ? "" : ".");

/** Names the nodes that a response lacks. */
export function missingNodes(missing) {
  const ids = Object.keys(missing ?? {});
  return ids.length ? `No data from ${ids.length === 1 ? "node" : "nodes"} ${ids.join(", ")}.` : "";
}
