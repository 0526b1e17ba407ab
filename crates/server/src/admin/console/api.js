// Requests to the admin API, and the credentials that they carry.
//
// A token is kept in the tab's session storage, so that it survives a reload. A password is kept in memory only.

import { sentence } from "./format.js";

const READ_TIMEOUT_MS = 15_000;

/** A failed request. `status` is 0 if the node did not reply. */
export class ApiError extends Error {
  constructor(message, status = 0, kind = "") {
    super(message);
    this.status = status;
    this.kind = kind;
  }
}

/** Header values are strings of bytes. */
const utf8 = (text) => Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

const header = ({ user, secret }) => (user ? `Basic ${btoa(utf8(`${user}:${secret}`))}` : `Bearer ${utf8(secret)}`);

/** Reads, writes or removes the stored token. Some browser settings make the storage throw. */
function withStorage(use) {
  try {
    return use(sessionStorage);
  } catch {
    return null;
  }
}

const storedToken = withStorage((storage) => storage.getItem("token"));
let credentials = storedToken ? { secret: storedToken } : null;

export const isSignedIn = () => credentials !== null;

/** Checks the credentials, and uses them from now on. Throws if the node rejects them. */
export async function signIn(user, secret) {
  const offered = { user, secret: user ? secret : secret.trim() };
  try {
    await send("GET", "/v1/clients?limit=1", { as: offered });
  } catch (error) {
    if (error.status === 401 && !user) return signIn("default", secret);
    // A user with admin rights may still lack the permission to list clients.
    if (error.status !== 403) throw error;
    await send("GET", "/v1/settings", { as: offered });
  }
  signOut();
  credentials = offered;
  if (!user) withStorage((storage) => storage.setItem("token", offered.secret));
}

export function signOut() {
  credentials = null;
  withStorage((storage) => storage.removeItem("token"));
}

/** Sends a request and returns the successful response. A `timeout` of 0 means none. */
export async function send(method, path, { body, timeout = READ_TIMEOUT_MS, as = credentials } = {}) {
  // The header shows that the request comes from this page, also behind a proxy that replaces `Host`.
  const headers = { "Quorate-Console": "1" };
  if (as) headers.Authorization = header(as);
  if (body) headers["Content-Type"] = "application/json";
  const signal = timeout ? AbortSignal.timeout(timeout) : undefined;
  let response;
  try {
    // Relative to the page, which a proxy may serve under a path.
    response = await fetch(`.${path}`, { method, headers, signal, body: body && JSON.stringify(body) });
  } catch (error) {
    throw noReply(error);
  }
  if (response.ok) return response;
  const problem = await response.json().catch(() => ({}));
  const detail = problem.detail ?? `the request failed with HTTP status ${response.status}`;
  const message = response.status === 401 ? "This needs credentials. Sign in first." : sentence(detail);
  throw new ApiError(message, response.status, problem.kind);
}

const noReply = (error) =>
  new ApiError(error.name === "TimeoutError" ? "The node did not reply in time." : "The connection to the node failed.");

const readJson = (response) => response.json().catch((error) => Promise.reject(noReply(error)));

export async function get(path, query = {}, timeout = READ_TIMEOUT_MS) {
  const search = new URLSearchParams(query).toString();
  return readJson(await send("GET", search ? `${path}?${search}` : path, { timeout }));
}

/** Sends a change. The node enforces its timeout. */
export const change = async (method, path, body) => readJson(await send(method, path, { body, timeout: 0 }));

/** Returns a function that starts a request and reports its outcome, unless a newer request has started since. */
export function latestOnly() {
  let latest = 0;
  return async (request, onResult, onError) => {
    const mine = ++latest;
    const [outcome] = await Promise.allSettled([request]);
    if (mine !== latest) return;
    if (outcome.status === "fulfilled") onResult(outcome.value);
    else onError(outcome.reason);
  };
}
