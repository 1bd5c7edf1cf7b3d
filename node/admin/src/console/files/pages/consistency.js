// The read mode and the content addressing of a bucket.

import { admin } from "../session.js";
import { some } from "../text.js";
import { Checkbox, html, Problem, SaveButton, SettingCard, useAction } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";

/**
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

/** @param {Props} props */
export function ReadMode({ bucket: { name, consistency }, reload }) {
  const [mode, setMode] = useState(consistency.mode);
  const [perRequest, setPerRequest] = useState(consistency.per_request);
  const [isSigned, setSigned] = useState(consistency.offline_signed);
  const { isBusy, isDone, error, act } = useAction();
  const isPerRequest = mode === "linearizable" && perRequest;
  const isLocal = mode !== "linearizable" || isPerRequest;
  const save = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const offline = Number(form.get("offline")) * (UNIT_SECONDS[String(form.get("unit"))] ?? 1);
    const local = { max_stale_s: Number(form.get("max_stale")), offline_s: offline, offline_signed: isSigned };
    void act(async () => {
      if (offline > OFFLINE_MAX_S) throw new Error("The offline period can be at most 30 days.");
      const body = { mode, per_request: isPerRequest, ...(isLocal && local) };
      await admin("POST", `/v1/buckets/${name}/consistency`, body);
      await reload();
    });
  };
  const tag = consistency.mode !== "linearizable" && html`<span class="tag">${consistency.mode}</span>`;
  const isInUse = consistency.mode !== "linearizable" || consistency.per_request;
  return html`<${SettingCard} title="Read mode" tag=${tag} isInUse=${isInUse} error=${error}>
    <form onSubmit=${save}>
      <label>
        Mode of GET and HEAD
        <select value=${mode} onChange=${(/** @type {any} */ { target }) => setMode(target.value)}>
          ${Object.entries(MODES).map(([value, { title }]) => html`<option value=${value}>${title}</option>`)}
        </select>
      </label>
      <p class="hint">${MODES[mode]?.hint}</p>
      ${mode === "linearizable" && html`<${Checkbox} label="Let requests choose a local mode" checked=${perRequest} onChange=${setPerRequest} />`}
      ${isLocal && html`<${Bounds} consistency=${consistency} isSigned=${isSigned} setSigned=${setSigned} />`}
      <${Problem} error=${error} />
      <${SaveButton} isBusy=${isBusy} isDone=${isDone} />
    </form>
  <//>`;
}

/** @param {{ consistency: Consistency, isSigned: boolean, setSigned: (isSigned: boolean) => void }} props */
function Bounds({ consistency: { max_stale_s, offline_s }, isSigned, setSigned }) {
  const [unit, unitSeconds] = Object.entries(UNIT_SECONDS).find(([, seconds]) => offline_s % seconds === 0) ?? ["", 1];
  return html`<label>
      Staleness bound in seconds
      <input name="max_stale" type="number" min="1" max=${MAX_STALE_MAX_S} required defaultValue=${max_stale_s} />
    </label>
    <div class="pair">
      <label>Offline period <input name="offline" type="number" min="0" placeholder="none" defaultValue=${offline_s / unitSeconds || ""} /></label>
      <label>
        Unit of the period
        <select name="unit">
          ${Object.keys(UNIT_SECONDS).map((name) => html`<option defaultSelected=${name === unit}>${name}</option>`)}
        </select>
      </label>
    </div>
    <p class="hint">
      A site without a quorum keeps serving bounded reads to anonymous users for the staleness bound plus the offline period.
      Making the bucket private can take that long to reach such a site.
    </p>
    <${Checkbox} label="Also serve signed requests without a quorum" checked=${isSigned} onChange=${setSigned} />
    ${isSigned && html`<p class="notice warning">A revoked access key can then keep reading in such a site for that long.</p>`}`;
}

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
