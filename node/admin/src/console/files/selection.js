// Expands a selection of objects and folders into its objects.

import { listAll } from "./s3.js";
import { count } from "./text.js";

/** @typedef {import("./listing.js").Entry} Entry */

/** The list of objects is kept in the browser's memory. */
const OBJECTS_MAX = 100_000;

/** Returns each object with the selected entry that contains it. @param {string} bucket @param {Entry[]} entries @param {AbortSignal} stop */
export async function expand(bucket, entries, stop) {
  /** @type {{ item: import("./s3.js").Item, entry: Entry }[]} */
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
      if (objects.length > OBJECTS_MAX) {
        throw new Error(`The selection has more than ${count(OBJECTS_MAX)} objects. Select fewer, or use rclone.`);
      }
      token = page.next;
    } while (token);
  }
  return objects;
}
