// Copies an object of any size. The nodes copy the data; none of it passes through the browser.

import { call, createUpload, head, inXml, parse, pathOf, read, tagsOf } from "./s3.js";
import { encode, encodeQuery } from "./sign.js";

export const COPY_OBJECT_MAX_BYTES = 5 * 2 ** 30;
const PART_MIN_BYTES = 256 * 2 ** 20;
const PARTS_MAX = 10_000;
/** CopyObject resets these properties unless the request repeats them. */
const NOT_COPIED =
  /^x-amz-(server-side-encryption(-aws-kms-key-id|-context|-bucket-key-enabled)?|storage-class|website-redirect-location)$/;
/** A multipart upload also needs these. */
const METADATA = /^(x-amz-meta-.*|content-(type|disposition|encoding|language)|cache-control|expires)$/;

/** A slow copy sends its status before it has finished, and a proxy may truncate the rest. @param {{ text: string }} response */
function requireResult({ text }) {
  if (!text.includes("</ETag>")) throw new Error("The node did not confirm the copy. Try again.");
}

/** Creates a new current version with the content, metadata, tags and encryption of `source`.
 * @param {string} bucket @param {import("./versions.js").Version} source
 * @param {(copiedBytes: number) => void} onProgress @param {AbortSignal} stop
 * @param {{ condition: import("./sign.js").Texts, acl?: import("./sign.js").Texts }} [options]
 */
export async function restoreVersion(bucket, { key, version }, onProgress, stop, options = { condition: {} }) {
  const stored = await head(bucket, key, version);
  await copyObject({ bucket, key, version, stored }, { bucket, key, ...options }, onProgress, stop);
}

/** Copies the content, metadata, tags and encryption of an object. It fails with 412 if the source no longer has the ETag in
 * its `stored` headers, or if the `condition` on the target is false.
 * @param {{ bucket: string, key: string, version?: string, stored: Headers }} source
 * @param {{ bucket: string, key: string, condition: import("./sign.js").Texts, acl?: import("./sign.js").Texts }} target
 * @param {(copiedBytes: number) => void} onProgress @param {AbortSignal} stop
 */
export async function copyObject({ bucket, key, version, stored }, target, onProgress, stop) {
  const path = pathOf(target.bucket, target.key);
  const size = Number(stored.get("content-length"));
  const matching = (/** @type {RegExp} */ names) =>
    Object.fromEntries([...stored].filter(([name]) => names.test(name)));
  const properties = { ...matching(NOT_COPIED), ...target.acl };
  const from = {
    "x-amz-copy-source": pathOf(bucket, key) + (version ? `?versionId=${encode(version)}` : ""),
    "x-amz-copy-source-if-match": stored.get("etag") ?? "",
  };
  if (size <= COPY_OBJECT_MAX_BYTES) {
    requireResult(await call("PUT", path, { headers: { ...from, ...properties, ...target.condition } }));
    return;
  }
  const tagging = encodeQuery(Object.fromEntries(await tagsOf(bucket, key, version)));
  const headers = { ...properties, ...matching(METADATA), ...(tagging && { "x-amz-tagging": tagging }) };
  const uploadId = await createUpload(path, headers);
  try {
    const partBytes = Math.max(PART_MIN_BYTES, Math.ceil(size / PARTS_MAX));
    const parts = [];
    for (let start = 0; start < size; start += partBytes) {
      const [partNumber, end] = [String(start / partBytes + 1), Math.min(start + partBytes, size)];
      const range = { ...from, "x-amz-copy-source-range": `bytes=${start}-${end - 1}` };
      const { text } = await call("PUT", path, { query: { partNumber, uploadId }, headers: range, signal: stop });
      parts.push(`<Part><PartNumber>${partNumber}</PartNumber><ETag>${inXml(read(parse(text), "ETag"))}</ETag></Part>`);
      onProgress(end);
    }
    const body = `<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`;
    requireResult(await call("POST", path, { query: { uploadId }, headers: target.condition, body }));
  } catch (error) {
    // The first error is the one to report.
    await call("DELETE", path, { query: { uploadId } }).catch(() => {});
    throw error;
  }
}
