// The content of a bucket's settings. The admin API shows it to the owner and to operators alike.

import { call } from "./s3.js";
import { admin } from "./session.js";

/**
 * @typedef {"policy" | "cors" | "lifecycle" | "website"} Kind
 * @typedef {{ documents: Record<Kind, string | null>, lifecycle_paused: boolean, encryption: string | null,
 *   blocks_customer_keys: boolean, notification: string | null, ownership: string | null,
 *   acl: { grantee: string, permission: string }[], public_access_block: string[], tags: Record<string, string> }} Configuration
 * @typedef {{ text: string, read: () => Promise<string>, save: (text: string) => Promise<void> }} Document `text` is empty
 *   if the bucket has no such document, and saving an empty text removes it.
 */

/** S3 sends this lifecycle setting in a header, whereas the admin API appends it to the document. */
export const VARYING_MINIMUM_SIZE = "<!--varies_by_storage_class-->";
const VARYING_MINIMUM_SIZE_HEADER = { "x-amz-transition-default-minimum-object-size": "varies_by_storage_class" };

/** @param {string} bucket @returns {Promise<Configuration>} */
export const loadConfiguration = (bucket) => admin("GET", `/v1/buckets/${bucket}/configuration`);

/** Only the owner may change a document through S3, and only operators through the admin API.
 * @param {import("./main.js").MyBucket} bucket @param {Kind} kind @param {string} text
 */
function saveDocument({ name, owns }, kind, text) {
  if (!owns) return admin("POST", `/v1/buckets/${name}/documents`, { [kind]: text });
  const varies = text.endsWith(VARYING_MINIMUM_SIZE);
  const body = varies ? text.slice(0, -VARYING_MINIMUM_SIZE.length) : text;
  const headers = varies ? VARYING_MINIMUM_SIZE_HEADER : {};
  return call(body ? "PUT" : "DELETE", `/${name}`, { query: { [kind]: "" }, headers, body });
}

/** @param {import("./main.js").MyBucket} bucket @param {Configuration} configuration @param {Kind} kind
 * @param {() => Promise<void>} onSaved
 * @returns {Document}
 */
export const documentOf = (bucket, configuration, kind, onSaved) => ({
  text: configuration.documents[kind] ?? "",
  read: async () => (await loadConfiguration(bucket.name)).documents[kind] ?? "",
  save: (text) => saveDocument(bucket, kind, text).then(onSaved),
});
