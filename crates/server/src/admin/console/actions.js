// Operations on the cluster. Each runs only after a confirmation.

import { ApiError, change, send } from "./api.js";
import { byId, el, setText } from "./dom.js";
import { bytes, sentence } from "./format.js";

const TOAST_TIMEOUT_MS = 8000;
const DOWNLOAD_URL_TIMEOUT_MS = 60_000;
const [dialog, runButton, cancelButton, forceLabel] = ["confirm", "confirm-run", "confirm-cancel", "confirm-force"].map(byId);
const force = forceLabel.querySelector("input");

let toastTimer;
/** The action that the dialog shows. */
let shown = null;

function toast(text, isError = false) {
  setText(byId("toast"), text);
  byId("toast").classList.toggle("error", isError);
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => setText(byId("toast"), ""), isError ? 4 * TOAST_TIMEOUT_MS : TOAST_TIMEOUT_MS);
}

/** Opens the dialog. `run(force, progress)` performs the action, and `done` replaces the message of its result. */
function ask(action) {
  shown = { ...action };
  setText(byId("confirm-title"), action.title);
  setText(byId("confirm-text"), action.text);
  setText(byId("confirm-error"), "");
  forceLabel.hidden = true;
  force.checked = false;
  runButton.className = action.isDangerous ? "danger" : "primary";
  showIdle();
  dialog.showModal();
}

function showIdle() {
  shown.isRunning = false;
  setText(runButton, shown.label);
  setText(cancelButton, "Cancel");
  runButton.removeAttribute("aria-disabled");
}

runButton.onclick = async () => {
  const action = shown;
  if (action.isRunning) return;
  action.isRunning = true;
  // The dialog can be closed meanwhile. The action continues, and a toast reports its outcome.
  const isShown = () => dialog.open && shown === action;
  const progress = (text) => isShown() && setText(runButton, text);
  runButton.setAttribute("aria-disabled", "true");
  setText(cancelButton, "Close");
  setText(byId("confirm-error"), "");
  progress("Working…");
  try {
    const { changed, message } = await action.run(force.checked, progress);
    if (isShown()) dialog.close();
    toast((changed && action.done) || sentence(message));
  } catch (error) {
    const text = error.status === 0 ? `${error.message} The action may still have taken effect.` : error.message;
    if (!isShown()) return toast(`${action.label}: ${text}`, true);
    setText(byId("confirm-error"), text);
    if (action.canForce && error.kind === "unsafe") forceLabel.hidden = false;
    showIdle();
  } finally {
    document.dispatchEvent(new Event("refresh"));
  }
};
cancelButton.onclick = () => dialog.close();

/** The buttons of a node's card. */
export function nodeActions({ id, alive, voter, report }, cluster) {
  const path = `/v1/nodes/${id}`;
  const isLeader = cluster.leader === id;
  const actions = [
    alive && voter && !isLeader && !report?.draining && {
      label: "Make leader",
      title: `Transfer leadership to node ${id}?`,
      text: "Writes pause briefly while the leader changes. Clients stay connected.",
      done: `Node ${id} is now the leader.`,
      run: () => change("POST", "/v1/leader/transfer", { to: id }),
    },
    alive && !voter && {
      label: "Promote",
      title: `Promote node ${id} to voter?`,
      text: "The node will count towards the quorum. It must have caught up with the leader.",
      done: `Node ${id} is now a voter.`,
      canForce: true,
      run: (force) => change("POST", `${path}/promote?force=${force}`),
    },
    alive && !report?.draining && {
      label: "Drain",
      title: `Drain node ${id}?`,
      text: `The node ${isLeader ? "transfers leadership, " : ""}reports that it is not ready and refuses new connections, in preparation for a graceful shutdown.`,
      done: `Node ${id} is draining.`,
      run: () => change("PUT", `${path}/drain`),
    },
    report?.draining && {
      label: "Undrain",
      title: `Return node ${id} to service?`,
      text: "The node accepts new connections again.",
      done: `Node ${id} is back in service.`,
      run: () => change("DELETE", `${path}/drain`),
    },
    alive && {
      label: "Snapshot",
      title: `Take a snapshot on node ${id}?`,
      text: "The node writes all its data to disk and keeps serving meanwhile.",
      done: `Node ${id} has taken a snapshot.`,
      run: () => change("POST", "/v1/snapshots", { node: id }),
    },
    {
      label: "Remove",
      title: `Remove node ${id} from the cluster?`,
      text: "This cannot be undone. The node stops serving, and can rejoin only as a new node. Keep its data directory until the doctor shows a quorum without it.",
      done: `Node ${id} was removed.`,
      isDangerous: true,
      canForce: true,
      run: (force) => change("DELETE", `${path}?force=${force}`),
    },
  ];
  return actions.filter(Boolean).map((action) => {
    const style = action.isDangerous ? "quiet destructive" : "quiet";
    return el("button", { type: "button", class: style, "data-id": action.label, onclick: () => ask(action) }, action.label);
  });
}

/** Downloads a backup. After an interruption it resumes, as long as each attempt makes progress. */
async function download(backup, progress) {
  // Browsers move large blobs to disk, so received chunks are collected in blobs.
  const BLOB_BYTES = 32 << 20;
  const blobs = [];
  let [chunks, received, collected] = [[], 0, 0];
  while (received < backup.bytes) {
    const offset = received;
    const response = await send("GET", `/v1/backups/${encodeURIComponent(backup.id)}?offset=${offset}`, { timeout: 0 });
    const reader = response.body.getReader();
    for (;;) {
      const { value } = await reader.read().catch(() => ({}));
      if (!value) break;
      chunks.push(value);
      received += value.length;
      progress(`${Math.floor((100 * received) / backup.bytes)}% of ${bytes(backup.bytes)}`);
      if (received - collected >= BLOB_BYTES) {
        blobs.push(new Blob(chunks));
        [chunks, collected] = [[], received];
      }
    }
    if (received === offset) throw new ApiError("The download was interrupted.", 502);
  }
  return new Blob([...blobs, ...chunks], { type: "application/octet-stream" });
}

/** Returns a new backup and its time. A node that cannot store one streams it from memory. */
async function fetchBackup(progress) {
  let backup;
  try {
    backup = await change("POST", "/v1/backups");
  } catch (error) {
    if (error.status !== 503) throw error;
    const response = await send("GET", "/v1/backups/stream", { timeout: 0 }).catch(() => Promise.reject(error));
    const interrupted = () => Promise.reject(new ApiError("The download was interrupted.", 502));
    return [await response.blob().catch(interrupted), Date.now()];
  }
  return [await download(backup, progress), backup.time_ms];
}

async function saveBackup(_force, progress) {
  const [file, timeMs] = await fetchBackup(progress);
  const url = URL.createObjectURL(file);
  const name = `quorate-${new Date(timeMs).toISOString().replace(/[-:]|\.\d+/g, "")}.backup`;
  el("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), DOWNLOAD_URL_TIMEOUT_MS);
  return { message: `Downloaded ${name} (${bytes(file.size)})` };
}

byId("snapshot").onclick = () =>
  ask({
    label: "Take snapshots",
    title: "Take a snapshot on every node?",
    text: "Each node writes all its data to disk and keeps serving meanwhile.",
    run: () => change("POST", "/v1/snapshots"),
  });

byId("backup").onclick = () =>
  ask({
    label: "Download",
    title: "Download a backup?",
    text: "The file holds all keys, users and settings, including every write acknowledged so far. It is not encrypted.",
    run: saveBackup,
  });
