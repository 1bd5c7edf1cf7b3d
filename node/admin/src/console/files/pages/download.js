// The dialog that downloads folders and several objects as one ZIP archive.

import { archive } from "../archive.js";
import { expand } from "../selection.js";
import { bytes, some } from "../text.js";
import { Dialog, html, Problem, useAction, useLoad, useUnmountSignal } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { nameOf } from "./object.js";

/** A larger archive is not buffered. It is written directly to a file, which only some browsers permit. */
const BUFFERED_MAX_BYTES = 2 ** 30;
/** The browser has started to save the archive long before this time. */
const RELEASE_AFTER_MS = 60_000;

/** @param {ReadableStream<Uint8Array>} stream @param {string} name */
async function saveBuffered(stream, name) {
  // Response.blob() would replace the error of the stream with a generic one.
  const parts = [];
  const reader = stream.getReader();
  for (let read = await reader.read(); !read.done; read = await reader.read()) {
    parts.push(new Blob([/** @type {BlobPart} */ (read.value)]));
  }
  const address = URL.createObjectURL(new Blob(parts, { type: "application/zip" }));
  Object.assign(document.createElement("a"), { href: address, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(address), RELEASE_AFTER_MS);
}

/** @param {{ bucket: string, prefix: string, entries: import("../listing.js").Entry[], onClose: () => void }} props */
export function DownloadDialog({ bucket, prefix, entries, onClose }) {
  const stop = useUnmountSignal();
  const load = async () => (await expand(bucket, entries, stop)).map(({ item }) => item);
  const { value: items, error: unlisted } = useLoad(load, [entries]);
  const [received, setReceived] = useState(0);
  const { isBusy, error, act } = useAction();
  const total = items?.reduce((sum, { size }) => sum + size, 0) ?? 0;
  /** @type {((options: { suggestedName: string }) => Promise<FileSystemFileHandle>) | undefined} */
  const pickFile = /** @type {any} */ (window).showSaveFilePicker?.bind(window);
  const isLarge = total > BUFFERED_MAX_BYTES;
  const root = (entries.length === 1 && entries[0]?.key) || prefix || bucket;
  const name = `${nameOf(root).replace(/\/$/, "")}.zip`;

  const download = async () => {
    const file = isLarge && (await pickFile?.({ suggestedName: name }));
    setReceived(0);
    const progress = new TransformStream({
      transform(chunk, output) {
        setReceived((before) => before + chunk.length);
        output.enqueue(chunk);
      },
    });
    const stream = archive(bucket, prefix, items ?? [], stop).pipeThrough(progress, { signal: stop });
    await (file ? stream.pipeTo(await file.createWritable()) : saveBuffered(stream, name));
    onClose();
  };
  const isTooLarge = isLarge && !pickFile;
  return html`<${Dialog} title="Download as ZIP" onClose=${onClose}>
    <p role="status">${items ? `${some(items.length, "object")}, ${bytes(total)}.` : !unlisted && "Listing objects…"}</p>
    ${
      isTooLarge &&
      html`<p class="notice warning">
        An archive larger than ${bytes(BUFFERED_MAX_BYTES)} requires Chrome or Edge, and a console that is opened over HTTPS
        or on localhost. Select fewer objects, or use <code>rclone copy</code>.
      </p>`
    }
    ${isBusy && html`<progress aria-label="Download" max=${total} value=${received}></progress>`}
    <${Problem} error=${unlisted ?? (error?.name === "AbortError" ? null : error)} />
    <footer>
      <button type="button" onClick=${onClose}>Cancel</button>
      <button type="button" class="primary" disabled=${isBusy || isTooLarge || !items?.length} onClick=${() => act(download)}>
        Download
      </button>
    </footer>
  <//>`;
}
