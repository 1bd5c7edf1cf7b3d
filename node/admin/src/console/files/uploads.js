// Files on their way to the store: small ones in one request, large ones in parts, so that they can go on after an interruption,
// also in another tab when the same file is chosen again.

import { addressedKey, isContentAddressed } from "./addressing.js";
import { compare, headersOf, isPartEqual } from "./compare.js";
import { contentType } from "./filetypes.js";
import { call, createUpload, inXml, isError, NO_CACHE_CONTROL, pathOf, read, resultOf } from "./s3.js";
import { Refused, refusal, unreadable, who, withCredentials } from "./session.js";
import { authorize, encodeQuery } from "./sign.js";
import { currentUser } from "./unfinished.js";
import { hasNullVersion, replacesNullVersions } from "./versions.js";

/**
 * @typedef {import("./sign.js").Texts} Texts
 * @typedef {"checking" | "waiting" | "running" | "exists" | "stopped" | "done" | "unchanged" | "skipped"} State `exists`: the user
 *   must choose whether to replace an object. `stopped`: after an error; it can resume. `unchanged`: the object has the file's
 *   content. `skipped`: the user kept the object.
 * @typedef {{ bucket: string, key: string, file: File, state: State, sent: number, error: string, replaces: boolean,
 *   isAddressed: Promise<boolean>, stop: AbortController, existing?: Headers | null, isDeleted?: boolean }} Upload `existing`: the
 *   headers of the object that has its key. `isDeleted`: that object is deleted, but the upload would replace one of its versions.
 */

const MIB = 1 << 20;
/** Larger files are sent in parts. */
const WHOLE_MAX_BYTES = 32 * MIB;
const PART_MIN_BYTES = 16 * MIB;
const PARTS_MAX = 10_000;
/** Browsers open six connections to a host, and pages need some of them. */
const REQUESTS_MAX = 4;
const TRIES = 4;
const TOLD_EVERY_MS = 150;
const REMEMBERED = "trellis-upload:";
const CONFLICTS = {
  deleted: "While versioning is suspended, this upload can permanently replace an earlier version with this key.",
  changed: "The object has changed since you were asked, so it was not replaced.",
  equal: "An object with this key already exists. Its content is the same.",
  different: "An object with this key already exists. Its content is different.",
  unknown: "An object with this key already exists. Its content may be different.",
};

/** @type {Upload[]} */
let uploads = [];
/** @type {Set<() => void>} */
const listeners = new Set();
/** @type {(() => void)[]} */
const comparisons = [];
/** @type {(() => void)[]} */
const transfers = [];
/** The queues alternate, so that neither a large folder nor a large file delays everything else. */
const queues = [comparisons, transfers];
let requests = 0;
let isTelling = false;

export const all = () => uploads;

/** @param {Upload} upload */
export const isFinished = ({ state }) => state === "done" || state === "unchanged" || state === "skipped";

/** Calls `listener` when something changed, and a few times a second at most. @param {() => void} listener */
export function watch(listener) {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

function changed() {
  if (isTelling) return;
  isTelling = true;
  setTimeout(() => {
    isTelling = false;
    for (const listener of listeners) listener();
  }, TOLD_EVERY_MS);
}

/** Begins to upload files to a bucket. @param {string} bucket @param {{ key: string, file: File }[]} files */
export function add(bucket, files) {
  const isAddressed = isContentAddressed(bucket);
  const added = files.map(({ key, file }) => ({
    ...{ bucket, key, file, sent: 0, error: "", replaces: false, isAddressed },
    ...{ state: /** @type {State} */ ("waiting"), stop: new AbortController() },
  }));
  uploads = [...uploads.filter((upload) => !isFinished(upload)), ...added];
  const isAtRisk = replacesNullVersions(bucket);
  for (const upload of added) void run(upload, isAtRisk);
  changed();
}

/** Goes on after an error. @param {Upload} upload */
export function resume(upload) {
  void run(upload, upload.replaces ? Promise.resolve(false) : replacesNullVersions(upload.bucket));
}

/** Replaces the object that is there. @param {Upload} upload */
export function replace(upload) {
  upload.replaces = true;
  resume(upload);
}

/** Asks whether to replace an object that has the file's content. @param {Upload} upload */
export function reconsider(upload) {
  Object.assign(upload, { state: "exists", error: CONFLICTS.equal });
  changed();
}

/** Keeps the object that is there. @param {Upload} upload */
export function skip(upload) {
  upload.state = "skipped";
  discardParts(upload);
  changed();
}

/** Forgets a file, and what was sent of it. @param {Upload} upload */
export function cancel(upload) {
  upload.stop.abort();
  uploads = uploads.filter((other) => other !== upload);
  discardParts(upload);
  changed();
}

/** @param {Upload} upload */
function discardParts(upload) {
  const id = recall(upload);
  if (!id) return;
  forget(upload);
  // What stays behind ends by itself after some days.
  call("DELETE", pathOf(upload.bucket, upload.key), { query: { uploadId: id } }).catch(() => {});
}

/** Takes what is done off the list. */
export function tidy() {
  if (!uploads.length) return;
  uploads = uploads.filter((upload) => !isFinished(upload));
  changed();
}

addEventListener("beforeunload", (event) => {
  if (uploads.some(({ state }) => ["checking", "waiting", "running"].includes(state))) event.preventDefault();
});

// The network is back.
addEventListener("online", () => {
  for (const upload of uploads) if (upload.state === "stopped") resume(upload);
});

/** @param {Upload} upload @param {Promise<boolean>} isAtRisk Whether a write can replace a noncurrent version. */
async function run(upload, isAtRisk) {
  const stop = new AbortController();
  const set = (/** @type {State} */ state, error = "") => {
    if (stop.signal.aborted) return;
    Object.assign(upload, { state, error });
    changed();
  };
  upload.stop = stop;
  set("waiting");
  try {
    const isAddressed = await upload.isAddressed;
    if (!isAddressed && !upload.replaces) {
      set("checking");
      const path = pathOf(upload.bucket, upload.key);
      const check = async () => {
        upload.existing = await headersOf(path, stop.signal);
        upload.isDeleted = !upload.existing && (await isAtRisk) && (await hasNullVersion(upload.bucket, upload.key));
        if (upload.isDeleted) return "deleted";
        return upload.existing && compare(upload.file, path, upload.existing, stop.signal);
      };
      const result = await persist(stop.signal, () => inTurn(check, comparisons));
      if (result === "equal") {
        discardParts(upload);
        return set("unchanged");
      }
      if (result) return set("exists", CONFLICTS[result]);
      set("waiting");
    }
    if (isAddressed) await underHash(upload, stop.signal);
    else await (upload.file.size > WHOLE_MAX_BYTES ? inParts(upload, stop.signal) : whole(upload, stop.signal));
    upload.sent = upload.file.size;
    set("done");
  } catch (error) {
    // `If-Match` fails with NoSuchKey if the object was deleted.
    const isConflict = error instanceof Refused && (error.status === 412 || error.code === "NoSuchKey");
    if (isConflict) {
      const reason = upload.replaces ? CONFLICTS.changed : CONFLICTS.unknown;
      upload.replaces = false;
      upload.isDeleted = false;
      upload.existing = await headersOf(pathOf(upload.bucket, upload.key), stop.signal).catch(() => upload.existing);
      set("exists", reason);
    } else {
      set("stopped", error instanceof Error ? error.message : String(error));
    }
    // Other parts may still be on their way.
    stop.abort();
  }
}

/** @param {Upload} upload @param {AbortSignal} stop */
async function whole(upload, stop) {
  const headers = { ...(await typeOf(upload)), ...conditionOf(upload) };
  await send(upload, stop, {}, headers, upload.file, (sent) => {
    upload.sent = sent;
  });
}

/** Uploads to a content-addressed bucket, which has no multipart uploads. @param {Upload} upload @param {AbortSignal} stop */
async function underHash(upload, stop) {
  upload.key = await inTurn(() => addressedKey(upload.key, upload.file, stop));
  if (await persist(stop, () => inTurn(() => headersOf(pathOf(upload.bucket, upload.key), stop)))) return;
  try {
    await whole(upload, stop);
  } catch (error) {
    // The existing object has the same content.
    if (!(error instanceof Refused && error.status === 412)) throw error;
  }
}

/** @param {Upload} upload @param {AbortSignal} stop */
async function inParts(upload, stop) {
  const { bucket, key, file } = upload;
  const path = pathOf(bucket, key);
  const size = Math.max(PART_MIN_BYTES, Math.ceil(file.size / PARTS_MAX / MIB) * MIB);
  const numbers = Array.from({ length: Math.ceil(file.size / size) }, (_, index) => index + 1);
  const slice = (/** @type {number} */ number) => file.slice((number - 1) * size, number * size);
  const interrupted = await begun(upload, path, slice, stop);
  const { id, tags } = interrupted ?? (await begin(upload, path));

  /** @type {Map<number, number>} */
  const sent = new Map([...tags.keys()].map((number) => [number, slice(number).size]));
  const tell = () => {
    upload.sent = [...sent.values()].reduce((sum, bytes) => sum + bytes, 0);
  };
  tell();
  const missing = numbers.filter((number) => !tags.has(number));
  const sendSome = async () => {
    for (let number = missing.shift(); number; number = missing.shift()) {
      const part = number;
      const query = { partNumber: String(part), uploadId: id };
      const tag = await send(upload, stop, query, {}, slice(part), (bytes) => {
        sent.set(part, bytes);
        tell();
      });
      tags.set(part, tag);
    }
  };
  await Promise.all(Array.from({ length: REQUESTS_MAX }, sendSome));

  const parts = numbers.map(
    (number) => `<Part><PartNumber>${number}</PartNumber><ETag>${inXml(tags.get(number) ?? "")}</ETag></Part>`,
  );
  const body = `<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`;
  const completion = { query: { uploadId: id }, headers: conditionOf(upload), body, signal: stop };
  // It may be said twice, if the answer was lost.
  await persist(stop, async () =>
    resultOf(await call("POST", path, completion), "CompleteMultipartUploadResult", "POST"),
  );
  forget(upload);
}

/** @param {Upload} upload @param {string} path */
async function begin(upload, path) {
  const id = await createUpload(path, await typeOf(upload));
  localStorage.setItem(nameOf(upload), id);
  return { id, tags: /** @type {Map<number, string>} */ (new Map()) };
}

/** An interrupted upload of a file with the same size and time, with the ETags of the stored parts that can be reused. The
 * file may still have changed, so each part is compared with it.
 * @param {Upload} upload @param {string} path @param {(number: number) => Blob} slice @param {AbortSignal} stop
 */
async function begun(upload, path, slice, stop) {
  const id = recall(upload);
  if (!id) return null;
  upload.state = "checking";
  changed();
  /** @type {Map<number, string>} */
  const tags = new Map();
  try {
    for (let marker = "0"; marker;) {
      const query = { uploadId: id, "part-number-marker": marker };
      const xml = resultOf(await call("GET", path, { query }), "ListPartsResult");
      for (const part of xml.querySelectorAll("Part")) {
        const number = Number(read(part, "PartNumber"));
        const etag = read(part, "ETag");
        if (await inTurn(() => isPartEqual(slice(number), etag, stop), comparisons)) tags.set(number, etag);
      }
      marker = read(xml, "IsTruncated") === "true" ? read(xml, "NextPartNumberMarker") : "";
    }
    return { id, tags };
  } catch (error) {
    if (!(error instanceof Refused) || error.status !== 404) throw error;
    forget(upload);
    return null;
  }
}

/** Does something again where that may help. @template T @param {AbortSignal} stop @param {() => Promise<T>} work */
async function persist(stop, work) {
  for (let tried = 1; ; tried++) {
    try {
      return await work();
    } catch (error) {
      const isWorthIt = error instanceof Refused && (error.status === 0 || error.status >= 500);
      if (!isWorthIt || stop.aborted || tried === TRIES) throw error;
    }
    await new Promise((wake) => setTimeout(wake, 500 * 2 ** tried));
  }
}

/** Sends a body when it is its turn, and returns the tag that it got.
 * @param {Upload} upload @param {AbortSignal} stop @param {Texts} query @param {Texts} headers @param {Blob} body
 * @param {(sent: number) => void} tell
 */
const send = (upload, stop, query, headers, body, tell) =>
  persist(stop, () =>
    inTurn(() =>
      withCredentials(() => {
        stop.throwIfAborted();
        upload.state = "running";
        tell(0);
        return sendOnce(upload, stop, query, headers, body, tell);
      }),
    ),
  );

/** Runs `work` once another request may begin. @template T @param {() => Promise<T>} work */
async function inTurn(work, queue = transfers) {
  while (requests >= REQUESTS_MAX) await new Promise((wake) => queue.push(() => wake(null)));
  requests++;
  try {
    return await work();
  } finally {
    requests--;
    queues.reverse();
    queues.find(({ length }) => length)?.shift()?.();
  }
}

/** `fetch` does not tell how much was sent.
 * @param {Upload} upload @param {AbortSignal} stop @param {Texts} query @param {Texts} headers @param {Blob} body
 * @param {(sent: number) => void} tell
 * @returns {Promise<string>}
 */
function sendOnce({ bucket, key }, stop, query, headers, body, tell) {
  const path = `/s3${pathOf(bucket, key)}`;
  const request = new XMLHttpRequest();
  request.open("PUT", Object.keys(query).length ? `${path}?${encodeQuery(query)}` : path);
  const signed = authorize(who(), { method: "PUT", path, query, headers });
  for (const [name, value] of Object.entries({ ...NO_CACHE_CONTROL, ...signed })) {
    request.setRequestHeader(name, value);
  }
  request.upload.onprogress = ({ loaded }) => {
    tell(loaded);
    changed();
  };
  const abort = () => request.abort();
  stop.addEventListener("abort", abort);
  return new Promise((done, fail) => {
    request.onload = () => {
      const { status, responseText } = request;
      const etag = request.getResponseHeader("etag");
      if (status !== 200 || isError(responseText)) fail(refusal(status, responseText));
      else if (etag) done(etag);
      else fail(unreadable({ method: "PUT" }));
    };
    request.onabort = () => fail(new Refused(0, "", "The upload was cancelled."));
    request.onerror = () => fail(new Refused(0, "", "The connection was lost."));
    request.onloadend = () => stop.removeEventListener("abort", abort);
    request.send(body);
  });
}

/** @param {Upload} upload @returns {Promise<Texts>} */
async function typeOf({ file }) {
  // A dropped directory can have thousands of files, whose samples must not all be in memory at once.
  const type = await inTurn(() => contentType(file));
  return type ? { "content-type": type } : {};
}

/** A replacement applies only to the object that the user was asked about, if that could be read.
 * @param {Upload} upload @returns {Texts}
 */
function conditionOf({ replaces, existing, isDeleted }) {
  if (!replaces || isDeleted) return { "if-none-match": "*" };
  // A proxy that compresses responses marks the ETag as weak.
  const etag = existing?.get("etag")?.replace(/^W\//, "");
  return etag ? { "if-match": etag } : {};
}

/** The name under which the upload's ID is stored. @param {Upload} upload */
const nameOf = ({ bucket, key, file }) =>
  REMEMBERED + JSON.stringify([currentUser(), bucket, key, file.size, file.lastModified]);

/** @param {Upload} upload */
const recall = (upload) => localStorage.getItem(nameOf(upload));

/** @param {Upload} upload */
const forget = (upload) => localStorage.removeItem(nameOf(upload));
