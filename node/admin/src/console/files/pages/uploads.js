// Files on their way, in a corner of every page.

import { Recovery, useReview } from "../confirm.js";
import { call, parse, read } from "../s3.js";
import { bytes, some } from "../text.js";
import { ConfirmButton, html, ignoreRepeatedClick, Name, Problem, useAction, useLoad } from "../ui.js";
import { all, cancel, isFinished, reconsider, replace, resume, skip, tidy, watch } from "../uploads.js";
import { useEffect, useState } from "../vendor/hooks.mjs";
import { nullOn, visibleVersioning } from "../versions.js";

/** @typedef {import("../uploads.js").Upload} Upload */

const ROWS_MAX = 50;
const FULL_PANEL_ROWS = 20;
const GONE_AFTER_MS = 10_000;
/** Who needs somebody comes first. */
const ORDER = ["stopped", "running", "checking", "waiting", "done", "skipped", "unchanged"];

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
  const others = uploads.filter(({ state }) => state !== "exists");
  const shown = others.toSorted((a, b) => ORDER.indexOf(a.state) - ORDER.indexOf(b.state)).slice(0, ROWS_MAX);
  const conflicts = [...Map.groupBy(exists, ({ bucket }) => bucket)];
  // Until the panel is full, it grows upwards, so a change in any row can move a button under the pointer.
  const rows = shown.length < FULL_PANEL_ROWS ? shown.map(({ state }) => state) : [];
  const layout = [exists.length, ...rows].join();
  return html`<section class="uploads card" aria-label="Uploads" onClickCapture=${ignoreRepeatedClick}>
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
    ${conflicts.map(([bucket, uploads]) => html`<${Conflicts} key=${bucket} ...${{ bucket, uploads, layout }} />`)}
    ${checking.length > 0 && html`<p class="hint">Comparing ${some(checking.length, "file")} with the bucket…</p>`}
    ${
      unchanged.length > 0 &&
      html`<p class="row">
        <span class="push">${some(unchanged.length, "unchanged file")} skipped.</span>
        <button type="button" class="quiet" onClick=${() => unchanged.forEach(reconsider)}>Upload anyway</button>
      </p>`
    }
    ${skipped.length > 0 && html`<p class="warning">${some(skipped.length, "file")} skipped at your request.</p>`}
    ${isOver || html`<ul>${shown.map((upload) => html`<${Line} key=${`${upload.bucket}/${upload.key}`} upload=${upload} />`)}</ul>`}
    ${!isOver && others.length > ROWS_MAX && html`<p class="hint">and ${some(others.length - ROWS_MAX, "other")}</p>`}
  </section>`;
}

/** The files that would replace objects in one bucket. Its buttons are disabled for a moment when `layout` changes.
 * @param {{ bucket: string, uploads: Upload[], layout: string }} props
 */
function Conflicts({ bucket, uploads, layout }) {
  // A failure only makes the warning stricter.
  const load = async () => ({ status: (await visibleVersioning(bucket).catch(() => null))?.status });
  const { state: versioning, verify } = useReview(load);
  const encryption = useLoad(() => defaultEncryption(bucket), [bucket]);
  const { error, act } = useAction();
  // The user may have skipped a file during the check.
  const replaceAll = (/** @type {Upload[]} */ chosen) =>
    act(() => verify().then(() => chosen.filter(({ state }) => state === "exists").forEach(replace)));
  const button = (/** @type {string} */ label, /** @type {Upload[]} */ chosen) =>
    html`<${ConfirmButton} about=${layout + JSON.stringify(versioning)} disabled=${!versioning} onClick=${() => replaceAll(chosen)}>${label}<//>`;
  return html`
    ${versioning && html`<${Recovery} status=${versioning.status} />`}
    <${Problem} error=${error} />
    <p class="hint">
      A new object has the bucket's default encryption, and none of the old one's tags, metadata, annotations or ACL.
    </p>
    ${
      uploads.length > 1 &&
      html`<p class="row">
        <span class="push">${some(uploads.length, "file")} already exist.</span>
        <span class="row">
          ${button("Replace all", uploads)}
          <button type="button" onClick=${() => uploads.forEach(skip)}>Skip all</button>
        </span>
      </p>`
    }
    <ul>
      ${uploads.slice(0, ROWS_MAX).map(
        (upload) => html`<li key=${upload.key}>
          <span class="what"><${Name} text=${`${bucket}/${upload.key}`} /></span>
          ${button("Replace", [upload])}
          <button type="button" aria-label=${`Skip ${upload.key}`} onClick=${() => skip(upload)}>Skip</button>
          <span class="note">${upload.error} ${encryption.error && upload.existing?.has("x-amz-server-side-encryption") && "Replacing it may drop its encryption setting. "}${upload.existing && html`<${Losses} headers=${upload.existing} encryption=${encryption.value} />`}</span>
        </li>`,
      )}
    </ul>
    ${uploads.length > ROWS_MAX && html`<p class="hint">and ${some(uploads.length - ROWS_MAX, "other")}</p>`}
  `;
}

/** The algorithm and the key with which a bucket encrypts an upload. @param {string} bucket */
async function defaultEncryption(bucket) {
  const xml = parse((await call("GET", `/${bucket}`, { query: { encryption: "" } }).catch(nullOn(404)))?.text ?? "");
  const algorithm = read(xml, "SSEAlgorithm");
  return { algorithm, key: algorithm === "aws:kms" ? read(xml, "KMSMasterKeyID") || "default" : null };
}

/** The properties of an object that an upload does not repeat. `encryption` is null if the bucket's default is unknown.
 * @param {{ headers: Headers, encryption: Awaited<ReturnType<typeof defaultEncryption>> | null }} props
 */
function Losses({ headers, encryption }) {
  const stored = (/** @type {string} */ suffix) => headers.get(`x-amz-server-side-encryption${suffix}`);
  const isDefault =
    stored("") === encryption?.algorithm && stored("-aws-kms-key-id") === encryption.key && !stored("-context");
  const tags = Number(headers.get("x-amz-tagging-count"));
  const losses = [
    Boolean(encryption && stored("")) && !isDefault && "encryption setting",
    tags > 0 && some(tags, "tag"),
    [...headers.keys()].some((name) => name.startsWith("x-amz-meta-")) && "metadata",
  ].filter((loss) => loss !== false);
  return (
    losses.length > 0 && html`<strong>Replacing it drops its ${new Intl.ListFormat("en-GB").format(losses)}.</strong>`
  );
}

/** @param {{ upload: Upload }} props */
function Line({ upload }) {
  const { state, key: name, file, sent, error } = upload;
  return html`<li>
    <span class="what"><${Name} text=${name} /></span>
    ${state === "running" && html`<span class="number">${bytes(sent)} of ${bytes(file.size)}</span>`}
    ${state === "done" && html`<span class="good">✓</span>`}
    ${state === "unchanged" && html`<span class="hint">unchanged</span>`}
    ${state === "skipped" && html`<span class="hint">skipped</span>`}
    ${state === "stopped" && html`<button type="button" onClick=${() => resume(upload)}>Resume</button>`}
    ${
      !isFinished(upload) &&
      html`<button type="button" class="quiet" aria-label=${`Cancel ${name}`} onClick=${() => cancel(upload)}>✕</button>`
    }
    ${state === "running" && html`<progress aria-label=${name} max=${file.size || 1} value=${sent}></progress>`}
    ${state === "stopped" && html`<span class="note problem">${error}</span>`}
  </li>`;
}
