// One K2V item and its concurrent values.

import { asText, decode } from "../k2v.js";
import { bytes, count } from "../text.js";
import { Dialog, html, Name, Pager } from "../ui.js";
import { useMemo, useState } from "../vendor/hooks.mjs";

const PAGE_VALUES = 10;
/** A multiple of 3 and of `HEX_LINE_BYTES`, so that a truncated value ends with a complete base64 group and hex line. */
const PREVIEW_MAX_BYTES = 48 << 10;
const HEX_LINE_BYTES = 16;
/** The browser must have started a download before its URL is revoked. */
const DOWNLOAD_URL_LIFETIME_MS = 60_000;

/** @param {{ partitionKey: string, item: import("../k2v.js").Item, onClose: () => void }} props */
export function ItemDialog({ partitionKey, item, onClose }) {
  const [pages, setPages] = useState(/** @type {(string | null)[]} */ ([null]));
  const first = Number(pages.at(-1));
  const end = first + PAGE_VALUES;
  const isConflict = item.v.length > 1;
  return html`<${Dialog} title=${html`<${Name} text=${item.sk} />`} isWide=${true} onClose=${onClose}>
    <dl class="facts">
      <dt>Partition key</dt><dd><${Name} text=${partitionKey} /></dd>
      <dt>Causality token</dt><dd><${Name} text=${item.ct} /></dd>
    </dl>
    ${
      isConflict &&
      html`<p class="notice warning">
        This item has ${count(item.v.length)} concurrent values. A write with its causality token replaces all of them.
      </p>`
    }
    ${item.v.slice(first, end).map((value, index) => {
      const number = first + index + 1;
      const title = isConflict ? `Value ${number}` : "Value";
      if (value === null) {
        return html`<p key=${number} class="value"><strong>${title}</strong> <span class="tag bad">tombstone</span> The item was deleted.</p>`;
      }
      return html`<${Value} key=${number} title=${title} base64=${value} fileName=${isConflict ? `${item.sk}.${number}` : item.sk} />`;
    })}
    <${Pager} label="Pages of values" pages=${pages} next=${end < item.v.length ? String(end) : null} onTurn=${setPages} />
    <footer><button type="button" onClick=${onClose}>Close</button></footer>
  <//>`;
}

/** @param {{ title: string, base64: string, fileName: string }} props */
function Value({ title, base64, fileName }) {
  const data = useMemo(() => decode(base64), [base64]);
  const [start, isTruncated] = [data.subarray(0, PREVIEW_MAX_BYTES), data.length > PREVIEW_MAX_BYTES];
  const text = asText(start, isTruncated);
  const formats = text === null ? ["Hex", "Base64"] : ["Text", "Hex", "Base64"];
  const [format, setFormat] = useState(formats[0]);
  const preview = () => {
    if (format === "Text") return text;
    return format === "Hex" ? hexDump(start) : base64.slice(0, (PREVIEW_MAX_BYTES / 3) * 4);
  };
  return html`<section class="value" aria-label=${title}>
    <div class="row">
      <strong>${title}</strong> ${bytes(data.length)}
      <span class="push"></span>
      <select aria-label="Format" value=${format} onChange=${(/** @type {any} */ { target }) => setFormat(target.value)}>
        ${formats.map((name) => html`<option>${name}</option>`)}
      </select>
      <button type="button" onClick=${() => download(data, fileName)}>Download</button>
    </div>
    ${data.length > 0 && html`<pre class="preview ${format === "Hex" ? "hex" : ""}" tabindex="0">${preview()}</pre>`}
    ${isTruncated && html`<p class="hint">Only the first ${bytes(PREVIEW_MAX_BYTES)} are shown.</p>`}
  </section>`;
}

/** Lines with an offset, the bytes in hexadecimal, and their printable ASCII characters. @param {Uint8Array} data */
function hexDump(data) {
  const lines = [];
  for (let offset = 0; offset < data.length; offset += HEX_LINE_BYTES) {
    const line = [...data.subarray(offset, offset + HEX_LINE_BYTES)];
    const hex = line.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const ascii = String.fromCharCode(...line).replace(/[^ -~]/g, ".");
    lines.push(`${offset.toString(16).padStart(4, "0")}  ${hex.padEnd(HEX_LINE_BYTES * 3)} ${ascii}`);
  }
  return lines.join("\n");
}

/** @param {Uint8Array<ArrayBuffer>} data @param {string} name */
function download(data, name) {
  const anchor = document.createElement("a");
  // With this type, the browser never renders the value as a page of the console's origin.
  anchor.href = URL.createObjectURL(new Blob([data], { type: "application/octet-stream" }));
  anchor.download = name;
  anchor.click();
  setTimeout(() => URL.revokeObjectURL(anchor.href), DOWNLOAD_URL_LIFETIME_MS);
}
