// DOM helpers. Strings always become text nodes, so data is never parsed as markup.

export const byId = (id) => document.getElementById(id);

function build(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") node[name] = value;
    // The Content-Security-Policy rejects style attributes, but not the style object.
    else if (name === "style") Object.assign(node.style, value);
    else if (value != null && value !== false) node.setAttribute(name, value === true ? "" : value);
  }
  node.append(...children.flat().filter((child) => child != null && child !== false));
  return node;
}

export const el = (tag, attributes = {}, ...children) => build(document.createElement(tag), attributes, children);

export const svg = (tag, attributes = {}, ...children) =>
  build(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/** Sets a text unless it is unchanged, so that screen readers do not announce it again. */
export function setText(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

/** Updates the children of `parent` in place, which keeps focus, selection and scroll position. */
export function render(parent, ...children) {
  const wanted = children.flat().filter(Boolean);
  const present = [...parent.childNodes];
  wanted.forEach((next, index) => (index < present.length ? patch(present[index], next) : parent.append(next)));
  for (const surplus of present.slice(wanted.length)) surplus.remove();
}

function patch(node, next) {
  // A different `data-id` makes it a different element: a focused button must never change its meaning.
  if (node.nodeName !== next.nodeName || node.dataset?.id !== next.dataset?.id) return node.replaceWith(next);
  if (node.nodeType === Node.TEXT_NODE) return setText(node, next.data);
  for (const name of node.getAttributeNames()) if (!next.hasAttribute(name)) node.removeAttribute(name);
  for (const { name, value } of next.attributes) {
    if (name === "style") node.style.cssText = next.style.cssText;
    else if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  node.onclick = next.onclick;
  render(node, [...next.childNodes]);
}

/** Builds a table. A column is `[heading, cell(row), class]`. */
export function table(columns, rows) {
  const head = columns.map(([heading, , style]) => el("th", { scope: "col", class: style }, heading));
  const cells = (row) => columns.map(([, cell, style]) => el("td", { class: style }, cell(row)));
  const body = rows.map((row) => el("tr", {}, cells(row)));
  return el("table", {}, el("thead", {}, el("tr", {}, head)), el("tbody", {}, body));
}

export const empty = (text) => el("p", { class: "empty" }, text);

export const failure = (error) => el("p", { class: "empty failed", role: "alert" }, error.message);

export const badge = (text, tone = "") => el("span", { class: `badge ${tone}` }, text);

export const swatch = (color) => el("i", { class: `swatch ${color}` });

/** A horizontal bar that is filled to a fraction between 0 and 1. */
export const meter = (fraction) =>
  el("span", { class: "meter" }, el("i", { style: { width: `${Math.min(100, fraction * 100).toFixed(1)}%` } }));

/** Shows the spans between backticks as code. */
export const withCode = (text) => text.split("`").map((part, index) => (index % 2 ? el("code", {}, part) : part));
