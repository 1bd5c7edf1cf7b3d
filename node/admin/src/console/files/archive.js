// Builds a ZIP archive of objects in the browser.

import { local, STORED_BYTES } from "./s3.js";
import { reach, refusal, withCredentials } from "./session.js";
import { makeZip } from "./vendor/zip.mjs";

/** @typedef {import("./s3.js").Item} Item */

/** A path that stays inside the directory into which the archive is extracted. @param {string} key */
function safePath(key) {
  const parts = key.replace(/\/$/, "").split("/");
  const safe = parts.map((part) => (/^\.{0,2}$/.test(part) ? `_${part}` : part.replace(/[\\\p{Cc}]/gu, "_")));
  return safe.join("/").replace(/^([a-z]):/i, "$1_");
}

/** Pairs objects with distinct paths in the archive. An empty object whose key ends in a slash is a directory.
 * @param {Item[]} items @param {string} prefix
 */
function withPaths(items, prefix) {
  const entries = items.map((item) => {
    const isDirectory = item.key.endsWith("/") && item.size === 0;
    return { item, isDirectory, path: safePath(item.key.slice(prefix.length)) + (isDirectory ? "/" : "") };
  });
  // In S3, unlike in a file system, `a` and `a/b` can both exist.
  const directories = entries.flatMap(({ path }) => [...path.matchAll(/\//g)].map(({ index }) => path.slice(0, index)));
  const taken = new Set(directories);
  for (const entry of entries.filter(({ isDirectory }) => !isDirectory)) {
    const wanted = entry.path;
    for (let copy = 2; taken.has(entry.path); copy++) entry.path = wanted.replace(/(\.[^./]*)?$/, ` (${copy})$1`);
    taken.add(entry.path);
  }
  return entries;
}

/** @param {string} bucket @param {string} key @param {AbortSignal} stop */
async function download(bucket, key, stop) {
  const options = { signal: stop, timeoutMs: Number.POSITIVE_INFINITY };
  const response = await reach(local(bucket, key, STORED_BYTES), options, async (response) => response);
  if (response.ok) return response;
  const error = refusal(response.status, await response.text());
  error.message = `${key}: ${error.message}`;
  throw error;
}

/** The archive as a stream, which fails if any object cannot be read. Paths are relative to `prefix`.
 * @param {string} bucket @param {string} prefix @param {Item[]} items @param {AbortSignal} stop
 */
export function archive(bucket, prefix, items, stop) {
  async function* files() {
    for (const { item, isDirectory, path: name } of withPaths(items, prefix)) {
      if (isDirectory) {
        yield { name, lastModified: item.modified };
        continue;
      }
      yield { name, lastModified: item.modified, input: await withCredentials(() => download(bucket, item.key, stop)) };
    }
  }
  return makeZip(files());
}
