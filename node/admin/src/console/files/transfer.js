// Copies and moves objects. S3 has no rename, so a move is a copy followed by a delete, and both are conditional: the copy
// replaces only an object that the user confirmed, and the delete removes only the object that was copied.

import { aclHeaders } from "./acl.js";
import { COPY_OBJECT_MAX_BYTES, copyObject } from "./copy.js";
import { call, head, parse, pathOf, read } from "./s3.js";
import { expand } from "./selection.js";
import { Refused } from "./session.js";
import { nullOn } from "./versions.js";

/**
 * @typedef {import("./listing.js").Entry} Entry
 * @typedef {{ from: string, to: string, replaces?: string }} Step `replaces` is the ETag of an object at the destination.
 * @typedef {{ bucket: string, toBucket: string, isMove: boolean }} Transfer
 * @typedef {{ done: number, conflicts: Step[], failures: { key: string, message: string }[] }} Outcome
 */

const CONCURRENT_OBJECTS = 4;

/** Lists the objects to transfer. `target` returns the new key of an entry.
 * @param {Transfer} transfer @param {Entry[]} entries @param {(entry: Entry) => string} target @param {AbortSignal} stop
 * @returns {Promise<Step[]>}
 */
export async function plan({ bucket, toBucket }, entries, target, stop) {
  for (const entry of bucket === toBucket ? entries : []) {
    if (target(entry) === entry.key) throw new Error("The destination is the same as the source. Choose another one.");
    if (!entry.item && target(entry).startsWith(entry.key)) {
      throw new Error("A folder cannot be placed inside itself. Choose another destination.");
    }
  }
  const objects = await expand(bucket, entries, stop);
  const steps = objects.map(({ item, entry }) => ({
    from: item.key,
    to: target(entry) + item.key.slice(entry.key.length),
  }));
  // Otherwise, the result would depend on the order of the steps.
  const taken = new Set(bucket === toBucket ? steps.map(({ from }) => from) : []);
  for (const { to } of steps) {
    if (taken.has(to)) throw new Error(`Two selected objects would use the key “${to}”. Choose another destination.`);
    taken.add(to);
  }
  return steps;
}

/** Runs the steps until `stop` is aborted. A failed step does not affect the others.
 * @param {Transfer} transfer @param {Step[]} steps @param {(finished: number) => void} onProgress @param {AbortSignal} stop
 */
export async function run(transfer, steps, onProgress, stop) {
  /** @type {Outcome} */
  const outcome = { done: 0, conflicts: [], failures: [] };
  const queue = steps.values();
  const work = async () => {
    for (const step of queue) {
      if (stop.aborted) return;
      try {
        const existing = await runStep(transfer, step, stop);
        if (existing) outcome.conflicts.push({ ...step, replaces: existing });
        else outcome.done++;
      } catch (error) {
        if (!stop.aborted) outcome.failures.push({ key: step.from, message: /** @type {Error} */ (error).message });
      }
      onProgress(outcome.done + outcome.conflicts.length + outcome.failures.length);
    }
  };
  await Promise.all(Array.from({ length: CONCURRENT_OBJECTS }, work));
  return outcome;
}

/** Returns the ETag of the object at the destination if that prevented the copy.
 * @param {Transfer} transfer @param {Step} step @param {AbortSignal} stop
 */
async function runStep({ bucket, toBucket, isMove }, { from, to, replaces }, stop) {
  const stored = await head(bucket, from);
  const size = Number(stored.get("content-length"));
  if (isMove && size > COPY_OBJECT_MAX_BYTES) await requireNoAnnotations(bucket, from);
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
    if (!isSameFolder) return existing.get("etag");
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
