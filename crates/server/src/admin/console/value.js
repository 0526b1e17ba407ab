// Shows the cells of a value, and copies them. The API escapes backslashes, invalid bytes and invisible characters.
//
// Invariant: a copy is exactly the stored text. JSON is only indented, never parsed and written again, because that
// would round large numbers and drop duplicate fields.

import { el } from "./dom.js";

const ESCAPE = /(\\\\|\\x[0-9a-f]{2})/;
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;
/** Characters that could make one text look like another. */
const INVISIBLE = /[\u007f-\u009f\u200b-\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;
/** Deeper levels are not indented further, so that the output stays proportional to the input. */
const DEPTH_MAX = 20;

/** Returns the stored text of a cell, or null if it is not UTF-8. */
function storedText(cell) {
  const encode = (part, index) => {
    if (index % 2 === 0) return [...new TextEncoder().encode(part)];
    return part === "\\\\" ? 0x5c : parseInt(part.slice(2), 16);
  };
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(Uint8Array.from(cell.split(ESCAPE).flatMap(encode)));
  } catch {
    return null;
  }
}

function isJson(text) {
  try {
    return /^\s*[{["]/.test(text) && JSON.parse(text) !== undefined;
  } catch {
    return false;
  }
}

function indent(json) {
  let depth = 0;
  const newline = (change) => `\n${"  ".repeat(Math.min(DEPTH_MAX, (depth += change)))}`;
  const format = (token) => {
    if (token === "{" || token === "[") return token + newline(1);
    if (token === "}" || token === "]") return newline(-1) + token;
    if (token === ",") return token + newline(0);
    return token === ":" ? ": " : token;
  };
  return json.match(JSON_TOKEN).map(format).join("");
}

const visible = (json) => json.replace(INVISIBLE, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** `navigator.clipboard` does not exist on a page that is served over plain HTTP. */
function copyButton(text, label) {
  const copy = ({ currentTarget: button }) => {
    const write = (event) => {
      event.preventDefault();
      event.clipboardData.setData("text/plain", text);
    };
    document.addEventListener("copy", write);
    button.textContent = document.execCommand("copy") ? "Copied" : "Cannot copy";
    document.removeEventListener("copy", write);
  };
  return el("button", { type: "button", class: "quiet copy", onclick: copy, onblur: ({ target }) => (target.textContent = label) }, label);
}

/** Shows a string. `isComplete` is false if the node has shortened it. */
export function stringValue(cell, isComplete) {
  const text = isComplete ? storedText(cell) : null;
  if (text !== null && isJson(text)) return [copyButton(text, "Copy JSON"), el("pre", {}, visible(indent(text)))];
  return [text !== null && copyButton(text, "Copy"), el("pre", {}, cell)];
}

/** Shows an element of a collection. A shortened element ends with `…`, so it is never JSON. */
export function elementValue(cell) {
  const text = /^\s*[{["]/.test(cell) ? storedText(cell) : null;
  return text !== null && isJson(text) ? [copyButton(text, "Copy JSON"), el("code", {}, visible(text))] : el("code", {}, cell);
}
