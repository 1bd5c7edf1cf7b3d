// The credentials of this tab: an access key, or a session from single sign-on. They are deleted at sign-out.

/**
 * @typedef {{ provider: import("./sso.js").Provider, subject: string, name: string, expiresMs: number }} Session
 * @typedef {import("./sign.js").Credentials & { session?: Session }} Credentials
 * @typedef {{ isRead?: boolean, timeoutMs?: number, ifLost?: string }} Effect `isRead`: the request changes nothing, which is the
 *   default for GET and HEAD. `ifLost`: what may have happened if the response to a change does not arrive.
 * @typedef {{ status: number, headers: Headers, text: string }} Reply
 */

import { authorize } from "./sign.js";

const PLACE = "trellis";
/** A node that accepts a connection and never responds must not block a page. A change has no time limit, because giving up
 * would not undo it.
 */
const READ_TIMEOUT_MS = 30_000;
/** The statuses with which a proxy reports that it got no response from the node. */
const GATEWAY_ERRORS = [502, 504];
const IF_LOST = "The change may have been made, so check before you repeat it.";
/** No request starts this close to the expiry of its session, because the node's clock is known only to the second. */
const EXPIRY_MARGIN_MS = 5000;
/** The statuses with which a node rejects a session token. */
const REJECTIONS = [400, 401, 403];
/** The item of the local storage that records a sign-out from a session. */
export const SIGNED_OUT = "trellis-signed-out";

/** @type {Credentials | null} */
let credentials = JSON.parse(sessionStorage.getItem(PLACE) ?? "null");
/** The credentials that a node has rejected before their expiry. @type {Credentials | null} */
let rejected = null;
/** The requests that wait for a new session. @type {(() => void)[]} */
const waiting = [];

/** A tab that was opened from another one has a copy of its credentials, so a sign-out is announced to all tabs. */
const signOuts = new BroadcastChannel("trellis-sign-out");
signOuts.onmessage = ({ data }) => credentials && data === userOf(credentials) && forget();

/** Identifies a user across the renewals of a session. @param {Credentials} credentials */
const userOf = ({ key, session }) => (session ? `${session.provider.name}:${session.subject}` : key);

/** Something that was refused, in the words of the server. */
export class Refused extends Error {
  /** @param {number} status @param {string} code @param {string} message */
  constructor(status, code, message) {
    super(message);
    this.status = status;
    this.code = code;
  }
}

export const isSignedIn = () => credentials !== null;

/** @returns {Credentials} */
export function who() {
  if (!credentials) throw new Refused(401, "", "You are signed out.");
  return credentials;
}

/** The time on the node, in milliseconds since the Unix epoch. */
export const now = () => Date.now() + who().offsetMs;

/** The remaining life of a session from single sign-on, in seconds. An access key has no such limit. */
export function secondsLeft() {
  const session = credentials?.session;
  if (!session) return Number.POSITIVE_INFINITY;
  return credentials === rejected ? 0 : Math.max(0, (session.expiresMs - EXPIRY_MARGIN_MS - now()) / 1000);
}

/** The region and the clock of the node, which signatures depend on. @param {Reply} response Any response of the admin API. */
export function signingContext({ headers }) {
  const date = Date.parse(headers.get("date") ?? "");
  return {
    region: headers.get("x-amz-bucket-region") ?? "us-east-1",
    offsetMs: Number.isNaN(date) ? 0 : date - Date.now(),
  };
}

/** Keeps the key, if the node knows it. @param {string} key @param {string} secret */
export async function signIn(key, secret) {
  const candidate = { key, secret, ...signingContext(await exchange("/v1/me")) };
  try {
    // Without a quorum, a node can verify the key only for a request of its status.
    await Promise.any([adminAs(candidate, "GET", "/v1/me"), adminAs(candidate, "GET", "/v1/status")]);
  } catch (error) {
    const [first] = /** @type {AggregateError} */ (error).errors;
    // Errors of the admin API have no code.
    if (!/signature .* does not match/.test(first.message)) throw first;
    throw new Error("The secret key does not belong to this access key, or a proxy has altered the request.");
  }
  keep(candidate);
}

/** Signs all further requests with these credentials, and resumes those that waited for them. @param {Credentials} next */
export function keep(next) {
  credentials = next;
  sessionStorage.setItem(PLACE, JSON.stringify(credentials));
  for (const resume of waiting.splice(0)) resume();
}

/** Signs out every tab of this user. */
export function signOut() {
  if (credentials) signOuts.postMessage(userOf(credentials));
  forget();
}

function forget() {
  const hadSession = Boolean(credentials?.session);
  credentials = null;
  sessionStorage.clear();
  // It has the names of uploads that were interrupted.
  localStorage.clear();
  if (hadSession) localStorage.setItem(SIGNED_OUT, "true");
  // What is in memory goes as well.
  location.replace(location.pathname);
}

/** Sends a request with the current credentials. If the session has expired or was revoked, the request waits until the user
 * has signed in again, so that uploads and other long operations continue.
 * @template T @param {(signer: Credentials) => Promise<T>} send
 */
export async function withCredentials(send) {
  for (;;) {
    while (secondsLeft() === 0) await new Promise((resume) => waiting.push(() => resume(null)));
    const signer = who();
    try {
      return await send(signer);
    } catch (error) {
      if (!signer.session || !(await isSessionRejected(signer, error))) throw error;
      if (signer === credentials) rejected = signer;
    }
  }
}

/** Whether a request failed because of its session. The error cannot always show that: a response to HEAD has no error code, and
 * browsers can report an early response to an upload as a lost connection.
 * @param {Credentials} signer @param {unknown} error
 */
async function isSessionRejected(signer, error) {
  const isRejection = (/** @type {unknown} */ error) => error instanceof Refused && REJECTIONS.includes(error.status);
  if (!(error instanceof Refused) || error.code === "AccessDenied") return false;
  if (error.status !== 0 && !isRejection(error)) return false;
  return adminAs(signer, "GET", "/v1/me").then(() => false, isRejection);
}

/** Sends a request to the admin API.
 * @param {string} method @param {string} path @param {unknown} [json] @param {Effect} [effect] @returns {Promise<any>}
 */
export const admin = (method, path, json, effect) =>
  withCredentials((signer) => adminAs(signer, method, path, json, effect));

/** Sends a POST that changes nothing to the admin API. @param {string} path @param {unknown} json */
export const inquire = (path, json) => admin("POST", path, json, { isRead: true });

/** @param {Credentials} signer @param {string} method @param {string} path @param {unknown} [json] @param {Effect} [effect] */
async function adminAs(signer, method, path, json, effect) {
  const body = json === undefined ? "" : JSON.stringify(json);
  const headers = authorize(signer, { method, path, body });
  if (body) headers["content-type"] = "application/json";
  return fetchJson(path, { method, headers, body: body || undefined, ...effect });
}

/** @param {string} address @param {RequestInit & Effect} [options] @returns {Promise<any>} */
export const fetchJson = async (address, options = {}) => jsonOf(await exchange(address, options), options);

/** The JSON of a response, or else its error. @param {Reply} reply @param {RequestInit & Effect} options @returns {any} */
export function jsonOf({ status, text }, options) {
  if (status >= 300) throw refusal(status, text);
  try {
    return status === 204 ? null : JSON.parse(text);
  } catch {
    throw unreadable(options);
  }
}

/** @param {RequestInit & Effect} options */
const isReadOnly = ({ method = "GET", isRead = ["GET", "HEAD"].includes(method) }) => isRead;

/** The error for a request whose result is unknown. @param {string} cause @param {RequestInit & Effect} options */
const unanswered = (cause, options) =>
  new Refused(0, "", isReadOnly(options) ? cause : `${cause} ${options.ifLost ?? IF_LOST}`.trim());

/** The error for a response that has a good status, but not the expected content. @param {RequestInit & Effect} options */
export const unreadable = (options) => unanswered("The response is incomplete, or is not from the node.", options);

/** Sends a request, and reads the response as a text.
 * @param {string} address @param {RequestInit & Effect} [options] @returns {Promise<Reply>}
 */
export async function exchange(address, options = {}) {
  const reply = await reach(address, options, async (response) => ({
    status: response.status,
    headers: response.headers,
    text: await response.text(),
  }));
  if (GATEWAY_ERRORS.includes(reply.status) && !refusal(reply.status, reply.text).code) {
    throw unanswered(`A proxy got no response from the node (HTTP status ${reply.status}).`, options);
  }
  return reply;
}

/** Sends a request. A read fails unless `consume` finishes within the time limit.
 * @template T @param {string} address @param {RequestInit & Effect} options @param {(response: Response) => Promise<T>} consume
 */
export async function reach(address, options, consume) {
  const { timeoutMs = READ_TIMEOUT_MS } = options;
  const isRead = isReadOnly(options);
  const timeout = isRead && Number.isFinite(timeoutMs) ? AbortSignal.timeout(timeoutMs) : null;
  const signal = AbortSignal.any([options.signal, timeout].filter((signal) => signal != null));
  // This is outside the `try`, because an invalid header is no failure of the connection.
  const request = new Request(address, { cache: "no-store", ...options, signal });
  try {
    return await consume(await fetch(request));
  } catch (error) {
    options.signal?.throwIfAborted();
    if (error instanceof Refused) throw error;
    if (timeout?.aborted) throw unanswered(`The node has not responded within ${timeoutMs / 1000} seconds.`, options);
    const cause = isRead
      ? "The node does not respond. Check that it is running and that you can reach its network."
      : "The connection to the node failed.";
    throw unanswered(cause, options);
  }
}

/** What an answer in JSON or XML says of an error. @param {number} status @param {string} text */
export function refusal(status, text) {
  try {
    const { code, message } = JSON.parse(text);
    return new Refused(status, code ?? "", message ?? text);
  } catch {
    // The response to HEAD has no body.
    const xml = new DOMParser().parseFromString(text || "<Error/>", "application/xml");
    const said = (/** @type {string} */ name) => xml.querySelector(`Error > ${name}`)?.textContent ?? "";
    return new Refused(status, said("Code"), said("Message") || `The server returned HTTP status ${status}.`);
  }
}
