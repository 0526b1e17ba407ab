// The verdict and the doctor's findings, or the reason why they are unknown.

import { get } from "./api.js";
import { badge, byId, el, render, setText, withCode } from "./dom.js";
import { count, time } from "./format.js";
import { openRunbook } from "./runbook.js";

/** Each request for the sources is a line in the audit trail, so they are not polled with the verdict. */
const SOURCES_INTERVAL_MS = 60_000;

/** The clients and keys behind the findings: for which findings they were requested, when, and the result. */
let sources = null;

const identify = ({ id, node }) => `${id} ${node}`;

export function forgetSources() {
  sources = null;
}

async function refreshSources(findings) {
  const wanted = findings.filter((finding) => finding.sources).map(identify).join();
  if (!wanted) return forgetSources();
  if (sources?.wanted === wanted && Date.now() - sources.time < SOURCES_INTERVAL_MS) return;
  const mine = (sources = { wanted, time: Date.now(), names: sources?.names });
  try {
    mine.names = new Map((await get("/v1/doctor/full")).findings.map((finding) => [identify(finding), finding.sources]));
  } catch (error) {
    if (error.status === 401 || error.status === 403) mine.names = new Map(findings.map((finding) => [identify(finding), []]));
    else mine.time = 0;
  }
}

function sourceList(finding) {
  const names = finding.sources && sources?.names?.get(identify(finding));
  if (!names) return null;
  if (!names.length) return el("p", { class: "sources muted" }, "The names of the clients and keys need admin rights.");
  return el("p", { class: "sources" }, names.map((name) => el("code", {}, name)));
}

function show(status, verdict, summary, findings = []) {
  byId("health").dataset.status = status;
  // Everything that was loaded earlier is greyed out while its age is unknown.
  document.body.classList.toggle("stale", status === "unknown");
  setText(byId("verdict"), verdict);
  setText(byId("summary"), summary);
  render(byId("findings"), findings.map(finding));
  document.title = `${verdict.split(".")[0]} · Quorate`;
}

function finding(one) {
  const { id, node, severity, summary, evidence, remedy, runbook } = one;
  const open = (event) => {
    event.preventDefault();
    openRunbook(runbook);
  };
  return el(
    "li",
    { "data-id": id, "data-node": node },
    badge(severity, severity),
    el(
      "div",
      {},
      el("p", {}, el("strong", {}, withCode(summary)), " ", el("span", { class: "muted" }, withCode(evidence))),
      sourceList(one),
      el("p", {}, withCode(remedy)),
    ),
    el("a", { href: `console/${runbook}`, title: "How to confirm and fix it", onclick: open }, el("code", {}, id)),
  );
}

export function showHealth(report, cluster) {
  refreshSources(report.findings);
  const leader = `${cluster.nodes[cluster.leader]?.alive ? "Leader" : "Last known leader"}: node ${cluster.leader}`;
  const facts = [
    !cluster.cluster ? "The cluster has not formed yet" : cluster.leader == null ? "No leader" : leader,
    `term ${count(cluster.term)}`,
    `commit index ${count(cluster.committed)}`,
    cluster.quorum ? `failures tolerated: ${cluster.failures_tolerated}` : "no quorum",
    cluster.joint && "membership change in progress",
    report.unchecked?.length && `not checked: node ${report.unchecked.join(", ")}`,
  ];
  show(report.status, report.verdict, facts.filter(Boolean).join(" · "), report.findings);
}

/** `last` is the latest successful update, if there was one. */
export function showUnreachable(reason, last) {
  const node = last?.cluster.answered_by ? `Node ${last.cluster.answered_by}` : "The node";
  const others = Object.values(last?.cluster.nodes ?? {})
    .filter((other) => other.id !== last.cluster.answered_by && other.addresses.admin)
    .map((other) => other.addresses.admin);
  const summary = [
    reason,
    last && `The data below is from ${time(last.time)}.`,
    "Retrying.",
    others.length && `Other nodes serve the console at ${others.join(", ")}.`,
  ];
  show("unknown", `Status unknown. ${node}, which serves this page, is not responding.`, summary.filter(Boolean).join(" "));
}

export function showUnknown(verdict, summary) {
  show("unknown", verdict, summary);
}
