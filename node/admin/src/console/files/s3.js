// Objects, by the S3 API on the same port.

import { exchange, Refused, refusal, unreadable, who, withCredentials } from "./session.js";
import { authorize, encode, encodeQuery, presign } from "./sign.js";

/**
 * @typedef {import("./sign.js").Texts} Texts
 * @typedef {{ key: string, size: number, modified: Date, version?: string, isDeleted?: boolean }} Item Without `version`, it is
 *   the current version.
 * @typedef {{ folders: string[], items: Item[], next: string | null, deletedFolders?: string[] }} Page
 */

const PREFIX = "/s3";
const DELETE_MAX = 1000;
/** The characters that XML forbids, and references to them. Responses repeat keys, which can contain any character. */
const NOT_IN_XML = /&#x0*([0-8bcef]|1[\da-f]|fff[ef]);|(?![\t\n\r\x7f-\x9f])[\p{Cc}\ufffe\uffff]/giu;
/** @type {Record<number, string>} */
const HEAD_ERRORS = {
  400: "The object cannot be read. The console does not support objects with a customer-provided key (SSE-C).",
  403: "You may not read this object.",
  404: "The object no longer exists.",
};

/** The path of an object. Browsers take `.` and `..` out of paths, unless the slashes around them are coded.
 * @param {string} bucket @param {string} key
 */
export function pathOf(bucket, key) {
  const parts = key.split("/");
  const slash = parts.some((part) => part === "." || part === "..") ? "%2F" : "/";
  return `/${bucket}/${parts.map(encode).join(slash)}`;
}

/** Browsers add `Cache-Control` to uncached and conditional requests, and S3 would store it with the object. They leave an
 * empty one alone, which the node treats as absent.
 */
export const NO_CACHE_CONTROL = { "cache-control": "" };

/** The query for a download. The browser would otherwise decompress an object that is stored with a `Content-Encoding`. */
export const STORED_BYTES = { "response-content-encoding": "identity" };

/** Sends a request that is answered with a text. `body` is signed.
 * @param {string} method @param {string} path @param {{ query?: Texts, headers?: Texts, body?: string, signal?: AbortSignal }} [more]
 */
export async function call(method, path, { query = {}, headers = {}, body = "", signal } = {}) {
  if (/\/\.\.?$/.test(path)) {
    throw new Refused(0, "", "Browsers cannot request an object with this key. Use another S3 client.");
  }
  const full = PREFIX + path;
  const address = Object.keys(query).length ? `${full}?${encodeQuery(query)}` : full;
  return withCredentials(async (signer) => {
    // The console must show its own changes, whatever the bucket's read mode is.
    const defaults = ["GET", "HEAD"].includes(method) ? { "x-trellis-consistency": "linearizable" } : NO_CACHE_CONTROL;
    const signed = { ...defaults, ...authorize(signer, { method, path: full, query, headers, body }) };
    const reply = await exchange(address, { method, headers: signed, body: body || undefined, signal });
    // Long work begins its answer before it is done, so that an error may come with a good status.
    if (reply.status >= 300 || isError(reply.text)) throw refusal(reply.status, reply.text);
    return reply;
  });
}

/** Parses a response that must be a complete document. Otherwise, a truncated listing would look like a short one.
 * @param {{ text: string }} response @param {string} root The name of its root element. @param {string} [method] That of the request.
 */
export function resultOf({ text }, root, method = "GET") {
  // The browser's error page for a truncated document would violate the console's content security policy.
  if (!new RegExp(`(</${root}>|<${root}[^>]*/>)\\s*$`).test(text)) throw unreadable({ method });
  const xml = parse(text.trimStart().replace(NOT_IN_XML, "\ufffd"));
  if (xml.querySelector("parsererror")) throw unreadable({ method });
  return xml;
}

/** The query that addresses a version, or else the current one. @param {string} [version] @returns {Texts} */
export const versionQuery = (version) => (version ? { versionId: version } : {});

/** The headers of an object. The response to HEAD has no error message. @param {string} bucket @param {string} key @param {string} [version] */
export async function head(bucket, key, version) {
  try {
    return (await call("HEAD", pathOf(bucket, key), { query: versionQuery(version) })).headers;
  } catch (error) {
    if (error instanceof Refused) error.message = HEAD_ERRORS[error.status] ?? error.message;
    throw error;
  }
}

/** The tags of an object, as pairs. @param {string} bucket @param {string} key @param {string} [version] */
export async function tagsOf(bucket, key, version) {
  const response = await call("GET", pathOf(bucket, key), { query: { ...versionQuery(version), tagging: "" } });
  const tags = [...resultOf(response, "Tagging").querySelectorAll("Tag")];
  return tags.map((tag) => /** @type {[string, string]} */ ([read(tag, "Key"), read(tag, "Value")]));
}

/** Starts a multipart upload, and returns its ID. @param {string} path @param {Texts} headers */
export async function createUpload(path, headers) {
  const response = await call("POST", path, { query: { uploads: "" }, headers });
  return read(resultOf(response, "InitiateMultipartUploadResult", "POST"), "UploadId");
}

/** Whether a request without credentials can read an object, for whatever reason. @param {string} bucket @param {string} key */
export const isPublic = async (bucket, key) =>
  (await exchange(PREFIX + pathOf(bucket, key), { method: "HEAD" })).status === 200;

/** @param {string} text */
export const isError = (text) => /^\s*(<\?xml[^>]*>)?\s*<Error>/.test(text.slice(0, 4096));

/** Parses a response. An empty text would become the browser's error page, whose styles the console's policy blocks.
 * @param {string} text
 */
export const parse = (text) => new DOMParser().parseFromString(text || "<Empty/>", "application/xml");

/** The text of the first element of a name. @param {ParentNode | undefined} from @param {string} name */
export const read = (from, name) => from?.querySelector(name)?.textContent ?? "";

/** A key or prefix in a listing with `encoding-type=url`. @param {ParentNode} from @param {string} name */
export const decodedKey = (from, name) => decodeURIComponent(read(from, name).replaceAll("+", " "));

/** A page of a folder.
 * @param {string} bucket @param {string} prefix @param {string | null} token @param {number} [count]
 * @param {string | null} [after] The key after which the first page starts.
 * @returns {Promise<Page>}
 */
export async function list(bucket, prefix, token, count = 200, after = null) {
  /** @type {Texts} */
  const query = { "list-type": "2", delimiter: "/", "encoding-type": "url", "max-keys": String(count), prefix };
  return listing(bucket, after ? { ...query, "start-after": after } : query, token);
}

/** A page of everything below a prefix. @param {string} bucket @param {string} prefix @param {string | null} token */
export async function listAll(bucket, prefix, token) {
  return listing(bucket, { "list-type": "2", "encoding-type": "url", prefix }, token);
}

/** A page of the objects below a prefix that match a query.
 * @param {string} bucket @param {string} prefix @param {string} search @param {string | null} token
 */
export async function find(bucket, prefix, search, token) {
  return listing(bucket, { "list-type": "2", "encoding-type": "url", prefix, search }, token);
}

/** @param {string} bucket @param {Texts} query @param {string | null} token @returns {Promise<Page>} */
async function listing(bucket, query, token) {
  const asked = token ? { ...query, "continuation-token": token } : query;
  const xml = resultOf(await call("GET", `/${bucket}`, { query: asked }), "ListBucketResult");
  return {
    folders: [...xml.querySelectorAll("CommonPrefixes")].map((entry) => decodedKey(entry, "Prefix")),
    items: [...xml.querySelectorAll("Contents")].map((entry) => ({
      key: decodedKey(entry, "Key"),
      size: Number(read(entry, "Size")),
      modified: new Date(read(entry, "LastModified")),
    })),
    next: read(xml, "IsTruncated") === "true" ? read(xml, "NextContinuationToken") : null,
  };
}

/** @param {boolean} bypassesGovernance @returns {Texts} */
export const bypassHeader = (bypassesGovernance) =>
  bypassesGovernance ? { "x-amz-bypass-governance-retention": "true" } : {};

/** Deletes objects, or permanently deletes the given versions of them. Returns the failures.
 * @param {string} bucket @param {{ key: string, version?: string }[]} targets @param {boolean} [bypassesGovernance]
 */
export async function removeObjects(bucket, targets, bypassesGovernance = false) {
  /** @type {{ key: string, message: string }[]} */
  const failed = [];
  const headers = bypassHeader(bypassesGovernance);
  for (let first = 0; first < targets.length; first += DELETE_MAX) {
    const objects = targets.slice(first, first + DELETE_MAX).map(({ key, version }) => {
      const id = version === undefined ? "" : `<VersionId>${inXml(version)}</VersionId>`;
      return `<Object><Key>${inXml(key)}</Key>${id}</Object>`;
    });
    const body = `<Delete>${objects.join("")}</Delete>`;
    const { text } = await call("POST", `/${bucket}`, { query: { delete: "" }, headers, body });
    const xml = resultOf({ text: percentEncoded(text) }, "DeleteResult", "POST");
    if (xml.querySelectorAll("Deleted, Error").length !== objects.length) throw unreadable({ method: "POST" });
    for (const error of xml.querySelectorAll("Error")) {
      const field = (/** @type {string} */ name) => decodeURIComponent(read(error, name));
      failed.push({ key: field("Key"), message: field("Message") });
    }
  }
  return failed;
}

/** The failures of DeleteObjects must be matched to their exact keys, and it has no `encoding-type`. @param {string} xml */
function percentEncoded(xml) {
  const referenced = (/** @type {string} */ match) => String.fromCodePoint(Number(`0${match.slice(2, -1)}`));
  return xml.replace(/&#(x[\da-fA-F]+|\d+);|%|(?![\t\n\r])[\p{Cc}\ufffe\uffff]/gu, (match) =>
    encodeURIComponent(match.startsWith("&") ? referenced(match) : match),
  );
}

/** Characters that XML has no room for as they are. @param {string} text */
export const inXml = (text) => text.replace(/[<>&"'\p{Cc}]/gu, (sign) => `&#${sign.charCodeAt(0)};`);

/** An address of an object on this port, for the browser itself: to save it, or to show it.
 * @param {string} bucket @param {string} key @param {Texts} [query]
 */
export function local(bucket, key, query = {}) {
  const path = PREFIX + pathOf(bucket, key);
  return `${path}?${presign(who(), { host: location.host, path, query, seconds: 3600 })}`;
}

const LOOPBACK = /^((.*\.)?localhost\.?|127(\.\d+){3}|0\.0\.0\.0|\[::1?\])$/;

/** Is it an address that others cannot reach? @param {string} address */
export const isHere = (address) => LOOPBACK.test(new URL(address).hostname);

/** Where friends reach S3. A node that was not told answers with its own view of itself, and is where the browser found it.
 * @param {import("./main.js").Me} me
 */
export function endpointOf(me) {
  const address = new URL(me.s3 || `${location.protocol}//${location.hostname}:3900`);
  if (isHere(address.href)) address.hostname = location.hostname;
  return address.href.replace(/\/$/, "");
}

/** A link that works for everybody until it expires. @param {string} endpoint @param {string} bucket @param {string} key @param {number} seconds */
export function link(endpoint, bucket, key, seconds) {
  const { host, pathname, origin } = new URL(endpoint);
  const path = pathname.replace(/\/$/, "") + pathOf(bucket, key);
  return `${origin}${path}?${presign(who(), { host, path, seconds })}`;
}
