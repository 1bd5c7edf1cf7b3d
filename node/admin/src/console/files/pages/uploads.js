// Files on their way, in a corner of every page.

import { bytes, some } from "../text.js";
import { html, Name } from "../ui.js";
import { all, cancel, isFinished, replace, resume, skip, tidy, watch } from "../uploads.js";
import { useEffect, useState } from "../vendor/hooks.mjs";

/** @typedef {import("../uploads.js").Upload} Upload */

const ROWS_MAX = 50;
const GONE_AFTER_MS = 10_000;
/** Who needs somebody comes first. */
const ORDER = ["exists", "stopped", "running", "checking", "waiting", "done", "skipped", "unchanged"];

export function useUploads() {
  const [, setSeen] = useState({});
  useEffect(() => watch(() => setSeen({})), []);
  return all();
}

export function Uploads() {
  const uploads = useUploads();
  const isOver = uploads.every(isFinished);
  // A report of skipped files stays until the user closes it.
  const areAllUploaded = uploads.every(({ state }) => state === "done");
  useEffect(() => {
    const timer = areAllUploaded ? setTimeout(tidy, GONE_AFTER_MS) : undefined;
    return () => clearTimeout(timer);
  }, [areAllUploaded, uploads]);
  if (!uploads.length) return null;
  const of = (/** @type {import("../uploads.js").State} */ state) => uploads.filter((upload) => upload.state === state);
  const [exists, stopped, done] = [of("exists"), of("stopped"), of("done")];
  const [checking, unchanged, skipped] = [of("checking"), of("unchanged"), of("skipped")];
  const toUpload = uploads.length - unchanged.length - skipped.length;
  const sum = (/** @type {(upload: Upload) => number} */ size) =>
    uploads.reduce((total, upload) => total + size(upload), 0);
  const [sent, size] = [
    sum((upload) => (isFinished(upload) ? upload.file.size : upload.sent)),
    sum((upload) => upload.file.size),
  ];
  const shown = [...uploads].sort((a, b) => ORDER.indexOf(a.state) - ORDER.indexOf(b.state)).slice(0, ROWS_MAX);
  return html`<section class="uploads card" aria-label="Uploads">
    <header>
      <h2 role="status">
        ${isOver ? `${some(done.length, "file")} uploaded` : `${done.length} of ${some(toUpload, "file")} uploaded`}
      </h2>
      ${stopped.length > 1 && html`<button type="button" onClick=${() => stopped.forEach(resume)}>Resume all</button>`}
      ${
        isOver
          ? html`<button type="button" class="quiet" aria-label="Close" onClick=${tidy}>✕</button>`
          : html`<button type="button" class="quiet" onClick=${() => [...uploads].forEach(cancel)}>Cancel all</button>`
      }
    </header>
    ${isOver || html`<progress aria-label="All uploads" max=${size || 1} value=${sent}></progress>`}
    ${checking.length > 0 && html`<p class="hint">Comparing ${some(checking.length, "file")} with the bucket…</p>`}
    ${
      exists.length > 1 &&
      html`<p class="row">
        <span class="push">${some(exists.length, "file")} already exist.</span>
        <span class="row">
          <button type="button" onClick=${() => exists.forEach(replace)}>Replace all</button>
          <button type="button" onClick=${() => exists.forEach(skip)}>Skip all</button>
        </span>
      </p>`
    }
    ${
      unchanged.length > 0 &&
      html`<p class="row">
        <span class="push">${some(unchanged.length, "unchanged file")} skipped.</span>
        <button type="button" class="quiet" onClick=${() => unchanged.forEach(replace)}>Upload anyway</button>
      </p>`
    }
    ${skipped.length > 0 && html`<p class="warning">${some(skipped.length, "file")} skipped at your request.</p>`}
    ${isOver || html`<ul>${shown.map((upload) => html`<${Line} key=${`${upload.bucket}/${upload.key}`} upload=${upload} />`)}</ul>`}
    ${!isOver && uploads.length > ROWS_MAX && html`<p class="hint">and ${some(uploads.length - ROWS_MAX, "other")}</p>`}
  </section>`;
}

/** @param {{ upload: Upload }} props */
function Line({ upload }) {
  const { state, key, file, sent, error } = upload;
  const name = key.slice(key.lastIndexOf("/") + 1);
  return html`<li>
    <span class="what"><${Name} text=${name} /></span>
    ${state === "running" && html`<span class="number">${bytes(sent)} of ${bytes(file.size)}</span>`}
    ${state === "done" && html`<span class="good">✓</span>`}
    ${state === "unchanged" && html`<span class="hint">unchanged</span>`}
    ${state === "skipped" && html`<span class="hint">skipped</span>`}
    ${
      state === "exists" &&
      html`<button type="button" onClick=${() => replace(upload)}>Replace</button>
        <button type="button" aria-label=${`Skip ${name}`} onClick=${() => skip(upload)}>Skip</button>`
    }
    ${state === "stopped" && html`<button type="button" onClick=${() => resume(upload)}>Resume</button>`}
    ${
      !isFinished(upload) &&
      state !== "exists" &&
      html`<button type="button" class="quiet" aria-label=${`Cancel ${name}`} onClick=${() => cancel(upload)}>✕</button>`
    }
    ${state === "running" && html`<progress aria-label=${name} max=${file.size || 1} value=${sent}></progress>`}
    ${state === "exists" && html`<span class="note">${error}</span>`}
    ${state === "stopped" && html`<span class="note problem">${error}</span>`}
  </li>`;
}
