// Content-addressed buckets, in which every key ends in the SHA-256 of its object.

import { call } from "./s3.js";
import { sha256 } from "./vendor/sha256.mjs";

export const ADDRESSED_HEADER = "x-trellis-content-addressed";
/** Small enough that hashing one slice does not freeze the page. */
const SLICE_BYTES = 4 << 20;

/** False also if the key may not read the bucket; an upload then reports what is wrong. @param {string} bucket */
export const isContentAddressed = (bucket) =>
  call("HEAD", `/${bucket}`).then(
    ({ headers }) => headers.has(ADDRESSED_HEADER),
    () => false,
  );

/** Replaces the last part of a key with the hash of the file, unless the key already ends in it.
 * @param {string} key @param {Blob} file @param {AbortSignal} stop
 */
export async function addressedKey(key, file, stop) {
  const hasher = sha256.create();
  for (let start = 0; start < file.size; start += SLICE_BYTES) {
    stop.throwIfAborted();
    hasher.update(await file.slice(start, start + SLICE_BYTES).arrayBuffer());
  }
  const hash = hasher.hex();
  return key.endsWith(hash) ? key : key.slice(0, key.lastIndexOf("/") + 1) + hash;
}
