// The read-only key browser, and the search for the largest keys. Both load data only on request.

import { change, get, latestOnly } from "./api.js";
import { badge, byId, el, empty, failure, meter, render, setText, table } from "./dom.js";
import { NONE, bytes, compact, count, micros, plural, seconds, time } from "./format.js";
import { elementValue, stringValue } from "./value.js";

const PAGE_KEYS = 100;
/** A page ends after this many requests, even if a rare pattern has not filled it. */
const PAGE_REQUESTS_MAX = 20;
const PROGRESS_INTERVAL_MS = 1000;

const [latestPage, latestDetail, latestSearch] = [latestOnly(), latestOnly(), latestOnly()];
const detailCard = byId("key-detail");

/** The current listing: its query, the cursor of the next page, and the keys scanned so far. */
let listing = null;
/** The button of the key that is shown. */
let selected = null;
let progressTimer;

const ttl = (key) => (key.ttl_ms == null ? NONE : seconds(key.ttl_ms / 1000));
const displayName = (key) => (key.name === "" ? el("em", {}, "empty name") : key.name);

export function keyButton(key) {
  if (key.name_truncated) return el("code", { class: "key", title: "The name is too long to open" }, `${key.name}…`);
  const open = (event) => {
    selected?.removeAttribute("aria-current");
    selected = event.currentTarget;
    selected.setAttribute("aria-current", "true");
    location.hash = "#keys";
    showKey(key.db, key.name);
  };
  return el("button", { type: "button", class: "key", title: key.name, onclick: open }, displayName(key));
}

/** `cursors` are those of the value's pages after the first, up to the one to show. */
function showKey(db, name, cursors = []) {
  const show = (...content) => {
    detailCard.replaceChildren(...content.filter(Boolean));
    // The value comes after the whole list, both in the tab order and on a phone.
    detailCard.focus({ preventScroll: true });
    detailCard.scrollIntoView({ block: "nearest" });
  };
  const gone = () => show(empty("This key does not exist any more."));
  return latestDetail(
    get("/v1/key", { db, name, long: true, cursor: cursors.at(-1) ?? "" }),
    ({ key, value, groups }) => (key ? show(...detail(key, value, groups), pager(key, value, cursors)) : gone()),
    (error) => show(failure(error)),
  );
}

const GROUP_COLUMNS = [
  ["Consumer group", (group) => el("code", { class: "key", title: group.name }, group.name), "wide clipped"],
  ["Consumers", (group) => count(group.consumers), "number optional"],
  ["Pending", (group) => count(group.pending), "number"],
  ["Oldest", (group) => (group.oldest_pending_ms == null ? NONE : seconds(group.oldest_pending_ms / 1000)), "number optional"],
  ["Lag", (group) => count(group.lag), "number"],
];

function pager({ db, name }, { next }, cursors) {
  const button = (label, target) => el("button", { type: "button", disabled: !target, onclick: () => showKey(db, name, target) }, label);
  if (!next && !cursors.length) return null;
  return el(
    "footer",
    {},
    button("Previous", cursors.length > 0 && cursors.slice(0, -1)),
    el("p", { class: "muted" }, `Page ${cursors.length + 1}`),
    button("Next", next && [...cursors, next]),
  );
}

function detail(key, value, groups) {
  const isString = key.type === "string";
  const facts = [
    ["Database", key.db],
    ["Length", isString ? plural(key.length, "byte") : plural(key.length, "element")],
    ["Size", bytes(key.bytes)],
    ["TTL", ttl(key)],
    ["Encoding", value.encoding],
  ];
  const columns = value.columns.map((name, index) => [
    name === "id" ? "ID" : name[0].toUpperCase() + name.slice(1),
    (row) => elementValue(row[index]),
    index === value.columns.length - 1 ? "wide value" : "value label",
  ]);
  const content = isString ? stringValue(value.rows[0][0], !value.truncated) : table(columns, value.rows);
  const isShortened = value.truncated && value.rows.some((row) => row.some((cell) => cell.endsWith("…")));
  return [
    el("header", {}, el("h2", { class: "name" }, displayName(key)), badge(key.type)),
    el("dl", { class: "facts" }, facts.map(([name, text]) => el("div", {}, el("dt", {}, name), el("dd", {}, text)))),
    groups.length > 0 && el("div", { id: "groups", class: "scroll summary" }, table(GROUP_COLUMNS, groups)),
    el("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Content" }, content),
    isShortened && el("p", { class: "note" }, "The preview shows only part of this value."),
  ];
}

async function loadPage({ query, cursor, scanned }) {
  const keys = [];
  for (let requests = 1; ; requests++) {
    const page = await get("/v1/keys", { ...query, cursor, limit: PAGE_KEYS - keys.length });
    keys.push(...page.keys);
    [cursor, scanned] = [page.cursor, scanned + page.scanned];
    if (!cursor || keys.length >= PAGE_KEYS || requests === PAGE_REQUESTS_MAX) {
      return { query, cursor, scanned, keys, databases: page.databases };
    }
  }
}

/** Looks up a name without wildcards, which needs no scan. */
async function loadName({ query }) {
  const [{ key }, { databases }] = await Promise.all([
    get("/v1/key", { db: query.db, name: query.pattern }),
    get("/v1/keys", { db: query.db, limit: 1 }),
  ]);
  const keys = key && (!query.type || key.type === query.type) ? [key] : [];
  return { query, cursor: 0, keys, databases };
}

/** Lists the matches of a pattern, and first the key that has exactly this name, such as `cart[17]`. */
async function loadNameAndMatches(position) {
  const [page, named] = await Promise.all([loadPage(position), loadName(position).catch(() => ({ keys: [] }))]);
  const isListed = (key) => page.keys.some(({ name }) => name === key.name);
  return { ...page, exact: named.keys.filter((key) => !isListed(key)) };
}

function showPage(page) {
  listing = page;
  const db = Number(page.query.db);
  const sizes = new Map([[0, 0], [db, 0], ...page.databases.map((size) => [size.db, size.keys])]);
  const options = [...sizes].sort(([a], [b]) => a - b).map(([index, keys]) => el("option", { value: index }, `db ${index} (${compact(keys)})`));
  render(byId("key-db"), options);
  byId("key-db").value = db;

  const columns = [
    ["Name", keyButton, "wide clipped"],
    ["Type", (key) => badge(key.type)],
    ["TTL", ttl, "number optional"],
    ["Size", (key) => bytes(key.bytes), "number"],
  ];
  const keys = [...(page.exact ?? []), ...page.keys.toSorted((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }))];
  const none = page.cursor ? "No match in this part of the database." : "No matching keys.";
  byId("key-list").replaceChildren(keys.length ? table(columns, keys) : empty(none));
  byId("key-list").scrollTop = 0;
  const progress = page.scanned == null ? "" : ` Scanned ${count(page.scanned)} of ${count(sizes.get(db))}.`;
  setText(byId("key-note"), `${plural(keys.length, "key")} on this page.${progress}`);
  byId("key-more").hidden = !page.cursor;
}

function showPageError(error) {
  listing = null;
  render(byId("key-list"), failure(error));
  setText(byId("key-note"), "");
  byId("key-more").hidden = true;
}

function load(loader, position) {
  setText(byId("key-note"), "Searching…");
  return latestPage(loader(position), showPage, showPageError);
}

function search() {
  const query = { db: byId("key-db").value, pattern: byId("key-pattern").value, type: byId("key-type").value };
  const isName = /^([^*?[\\]|\\\\|\\x[0-9a-f]{2})+$/i.test(query.pattern);
  return load(isName ? loadName : query.pattern ? loadNameAndMatches : loadPage, { query, cursor: 0, scanned: 0 });
}

export const openKeys = () => listing ?? search();

byId("key-search").onsubmit = (event) => {
  event.preventDefault();
  search();
};
byId("key-db").onchange = byId("key-type").onchange = search;
detailCard.onkeydown = (event) => {
  if (event.key === "Escape") (selected?.offsetParent ? selected : byId("key-pattern")).focus();
};
byId("key-more").onclick = () => load(loadPage, listing);

function showPrefixes(prefixes) {
  const total = prefixes.reduce((sum, prefix) => sum + prefix.bytes, 0);
  const columns = [
    ["Key prefix", ({ prefix }) => (prefix == null ? el("em", {}, "all other keys") : el("code", { class: "key" }, prefix)), "wide clipped"],
    ["Keys", (prefix) => count(prefix.keys), "number"],
    ["Without a TTL", (prefix) => count(prefix.keys_without_ttl), "number optional"],
    ["Size", (prefix) => bytes(prefix.bytes), "number"],
    ["Share of the data", (prefix) => meter(prefix.bytes / total), "share optional"],
  ];
  render(byId("prefix-list"), prefixes.length ? table(columns, prefixes) : []);
}

function showLargest({ running, started_ms: started, elapsed_ms: elapsed, scanned, total, keys, prefixes }) {
  showPrefixes(prefixes);
  const columns = [
    ["Name", keyButton, "wide clipped"],
    ["DB", (key) => key.db, "optional"],
    ["Type", (key) => badge(key.type)],
    ["Length", (key) => count(key.length), "number optional"],
    ["Size", (key) => bytes(key.bytes), "number"],
    ["Relative size", (key) => meter(key.bytes / keys[0].bytes), "share optional"],
  ];
  const none = started == null ? "The search reads all databases in the background, in short steps between client requests." : "No keys found.";
  render(byId("largest-list"), keys.length ? table(columns, keys) : empty(running ? "Searching…" : none));
  Object.assign(byId("largest-progress"), { hidden: !running, max: total || 1, value: scanned });
  byId("largest-start").setAttribute("aria-disabled", running);
  const done = started == null ? "" : `Scanned ${plural(scanned, "key")} in ${micros(elapsed * 1000)}, at ${time(started)}.`;
  setText(byId("largest-note"), running ? `Scanned ${count(scanned)} of ${plural(total, "key")}…` : done);
  clearTimeout(progressTimer);
  if (running) progressTimer = setTimeout(() => byId("view-largest").hidden || openLargest(), PROGRESS_INTERVAL_MS);
}

function showLargestError(error) {
  showPrefixes([]);
  render(byId("largest-list"), failure(error));
  setText(byId("largest-note"), "");
  byId("largest-progress").hidden = true;
  byId("largest-start").removeAttribute("aria-disabled");
}

export const openLargest = () => latestSearch(get("/v1/largest-keys"), showLargest, showLargestError);

byId("largest-start").onclick = () => latestSearch(change("POST", "/v1/largest-keys"), showLargest, showLargestError);
