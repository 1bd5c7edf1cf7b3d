// Copies and moves objects. S3 has no rename, so a move is a copy followed by a delete, and both are conditional: the copy
// replaces only an object that the user confirmed, and the delete removes only the object that was copied.

import { aclHeaders } from "./acl.js";
import { COPY_OBJECT_MAX_BYTES, copyObject } from "./copy.js";
import { call, head, parse, pathOf, read } from "./s3.js";
import { expand } from "./selection.js";
import { Refused } from "./session.js";
import { runEach } from "./unfinished.js";
import { hasNullVersion, nullOn, replacesNullVersions } from "./versions.js";

/**
 * @typedef {import("./listing.js").Entry} Entry
 * @typedef {{ from: string, to: string, replaces?: string, isDeleted?: boolean, isSameContent?: boolean, hasChanged?: boolean }} Step
 *   `replaces` is the ETag of an object at the destination. `isDeleted`: that object is deleted, but the copy would replace one of
 *   its versions. `hasChanged`: it is not the one whose replacement the user confirmed.
 * @typedef {{ action: "Rename" | "Move" | "Copy", bucket: string, toBucket: string, entries: (Entry & { to: string })[],
 *   newestMs?: number, isResumed?: boolean }} Transfer `newestMs`: the time of the newest object in its first listing. `isResumed`:
 *   an earlier page has done an unknown part of it.
 * @typedef {{ source: boolean, destination: boolean }} Risks Whether a request to each bucket can replace a noncurrent version.
 * @typedef {import("./unfinished.js").Remainder<Step> & { done: number, conflicts: Step[] }} Outcome
 */

/** Lists the objects to transfer. `newer` has the keys that a resumed transfer omits, because they were written after its start.
 * @param {Transfer} transfer @param {AbortSignal} stop @returns {Promise<{ steps: Step[], newer: string[], newestMs: number }>}
 */
export async function plan({ bucket, toBucket, entries, newestMs }, stop) {
  for (const { key, item, to } of bucket === toBucket ? entries : []) {
    if (to === key) throw new Error("The destination is the same as the source. Choose another one.");
    if (!item && to.startsWith(key)) {
      throw new Error("A folder cannot be placed inside itself. Choose another destination.");
    }
  }
  const listed = await expand(bucket, entries, stop);
  // The time of a selected object is a text once it has been stored in the browser.
  const timeOf = (/** @type {(typeof listed)[number]} */ { item }) => new Date(item.modified).getTime();
  const limitMs = newestMs ?? listed.reduce((newest, object) => Math.max(newest, timeOf(object)), 0);
  const objects = listed.filter((object) => timeOf(object) <= limitMs);
  const newer = listed.filter((object) => timeOf(object) > limitMs).map(({ item }) => item.key);
  const steps = objects.map(({ item, entry }) => ({
    from: item.key,
    to: entry.to + item.key.slice(entry.key.length),
  }));
  // Otherwise, the result would depend on the order of the steps.
  const taken = new Set(bucket === toBucket ? steps.map(({ from }) => from) : []);
  for (const { to } of steps) {
    if (taken.has(to)) throw new Error(`Two selected objects would use the key “${to}”. Choose another destination.`);
    taken.add(to);
  }
  return { steps, newer, newestMs: limitMs };
}

/** Runs the steps until `stop` is aborted. A failed step does not affect the others.
 * @param {Transfer} transfer @param {Step[]} steps @param {(finished: number, done: number) => void} onProgress
 * @param {AbortSignal} stop @returns {Promise<Outcome>}
 */
export async function run(transfer, steps, onProgress, stop) {
  /** @type {Step[]} */
  const conflicts = [];
  let done = 0;
  const [source, destination] = await Promise.all([
    transfer.action !== "Copy" && replacesNullVersions(transfer.bucket),
    replacesNullVersions(transfer.toBucket),
  ]);
  const work = async (/** @type {Step} */ step) => {
    const conflict = await runStep(transfer, step, { source, destination }, stop);
    if (conflict) conflicts.push(conflict);
    else done++;
  };
  const remainder = await runEach(steps, work, (finished) => onProgress(finished, done), stop);
  return { ...remainder, done, conflicts };
}

/** If an object at the destination prevents the copy, returns the step that would replace it.
 * @param {Transfer} transfer @param {Step} step @param {Risks} risks @param {AbortSignal} stop @returns {Promise<Step | null>}
 */
async function runStep({ action, bucket, toBucket, isResumed }, { from, to, replaces, isDeleted }, risks, stop) {
  const isMove = action !== "Copy";
  const stored = await head(bucket, from).catch(async (error) => {
    const wasMoved = isMove && isResumed && error.status === 404 && (await head(toBucket, to).catch(nullOn(404)));
    if (!wasMoved) throw error;
  });
  if (!stored) return null;
  const size = Number(stored.get("content-length"));
  if (isMove && size > COPY_OBJECT_MAX_BYTES) await requireNoAnnotations(bucket, from);
  const isNullVersion = (stored.get("x-amz-version-id") ?? "null") === "null";
  if (risks.source && !isNullVersion && (await hasNullVersion(bucket, from))) {
    throw new Error(
      "While versioning is suspended, deleting the original can destroy an earlier version. Enable it, or copy the object instead.",
    );
  }
  if (risks.destination && !replaces && !isDeleted && (await hasNullVersion(toBucket, to))) {
    // A current object makes the conditional copy fail, and is then reported with its ETag.
    if (!(await head(toBucket, to).catch(nullOn(404)))) return { from, to, isDeleted: true };
  }
  // Another bucket can have another owner and other rules for ACLs.
  const acl = isMove && toBucket === bucket ? await aclHeaders(bucket, from) : {};
  try {
    /** @type {import("./sign.js").Texts} */
    const condition = replaces ? { "if-match": replaces } : { "if-none-match": "*" };
    await copyObject({ bucket, key: from, stored }, { bucket: toBucket, key: to, condition, acl }, () => {}, stop);
  } catch (error) {
    if (!(error instanceof Refused) || error.status !== 412) throw error;
    // The status does not show whether the condition on the source or the one on the destination failed.
    const existing = await head(toBucket, to).catch(nullOn(404));
    if (!existing || existing.get("etag") === replaces) throw new Error("It changed while it was being copied.");
    const isSameFolder = to.endsWith("/") && size === 0;
    const isSameContent = existing.get("etag") === stored.get("etag");
    // A move asks even then, because the original may have other tags or metadata, and is deleted.
    const wasCopied = isResumed && isSameContent && !isMove;
    if (!isSameFolder && !wasCopied)
      return { from, to, replaces: existing.get("etag") ?? "", isSameContent, hasChanged: Boolean(replaces) };
  }
  if (isMove) await removeSource(bucket, from, stored);
  return null;
}

/** A multipart copy omits annotations. @param {string} bucket @param {string} key */
async function requireNoAnnotations(bucket, key) {
  const { text } = await call("GET", pathOf(bucket, key), { query: { annotation: "" } });
  if (read(parse(text), "AnnotationCount") !== "0") {
    throw new Error("It is larger than 5 GiB, so moving it would lose its annotations.");
  }
}

/** @param {string} bucket @param {string} key @param {Headers} stored */
async function removeSource(bucket, key, stored) {
  const headers = {
    "if-match": stored.get("etag") ?? "",
    "x-amz-if-match-last-modified-time": stored.get("last-modified") ?? "",
  };
  try {
    await call("DELETE", pathOf(bucket, key), { headers }).catch(nullOn(404));
  } catch (error) {
    const { status, message } = /** @type {Refused} */ (error);
    throw new Error(
      status === 412
        ? "It was copied, and the original was kept because it has changed since."
        : `It was copied, but deleting the original failed: ${message}`,
    );
  }
}
