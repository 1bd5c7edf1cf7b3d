// K2V items, through the K2V API on the same port. The node applies the same permissions as on the K2V port.

import { fetchJson, withCredentials } from "./session.js";
import { authorize, encode, encodeQuery } from "./sign.js";

/**
 * @typedef {{ pk: string, entries: number, conflicts: number, values: number, bytes: number }} Partition
 * @typedef {{ sk: string, ct: string, v: (string | null)[] }} Item The values are in base64, and `null` is a tombstone.
 * @typedef {{ prefix: string, start: string | null }} Range
 */

const PAGE_PARTITIONS = 100;
/** A page contains the values of its items, each of which can be 1 MiB. */
const PAGE_ITEMS = 25;
const PAGE_TIMEOUT_MS = 120_000;

/** @param {string} method @param {string} bucket @param {import("./sign.js").Texts} query @param {string} [body] */
export async function call(method, bucket, query, body = "") {
  const path = `/k2v/${encode(bucket)}`;
  return withCredentials(async (signer) => {
    const headers = authorize(signer, { service: "k2v", method, path, query, body });
    const effect = { isRead: method === "GET" || "search" in query, timeoutMs: PAGE_TIMEOUT_MS };
    return fetchJson(`${path}?${encodeQuery(query)}`, { method, headers, body: body || undefined, ...effect });
  });
}

/** A page of the partition keys that have a value (ReadIndex).
 * @param {string} bucket @param {Range} range
 * @returns {Promise<{ partitionKeys: Partition[], nextStart: string | null }>}
 */
export const listPartitions = (bucket, { prefix, start }) =>
  call("GET", bucket, { limit: String(PAGE_PARTITIONS), ...(prefix && { prefix }), ...(start && { start }) });

/** Whether the bucket has an item. The node reads no index for a bucket that has never had one. @param {string} bucket */
export async function hasItems(bucket) {
  const { partitionKeys, nextStart } = await call("GET", bucket, { limit: "1" });
  // A page can be empty although more keys follow.
  return partitionKeys.length > 0 || Boolean(nextStart);
}

/** A page of the items of one partition key (ReadBatch).
 * @param {string} bucket @param {Range & { partitionKey: string, conflictsOnly: boolean, tombstones: boolean }} search
 * @returns {Promise<{ items: Item[], nextStart: string | null }>}
 */
export async function listItems(bucket, search) {
  const body = JSON.stringify([{ ...search, limit: PAGE_ITEMS }]);
  return (await call("POST", bucket, { search: "" }, body))[0];
}

/** The length of a value, without decoding it. @param {string} base64 */
export const sizeOf = (base64) => (base64.length / 4) * 3 - (base64.slice(-2).split("=").length - 1);

/** @param {string} base64 */
export function decode(base64) {
  const binary = atob(base64);
  return new Uint8Array(binary.length).map((_, index) => binary.charCodeAt(index));
}

/** The bytes as text, or `null` if they are not UTF-8 or have control characters other than tabs and line breaks.
 * @param {Uint8Array} data @param {boolean} [isTruncated] Whether the last character may be incomplete.
 */
export function asText(data, isTruncated = false) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data, { stream: isTruncated });
    return /[^\P{Cc}\t\n\r]/u.test(text) ? null : text;
  } catch {
    return null;
  }
}
