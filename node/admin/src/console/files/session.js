// Who is signed in. The access key is kept for this tab and forgotten at sign-out; the node keeps no session.

/**
 * @typedef {import("./sign.js").Credentials} Credentials
 */

import { authorize } from "./sign.js";

const PLACE = "trellis";
/** A node that accepts a connection and never responds must not block polling. */
const READ_TIMEOUT_MS = 30_000;

/** @type {Credentials | null} */
let credentials = JSON.parse(sessionStorage.getItem(PLACE) ?? "null");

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

/** Keeps the key, if the node knows it. @param {string} key @param {string} secret */
export async function signIn(key, secret) {
  const answer = await reach("/v1/me", {});
  const region = answer.headers.get("x-amz-bucket-region") ?? "us-east-1";
  const date = Date.parse(answer.headers.get("date") ?? "");
  credentials = { key, secret, region, offsetMs: Number.isNaN(date) ? 0 : date - Date.now() };
  try {
    // Without a quorum, a node can verify the key only for a request of its status.
    await Promise.any([admin("GET", "/v1/me"), admin("GET", "/v1/status")]);
  } catch (error) {
    credentials = null;
    throw /** @type {AggregateError} */ (error).errors[0];
  }
  sessionStorage.setItem(PLACE, JSON.stringify(credentials));
}

export function signOut() {
  credentials = null;
  sessionStorage.clear();
  // It has the names of uploads that were interrupted.
  localStorage.clear();
  // What is in memory goes as well.
  location.replace(location.pathname);
}

/** Asks the admin API. @param {string} method @param {string} path @param {unknown} [json] @returns {Promise<any>} */
export async function admin(method, path, json) {
  const body = json === undefined ? "" : JSON.stringify(json);
  const headers = authorize(who(), { method, path, body });
  if (body) headers["content-type"] = "application/json";
  const signal = method === "GET" ? AbortSignal.timeout(READ_TIMEOUT_MS) : undefined;
  const answer = await reach(path, { method, headers, signal, body: body || undefined });
  const text = await answer.text();
  if (answer.ok) return text ? JSON.parse(text) : null;
  throw refusal(answer.status, text);
}

/** A fetch whose failure is told in a sentence. @param {string} address @param {RequestInit} options */
export async function reach(address, options) {
  try {
    return await fetch(address, { cache: "no-store", ...options });
  } catch (error) {
    if (options.signal?.aborted && options.signal.reason?.name !== "TimeoutError") throw error;
    throw new Refused(0, "", "The node does not respond. Check that it is running and that you can reach its network.");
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
