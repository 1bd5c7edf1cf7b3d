// The read mode and the content addressing of a bucket.

import { Form } from "../form.js";
import { admin } from "../session.js";
import { some } from "../text.js";
import { html, SettingCard } from "../ui.js";
import { settingOf } from "./buckets.js";

/**
 * @typedef {import("../form.js").Draft} Draft
 * @typedef {{ mode: string, per_request: boolean, max_stale_s: number, offline_s: number, offline_signed: boolean }} Consistency
 * @typedef {{ allow_delete: boolean }} Addressing
 * @typedef {{ bucket: import("./buckets.js").BucketDetails, reload: () => Promise<void> }} Props
 */

const MAX_STALE_MAX_S = 3600;
const OFFLINE_MAX_S = 30 * 86_400;
/** @type {Record<string, number>} */
const UNIT_SECONDS = { days: 86_400, hours: 3600, minutes: 60, seconds: 1 };
/** @type {Record<string, { title: string, hint: string }>} */
const MODES = {
  linearizable: { title: "Linearizable", hint: "Every read waits for a quorum, and sees all acknowledged writes." },
  session: {
    title: "Session",
    hint: "The nearest replica serves reads. Clients that send their session token see their own writes; others can get stale data.",
  },
  bounded: {
    title: "Bounded staleness",
    hint: "The nearest replica serves reads, which can miss the writes and deletes within the staleness bound.",
  },
};

/** @param {Consistency} consistency */
function fieldsOf({ mode, per_request, max_stale_s, offline_s, offline_signed }) {
  const [unit, unitSeconds] = Object.entries(UNIT_SECONDS).find(([, seconds]) => offline_s % seconds === 0) ?? ["", 1];
  const offline = `${offline_s / unitSeconds || ""}`;
  return { mode, per_request, max_stale_s: `${max_stale_s}`, offline, unit, offline_signed };
}

/** @param {Draft} draft */
const allowsLocalReads = ({ values }) => values.mode !== "linearizable" || values.per_request;

/** @param {Draft} draft */
function build(draft) {
  const { mode, per_request, max_stale_s, offline, unit, offline_signed } = draft.values;
  if (!allowsLocalReads(draft)) return { mode, per_request };
  const offline_s = Number(offline) * (UNIT_SECONDS[unit] ?? 1);
  if (offline_s > OFFLINE_MAX_S) throw new Error("The offline period can be at most 30 days.");
  return { mode, per_request, max_stale_s: Number(max_stale_s), offline_s, offline_signed };
}

/** @param {Props} props */
export function ReadMode({ bucket, reload }) {
  const { name, consistency } = bucket;
  const save = (/** @type {object} */ next) => admin("POST", `/v1/buckets/${name}/consistency`, next).then(reload);
  const tag = consistency.mode !== "linearizable" && html`<span class="tag">${consistency.mode}</span>`;
  const isInUse = consistency.mode !== "linearizable" || consistency.per_request;
  return html`<${SettingCard} title="Read mode" tag=${tag} isInUse=${isInUse}>
    <${Form} ...${settingOf(bucket, (bucket) => bucket.consistency)} fields=${fieldsOf} build=${build} save=${save}>${Fields}<//>
  <//>`;
}

/** @param {Draft} draft */
function Fields(draft) {
  const { stored, values, field, checkbox, set } = draft;
  // The checkbox belongs to the linearizable mode, and must not stay in effect while it is hidden.
  const setMode = (/** @type {any} */ { target: { value: mode } }) =>
    set({ mode, per_request: mode === stored.mode && stored.per_request });
  return html`
    <label>
      Mode of GET and HEAD
      <select ...${field("mode")} onInput=${setMode}>
        ${Object.entries(MODES).map(([value, { title }]) => html`<option value=${value}>${title}</option>`)}
      </select>
    </label>
    <p class="hint">${MODES[values.mode]?.hint}</p>
    ${values.mode === "linearizable" && html`<label><input ...${checkbox("per_request")} /> Let requests choose a local mode</label>`}
    ${allowsLocalReads(draft) && html`<${Bounds} ...${draft} />`}
  `;
}

/** @param {Draft} draft */
const Bounds = ({ values, field, checkbox }) => html`
  <label>
    Staleness bound in seconds
    <input ...${field("max_stale_s")} type="number" min="1" max=${MAX_STALE_MAX_S} required />
  </label>
  <div class="pair">
    <label>Offline period <input ...${field("offline")} type="number" min="0" placeholder="none" /></label>
    <label>
      Unit of the period
      <select ...${field("unit")}>${Object.keys(UNIT_SECONDS).map((name) => html`<option>${name}</option>`)}</select>
    </label>
  </div>
  <p class="hint">
    A site without a quorum keeps serving bounded reads to anonymous users for the staleness bound plus the offline period.
    Making the bucket private can take that long to reach such a site.
  </p>
  <label><input ...${checkbox("offline_signed")} /> Also serve signed requests without a quorum</label>
  ${values.offline_signed && html`<p class="notice warning">A revoked access key can then keep reading in such a site for that long.</p>`}
`;

/** @param {{ bucket: import("./buckets.js").BucketDetails }} props */
export function ContentAddressing({ bucket: { name, content_addressing, consistency } }) {
  return html`<${SettingCard} title="Content addressing" tag=${html`<span class="tag">enabled</span>`} isInUse=${true}>
    <p class="hint">
      Every key ends in the SHA-256 of its object, and the console names uploaded files accordingly. Versioning, Object Lock and
      multipart uploads are not available.
    </p>
    ${
      content_addressing?.allow_delete
        ? html`<p>Objects can be deleted. A local read can return an object for ${some(consistency.max_stale_s, "second")} after that.</p>`
        : html`<p>Objects cannot be deleted. An operator can remove the entire bucket with${" "}
            <code>trellis bucket delete ${name} --purge</code>.</p>`
    }
  <//>`;
}
