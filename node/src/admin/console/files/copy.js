// Restores a version by copying it onto its own key. The nodes copy the data; none of it passes through the browser.

import { call, inXml, parse, pathOf, read } from "./s3.js";
import { encode, encodeQuery } from "./sign.js";

const COPY_OBJECT_MAX_BYTES = 5 * 2 ** 30;
const PART_MIN_BYTES = 256 * 2 ** 20;
const PARTS_MAX = 10_000;
/** CopyObject resets these properties unless the request repeats them. */
const NOT_COPIED = /^x-amz-(server-side-encryption(-aws-kms-key-id)?|storage-class|website-redirect-location)$/;
/** A multipart upload also needs these. */
const METADATA = /^(x-amz-meta-.*|content-(type|disposition|encoding|language)|cache-control|expires)$/;

/** Creates a new current version with the content, metadata, tags and encryption of `source`.
 * @param {string} bucket @param {import("./versions.js").Version} source
 * @param {(copiedBytes: number) => void} onProgress @param {AbortSignal} stop
 */
export async function restoreVersion(bucket, source, onProgress, stop) {
  const path = pathOf(bucket, source.key);
  const query = { versionId: source.version };
  const stored = [...(await call("HEAD", path, { query })).headers];
  const matching = (/** @type {RegExp} */ names) => Object.fromEntries(stored.filter(([name]) => names.test(name)));
  const from = { "x-amz-copy-source": `${path}?versionId=${encode(source.version)}` };
  if (source.size <= COPY_OBJECT_MAX_BYTES) {
    await call("PUT", path, { headers: { ...from, ...matching(NOT_COPIED) } });
    return;
  }
  const tags = parse((await call("GET", path, { query: { ...query, tagging: "" } })).text).querySelectorAll("Tag");
  const tagging = encodeQuery(Object.fromEntries([...tags].map((tag) => [read(tag, "Key"), read(tag, "Value")])));
  const headers = { ...matching(NOT_COPIED), ...matching(METADATA), ...(tagging && { "x-amz-tagging": tagging }) };
  const uploadId = read(parse((await call("POST", path, { query: { uploads: "" }, headers })).text), "UploadId");
  try {
    const partBytes = Math.max(PART_MIN_BYTES, Math.ceil(source.size / PARTS_MAX));
    const parts = [];
    for (let start = 0; start < source.size; start += partBytes) {
      const [partNumber, end] = [String(start / partBytes + 1), Math.min(start + partBytes, source.size)];
      const range = { ...from, "x-amz-copy-source-range": `bytes=${start}-${end - 1}` };
      const { text } = await call("PUT", path, { query: { partNumber, uploadId }, headers: range, signal: stop });
      parts.push(`<Part><PartNumber>${partNumber}</PartNumber><ETag>${inXml(read(parse(text), "ETag"))}</ETag></Part>`);
      onProgress(end);
    }
    const body = `<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`;
    await call("POST", path, { query: { uploadId }, body });
  } catch (error) {
    // The first error is the one to report.
    await call("DELETE", path, { query: { uploadId } }).catch(() => {});
    throw error;
  }
}
