// Previews of objects. Their content is untrusted, and never runs in the console's origin: text is inserted as text, media
// elements run no scripts, and the node serves objects with `Content-Security-Policy: sandbox` and `nosniff`.

import { detectCharset, kindOf } from "../filetypes.js";
import { head, local, versionQuery } from "../s3.js";
import { Refused, reach, refusal } from "../session.js";
import { bytes } from "../text.js";
import { html, Problem, useLoad } from "../ui.js";
import { useMemo, useState } from "../vendor/hooks.mjs";

const TEXT_MAX_BYTES = 64 << 10;
/** Whatever the object contains, the frame can then show only the browser's PDF viewer. */
const AS_PDF = { "response-content-type": "application/pdf", "response-content-disposition": "inline" };

/** @param {{ bucket: string, item: import("../s3.js").Item, size: number, headers: Headers }} props */
export function Preview({ bucket, item, size, headers }) {
  const type = headers.get("content-type") ?? "";
  const kind = kindOf(item.key, type);
  const address = useMemo(
    () => local(bucket, item.key, { ...versionQuery(item.version), ...(kind === "pdf" && AS_PDF) }),
    [bucket, item],
  );
  const [hasFailed, setFailed] = useState(false);
  if (!size) return null;
  if (hasFailed || (kind === "pdf" && !navigator.pdfViewerEnabled)) {
    return html`<p class="notice">This browser cannot preview this object. Download it instead.</p>`;
  }
  const media = { class: "preview", src: address, onError: () => setFailed(true) };
  if (kind === "image") return html`<img ...${media} alt="Preview" />`;
  if (kind === "video") return html`<video ...${media} controls preload="metadata"></video>`;
  if (kind === "audio") return html`<audio ...${media} controls preload="metadata"></audio>`;
  if (kind === "pdf") return html`<iframe class="preview" src="${address}#navpanes=0" title="PDF preview"></iframe>`;
  if (kind === "text" || kind === "code")
    return html`<${Text} ...${{ bucket, item, address, size, type }} encoding=${headers.get("content-encoding")} />`;
  return null;
}

/** @param {Uint8Array} start @param {string} type @param {boolean} isTruncated */
function decode(start, type, isTruncated) {
  const declared = /charset="?([\w-]+)/i.exec(type)?.[1];
  const detected = detectCharset(start, isTruncated) ?? "windows-1252";
  const using = (/** @type {string} */ charset) => new TextDecoder(charset).decode(start, { stream: isTruncated });
  try {
    return using(detected.startsWith("utf-16") ? detected : (declared ?? detected));
  } catch {
    // The browser does not know the declared character set.
    return using(detected);
  }
}

/** Reads a response until it has more than can be shown. @param {Response} response */
async function readStart(response) {
  if (!response.ok) throw refusal(response.status, await response.text());
  const reader = response.body?.getReader();
  const chunks = [];
  let length = 0;
  while (reader && length <= TEXT_MAX_BYTES) {
    const { value } = await reader.read();
    if (!value) break;
    chunks.push(value);
    length += value.length;
  }
  await reader?.cancel();
  return new Uint8Array(await new Blob(chunks).arrayBuffer());
}

/** The start of a text.
 * @param {{ bucket: string, item: import("../s3.js").Item, address: string, size: number, type: string, encoding: string | null }} props
 */
function Text({ bucket, item, address, size, type, encoding }) {
  const { value, error } = useLoad(async () => {
    // Browsers cannot decompress a range.
    /** @type {HeadersInit} */
    const headers = size > TEXT_MAX_BYTES && !encoding ? { range: `bytes=0-${TEXT_MAX_BYTES}` } : {};
    const start = await reach(address, { headers }, readStart).catch(async (error) => {
      if (!encoding || !(error instanceof Refused && error.status === 0)) throw error;
      // Browsers report a body that they cannot decompress as a network error, so the connection is checked separately.
      await head(bucket, item.key, item.version);
      throw new Error(`The content cannot be decoded as “${encoding}”, its content encoding. Download it instead.`);
    });
    const isTruncated = start.length > TEXT_MAX_BYTES;
    return { text: decode(start.subarray(0, TEXT_MAX_BYTES), type, isTruncated), isTruncated };
  }, [address]);
  return html`<${Problem} error=${error} />
    <pre class="preview" tabindex="0">${value?.text}</pre>
    ${value?.isTruncated && html`<p class="hint">Only the first ${bytes(TEXT_MAX_BYTES)} are shown.</p>`}`;
}
