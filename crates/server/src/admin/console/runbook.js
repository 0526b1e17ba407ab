// Shows a finding's section of the runbook, which the node serves. It reads only the Markdown that those sections use.

import { send } from "./api.js";
import { byId, el, empty, failure, setText, table, withCode } from "./dom.js";

const HEADING = /^#+ (.*)\n/m;
/** A severity in italics, or a link. */
const MARKUP = /\*(\(.+?\))\*|\[([^\]]+)\]\(([^)]+)\)/g;

/** A link within the page opens its section. A link to another page is named, because the node does not serve it. */
function link(label, target, page) {
  if (!target.startsWith("#")) return el("span", { title: `docs/${target}` }, withCode(label));
  const open = (event) => {
    event.preventDefault();
    openRunbook(page + target);
  };
  return el("a", { href: `console/${page}${target}`, onclick: open }, withCode(label));
}

function inline(text, page) {
  const parts = [];
  let position = 0;
  for (const { 0: whole, 1: severity, 2: label, 3: target, index } of text.matchAll(MARKUP)) {
    parts.push(...withCode(text.slice(position, index)), severity ? el("em", {}, withCode(severity)) : link(label, target, page));
    position = index + whole.length;
  }
  return [...parts, ...withCode(text.slice(position))];
}

function blocks(section, page) {
  const block = (text) => {
    const lines = text.split("\n").filter((line) => !/^(>?|<!--.*-->)$/.test(line));
    if (!lines[0]?.startsWith("|")) {
      return lines.map((line) => el("p", { class: line.startsWith(">") && "muted" }, inline(line.replace(/^> /, ""), page)));
    }
    const [headings, , ...rows] = lines.map((line) => line.split("|").slice(1, -1));
    return table(headings.map((heading, index) => [heading, (row) => inline(row[index] ?? "", page), "wrap"]), rows);
  };
  const paragraphs = (text) => text.split("\n\n").flatMap(block);
  return section.split(/^```.*\n/m).flatMap((part, index) => (index % 2 ? el("pre", {}, part) : paragraphs(part)));
}

/** `reference` is a finding's `runbook`: a page and a fragment. */
export async function openRunbook(reference) {
  const [page, id] = reference.split("#");
  let content;
  try {
    const parts = (await (await send("GET", `/console/${page}`)).text()).split(HEADING);
    const heading = parts.findIndex((part, index) => index % 2 && part.toLowerCase().replaceAll(" ", "-") === id);
    content = heading < 0 ? [empty(`See docs/${reference}.`)] : blocks(parts[heading + 1], page);
  } catch (error) {
    content = [failure(error)];
  }
  setText(byId("runbook-title"), id);
  byId("runbook-text").replaceChildren(...content);
  if (!byId("runbook").open) byId("runbook").showModal();
}

byId("runbook-close").onclick = () => byId("runbook").close();
