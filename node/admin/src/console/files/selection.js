// Expands a selection of objects and folders into its objects.

import { listAll } from "./s3.js";
import { count } from "./text.js";
import { listWithDeleted } from "./versions.js";

/** @typedef {import("./listing.js").Entry} Entry */

/** The list of objects is kept in the browser's memory. */
const OBJECTS_MAX = 100_000;

/** The entries to transfer or download. A search lists the empty object that represents a folder, which stands for the whole folder here,
 * so its other results in that folder are already included.
 * @template {Pick<Entry, "key" | "item">} T @param {T[]} selection @returns {T[]}
 */
export function withWholeFolders(selection) {
  const entries = selection.map((entry) =>
    entry.key.endsWith("/") && entry.item?.size === 0 ? { ...entry, item: undefined } : entry,
  );
  const folders = entries.filter(({ item }) => !item);
  return entries.filter(({ key }) => !folders.some((folder) => key !== folder.key && key.startsWith(folder.key)));
}

/** Returns each object with the selected entry that contains it.
 * @template {Entry} T @param {string} bucket @param {T[]} entries @param {AbortSignal} stop
 */
export async function expand(bucket, entries, stop) {
  /** @type {{ item: import("./s3.js").Item, entry: T }[]} */
  const objects = [];
  for (const entry of entries) {
    if (entry.item) {
      objects.push({ item: entry.item, entry });
      continue;
    }
    let token = /** @type {string | null} */ (null);
    do {
      stop.throwIfAborted();
      const page = await listAll(bucket, entry.key, token);
      objects.push(...page.items.map((item) => ({ item, entry })));
      requireFew(objects, "Select fewer, or use rclone.");
      token = page.next;
    } while (token);
  }
  return objects;
}

/** Returns `keys`, and the keys of the deleted objects in `folders`.
 * @param {string} bucket @param {string[]} keys @param {string[]} folders @param {AbortSignal} stop
 */
export async function expandDeleted(bucket, keys, folders, stop) {
  const deleted = [...keys];
  for (const folder of folders) {
    let after = /** @type {string | null} */ (null);
    do {
      stop.throwIfAborted();
      const page = await listWithDeleted(bucket, folder, after, true);
      deleted.push(...page.items.filter(({ isDeleted }) => isDeleted).map(({ key }) => key));
      requireFew(deleted, "Select fewer, or use “Restore folder”.");
      after = page.next;
    } while (after);
  }
  return deleted;
}

/** @param {unknown[]} objects @param {string} advice */
function requireFew(objects, advice) {
  if (objects.length > OBJECTS_MAX)
    throw new Error(`The selection has more than ${count(OBJECTS_MAX)} objects. ${advice}`);
}
