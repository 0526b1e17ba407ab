// The status of continuous backup, with the restorable time ranges. The card is hidden without an archive.

import { byId, el, empty, render, setText, table } from "./dom.js";
import { NONE, bytes, count, seconds, time } from "./format.js";

const RANGE_COLUMNS = [
  ["Restorable from", ({ first }) => time(first.time_ms), "time"],
  ["To", ({ last }) => time(last.time_ms), "time"],
  ["Length", ({ first, last }) => seconds((last.time_ms - first.time_ms) / 1000), "wide"],
  ["Entries", ({ first, last }) => `${count(first.index)} to ${count(last.index)}`, "number optional"],
];

const fact = (name, value) => el("div", {}, el("dt", {}, name), el("dd", {}, value));

export function showArchive(archive) {
  byId("archive").hidden = !archive;
  if (!archive) return;
  const { location, lag_ms: lag, snapshot, gaps, stored_bytes: size, restorable } = archive;
  render(
    byId("archive-facts"),
    fact("Lag", seconds(lag / 1000)),
    fact("Snapshot", snapshot ? time(snapshot.time_ms) : NONE),
    fact("Size", bytes(size)),
    fact("Gaps", count(gaps.length)),
  );
  const none = size == null ? "The archive has not been listed yet." : "Nothing is restorable yet.";
  render(byId("archive-ranges"), restorable.length ? table(RANGE_COLUMNS, [...restorable].reverse()) : empty(none));
  setText(byId("archive-location"), location);
}
