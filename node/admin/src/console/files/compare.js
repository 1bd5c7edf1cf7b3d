// Compares a file with a stored object without transferring either. Equal sizes and times prove nothing, so the file
// must also produce the object's ETag.

import { md5 } from "./md5.js";
import { call } from "./s3.js";
import { Refused } from "./session.js";

/** @typedef {"equal" | "different" | "unknown"} Comparison */

/** The headers of an object. Null if it does not exist, or if the caller cannot read it for lack of a permission (403) or
 * of a customer-provided key (400). A conditional write then reports whether it exists.
 * @param {string} path @param {AbortSignal} signal @param {import("./sign.js").Texts} [query]
 */
export async function headersOf(path, signal, query) {
  try {
    return (await call("HEAD", path, { query, signal })).headers;
  } catch (error) {
    if (error instanceof Refused && [400, 403, 404].includes(error.status)) return null;
    throw error;
  }
}

/** @param {Blob} file @param {string} path @param {Headers} headers Those of the object. @param {AbortSignal} stop
 * @returns {Promise<Comparison>}
 */
export async function compare(file, path, headers, stop) {
  // A proxy that compresses responses can remove the length, and mark the ETag as weak.
  const length = headers.get("content-length");
  if (length !== null && Number(length) !== file.size) return "different";
  const [, digest, parts] = /"([0-9a-f]{32})(?:-(\d+))?"$/.exec(headers.get("etag") ?? "") ?? [];
  // With SSE-KMS, the ETag is a keyed hash.
  if (!digest || headers.get("x-amz-server-side-encryption")?.startsWith("aws:kms")) return "unknown";
  if (!parts) return hex(await md5(file, stop)) === digest ? "equal" : "different";

  const partBytes = Number((await headersOf(path, stop, { partNumber: "1" }))?.get("content-length"));
  if (Math.ceil(file.size / partBytes) !== Number(parts)) return "unknown";
  const digests = [];
  for (let start = 0; start < file.size; start += partBytes) {
    digests.push(await md5(file.slice(start, start + partBytes), stop));
  }
  // The ETag also differs if the parts had unequal sizes.
  return hex(await md5(new Blob(digests), stop)) === digest ? "equal" : "unknown";
}

/** Whether a stored part has this content. With SSE-KMS, that cannot be shown.
 * @param {Blob} content @param {string} etag @param {AbortSignal} stop
 */
export const isPartEqual = async (content, etag, stop) => etag === `"${hex(await md5(content, stop))}"`;

/** @param {Uint8Array} bytes */
const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
