// Previews of objects. Their content is untrusted, and never runs in the console's origin: text is inserted as text, media
// elements run no scripts, and the node serves objects with `Content-Security-Policy: sandbox` and `nosniff`.

import { detectCharset, kindOf } from "../filetypes.js";
import { local, versionQuery } from "../s3.js";
import { reach, refusal } from "../session.js";
import { bytes } from "../text.js";
import { html, Problem, useLoad } from "../ui.js";
import { useMemo, useState } from "../vendor/hooks.mjs";

const TEXT_MAX_BYTES = 64 << 10;
/** Whatever the object contains, the frame can then show only the browser's PDF viewer. */
const AS_PDF = { "response-content-type": "application/pdf", "response-content-disposition": "inline" };

/** @param {{ bucket: string, item: import("../s3.js").Item, type: string }} props */
export function Preview({ bucket, item, type }) {
  const kind = kindOf(item.key, type);
  const address = useMemo(
    () => local(bucket, item.key, { ...versionQuery(item.version), ...(kind === "pdf" && AS_PDF) }),
    [bucket, item],
  );
  const [hasFailed, setFailed] = useState(false);
  if (!item.size) return null;
  if (hasFailed || (kind === "pdf" && !navigator.pdfViewerEnabled)) {
    return html`<p class="notice">This browser cannot preview this object. Download it instead.</p>`;
  }
  const media = { class: "preview", src: address, onError: () => setFailed(true) };
  if (kind === "image") return html`<img ...${media} alt="Preview" />`;
  if (kind === "video") return html`<video ...${media} controls preload="metadata"></video>`;
  if (kind === "audio") return html`<audio ...${media} controls preload="metadata"></audio>`;
  if (kind === "pdf") return html`<iframe class="preview" src="${address}#navpanes=0" title="PDF preview"></iframe>`;
  if (kind === "text" || kind === "code") return html`<${Text} address=${address} size=${item.size} type=${type} />`;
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

/** The start of a text. @param {{ address: string, size: number, type: string }} props */
function Text({ address, size, type }) {
  const isTruncated = size > TEXT_MAX_BYTES;
  const { value, error } = useLoad(async () => {
    const response = await reach(address, { headers: isTruncated ? { range: `bytes=0-${TEXT_MAX_BYTES - 1}` } : {} });
    if (!response.ok) throw refusal(response.status, await response.text());
    return decode(new Uint8Array(await response.arrayBuffer()).subarray(0, TEXT_MAX_BYTES), type, isTruncated);
  }, [address]);
  return html`<${Problem} error=${error} />
    <pre class="preview" tabindex="0">${value}</pre>
    ${isTruncated && html`<p class="hint">Only the first ${bytes(TEXT_MAX_BYTES)} are shown.</p>`}`;
}
