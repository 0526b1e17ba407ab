// The verdict and the doctor's findings, or the reason why they are unknown.

import { badge, byId, el, render, setText } from "./dom.js";
import { count, time } from "./format.js";

function show(status, verdict, summary, findings = []) {
  byId("health").dataset.status = status;
  // Everything that was loaded earlier is greyed out while its age is unknown.
  document.body.classList.toggle("stale", status === "unknown");
  setText(byId("verdict"), verdict);
  setText(byId("summary"), summary);
  render(byId("findings"), findings.map(finding));
  document.title = `${verdict.split(".")[0]} · Quorate`;
}

function finding({ id, node, severity, summary, evidence, remedy, runbook, sources }) {
  return el(
    "li",
    { "data-id": id, "data-node": node },
    badge(severity, severity),
    el(
      "div",
      {},
      el("p", {}, el("strong", {}, summary), " ", el("span", { class: "muted" }, evidence)),
      el("p", {}, remedy, sources ? " `quorate doctor` names the clients and keys." : ""),
    ),
    el("code", { class: "muted", title: `Documentation: ${runbook}` }, id),
  );
}

export function showHealth(report, cluster) {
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
