// The entries of a folder, searched and sorted. The browser scans the listing in bounded rounds; only queries are
// evaluated by the server.

import { find, list, listAll } from "./s3.js";
import { useAction, useLoad } from "./ui.js";
import { useEffect, useMemo, useState } from "./vendor/hooks.mjs";
import { listWithDeleted } from "./versions.js";

/**
 * @typedef {{ key: string, item?: import("./s3.js").Item, isDeleted: boolean }} Entry A folder has no `item`.
 * @typedef {"folder" | "subfolders" | "prefix" | "query"} Scope
 * @typedef {{ bucket: string, prefix: string, text: string, scope: Scope, showsDeleted: boolean }} Query
 * @typedef {{ entries: Entry[], scanned: number, pages: number, next: string | null }} Listing
 * @typedef {{ column: "name" | "size" | "modified", isDescending: boolean }} Order
 */

/** A round ends once it has found this many entries, or has read this many pages. */
const ROUND_ENTRIES = 3000;
const ROUND_PAGES = 20;
const PAGE_KEYS = 1000;
/** Sorting starts no further round after this many pages, which bounds its time and memory. */
const SORT_PAGES = 50;

/** macOS stores accents as separate characters. @param {string} text */
const fold = (text) => text.normalize("NFC").toLowerCase();

/** @param {Query} query @param {string | null} token */
function readPage({ bucket, prefix, text, scope, showsDeleted }, token) {
  if (scope === "query" && text) return find(bucket, prefix, text, token);
  const start = scope === "prefix" ? prefix + text : prefix;
  const isRecursive = scope === "subfolders" && text !== "";
  if (showsDeleted) return listWithDeleted(bucket, start, token, isRecursive);
  return isRecursive ? listAll(bucket, start, token) : list(bucket, start, token, PAGE_KEYS);
}

/** Continues a listing by one round. @param {Query} query @param {Listing} from @param {AbortSignal} stop */
async function scan(query, from, stop) {
  const listing = { ...from, entries: [...from.entries] };
  const wanted = query.scope === "query" ? "" : fold(query.text);
  for (let pages = 0; pages < ROUND_PAGES && !stop.aborted; pages++) {
    const { folders, items, deletedFolders = [], next } = await readPage(query, listing.next);
    /** @type {Entry[]} */
    const found = [
      ...folders.map((key) => ({ key, isDeleted: deletedFolders.includes(key) })),
      // The empty object that represents the folder itself is not an entry of it.
      ...items
        .filter(({ key, size }) => key !== query.prefix || size)
        .map((item) => ({ key: item.key, item, isDeleted: Boolean(item.isDeleted) })),
    ];
    listing.entries.push(...found.filter(({ key }) => fold(key.slice(query.prefix.length)).includes(wanted)));
    listing.scanned += found.length;
    listing.pages++;
    listing.next = next;
    if (!next || listing.entries.length - from.entries.length >= ROUND_ENTRIES) break;
  }
  return listing;
}

/** Loads the first round whenever the query changes; `loadMore` adds another. If `isReordered`, the first entry can be anywhere in
 * the listing, so further rounds follow automatically.
 * @param {Query} query @param {boolean} canList @param {boolean} isReordered
 */
export function useListing(query, canList, isReordered) {
  const about = [...Object.values(query), canList];
  const stop = useMemo(() => new AbortController(), about);
  useEffect(() => () => stop.abort(), [stop]);
  /** @type {Listing} */
  const empty = { entries: [], scanned: 0, pages: 0, next: null };
  const first = useLoad(async () => (canList ? scan(query, empty, stop.signal) : empty), about);
  const [longer, setLonger] = useState(/** @type {{ first: Listing | null, listing: Listing } | null} */ (null));
  const { isBusy, error, act } = useAction();
  const listing = longer && longer.first === first.value ? longer.listing : first.value;
  const loadMore = () =>
    act(async () => listing && setLonger({ first: first.value, listing: await scan(query, listing, stop.signal) }));
  const continues = Boolean(isReordered && listing?.next && listing.pages < SORT_PAGES && !error);
  useEffect(() => {
    if (continues && !isBusy) void loadMore();
  }, [continues, isBusy, listing]);
  return { listing, error: first.error ?? error, isLoadingMore: isBusy || continues, reload: first.reload, loadMore };
}

const collator = new Intl.Collator("en", { numeric: true });

/** Folders come first. They have no size or time, so they are always ordered by name.
 * @param {Entry[]} entries @param {Order} order
 */
export function sorted(entries, { column, isDescending }) {
  const sign = isDescending ? -1 : 1;
  return entries.toSorted((a, b) => {
    const byName = () => collator.compare(a.key, b.key);
    if (!a.item !== !b.item) return a.item ? 1 : -1;
    if (column === "name") return sign * byName();
    return sign * (Number(a.item?.[column] ?? 0) - Number(b.item?.[column] ?? 0)) || byName();
  });
}
