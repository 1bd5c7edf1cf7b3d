// The retention and the legal hold of a version.

import { Form, partOf } from "../form.js";
import { bypassHeader, call, parse, pathOf, read } from "../s3.js";
import { now } from "../session.js";
import { exactDate, localInput, versionDate } from "../text.js";
import { Checkbox, Dialog, html, Name, Problem, useAction, useLoad } from "../ui.js";
import { useMemo } from "../vendor/hooks.mjs";
import { nullOn } from "../versions.js";

/**
 * @typedef {import("../form.js").Draft} Draft
 * @typedef {import("../versions.js").Version} Version
 * @typedef {{ mode: string, until: Date }} Retention
 * @typedef {{ retention: Retention | null, isHeld: boolean }} Lock `retention` is null if it has expired.
 */

const DAY_MS = 24 * 3600 * 1000;

/** @param {string} bucket @param {Version} version @returns {Promise<Lock>} */
export async function loadLock(bucket, { key, version }) {
  const get = async (/** @type {string} */ name) => {
    const query = { [name]: "", versionId: version };
    return parse((await call("GET", pathOf(bucket, key), { query })).text);
  };
  const [xml, hold] = await Promise.all([get("retention").catch(nullOn(404)), get("legal-hold")]);
  const retention = xml && { mode: read(xml, "Mode"), until: new Date(read(xml, "RetainUntilDate")) };
  return {
    retention: retention && retention.until.getTime() > now() ? retention : null,
    isHeld: read(hold, "Status") === "ON",
  };
}

/** @param {{ lock: Lock }} props */
export const LockFacts = ({ lock: { retention, isHeld } }) => html`
  <dt>Retention</dt>
  <dd>${retention ? `${retention.mode === "COMPLIANCE" ? "Compliance" : "Governance"} mode until ${exactDate(retention.until)}` : "None"}</dd>
  <dt>Legal hold</dt><dd>${isHeld ? "On" : "Off"}</dd>
`;

/** The explicit choice to override governance retention.
 * @param {{ checked: boolean, disabled?: boolean, onChange: (checked: boolean) => void }} props
 */
export const Bypass = (props) => html`
  <${Checkbox} label="Bypass governance retention" ...${props} />
  <p class="hint">Only the bucket owner and keys with the <code>s3:BypassGovernanceRetention</code> permission can bypass it.</p>
`;

/** The choice of a retention mode; the empty mode is no retention. @param {object} select Its attributes. */
export const ModeSelect = (select) => html`<label>
  Retention mode
  <select ...${select}>
    <option value="">None</option>
    <option value="GOVERNANCE">Governance</option>
    <option value="COMPLIANCE">Compliance</option>
  </select>
</label>`;

/** A warning that the user must acknowledge before the form can be submitted. @param {{ subject: string }} props */
export const ComplianceWarning = ({ subject }) => html`
  <p class="notice warning">
    In compliance mode, <strong>no one can delete ${subject} or shorten the retention</strong> until it expires, not even
    the bucket owner or an operator. Until then, the data uses storage and the bucket cannot be deleted.
  </p>
  <label><input type="checkbox" required /> I understand that compliance retention cannot be undone</label>
`;

/** @param {{ bucket: string, version: Version, canWrite: boolean, onClose: () => void }} props */
export function LockDialog({ bucket, version, canWrite, onClose }) {
  const { value: lock, error, reload } = useLoad(() => loadLock(bucket, version), [bucket, version]);
  const hold = useAction();
  const put = async (/** @type {string} */ name, /** @type {string} */ body, bypasses = false) => {
    const query = { [name]: "", versionId: version.version };
    await call("PUT", pathOf(bucket, version.key), { query, headers: bypassHeader(bypasses), body });
    await reload();
  };
  const toggleHold = () => put("legal-hold", `<LegalHold><Status>${lock?.isHeld ? "OFF" : "ON"}</Status></LegalHold>`);
  const retain = (/** @type {Retention | null} */ next, /** @type {boolean} */ bypasses) => {
    const fields = next && `<Mode>${next.mode}</Mode><RetainUntilDate>${next.until.toISOString()}</RetainUntilDate>`;
    return put("retention", `<Retention>${fields ?? ""}</Retention>`, bypasses);
  };
  return html`<${Dialog} title="Retention and legal hold" onClose=${onClose}>
    <dl class="facts">
      <dt>Key</dt><dd><${Name} text=${version.key} /></dd>
      <dt>Time</dt><dd>${versionDate(version.modified)}</dd>
      ${lock && html`<${LockFacts} lock=${lock} />`}
    </dl>
    <${Problem} error=${error} />
    ${
      lock &&
      canWrite &&
      html`<section class="part">
          <h3>Retention</h3>
          <${RetentionForm} ...${partOf(
            lock,
            () => loadLock(bucket, version),
            ({ retention }) => ({ retention }),
          )} save=${retain} />
        </section>
        <section class="part">
          <h3>Legal hold</h3>
          <p class="hint">A legal hold prevents the deletion of this version until the bucket's owner removes the hold.</p>
          <${Problem} error=${hold.error} />
          <button type="button" disabled=${hold.isBusy} onClick=${() => hold.act(toggleHold)}>
            ${lock.isHeld ? "Remove legal hold" : "Place legal hold"}
          </button>
        </section>`
    }
    <footer><button type="button" onClick=${onClose}>Back</button></footer>
  <//>`;
}

/** The field has no milliseconds, and dropping them from an unchanged date would shorten the retention.
 * @param {Draft} draft @returns {Retention | null}
 */
function buildRetention({ stored: { retention }, values: { mode, until } }) {
  const isSameDate = retention && Date.parse(until) === Date.parse(localInput(retention.until));
  return mode ? { mode, until: isSameDate ? retention.until : new Date(until) } : null;
}

/** @param {Draft} draft */
function needsBypass(draft) {
  const { retention } = draft.stored;
  const next = buildRetention(draft);
  return retention?.mode === "GOVERNANCE" && (next?.mode !== "GOVERNANCE" || next.until < retention.until);
}

/** @param {Draft} draft */
function Fields(draft) {
  const { stored, values, field, set, isChanged } = draft;
  const isCompliance = stored.retention?.mode === "COMPLIANCE";
  return html`
    ${isCompliance ? html`<p class="hint">Compliance retention can only be extended.</p>` : html`<${ModeSelect} ...${field("mode")} />`}
    ${
      values.mode &&
      html`<label>
        Retain until (local time)
        <input type="datetime-local" step="1" required min=${isCompliance ? localInput(stored.retention.until) : null} max="9999-12-30T00:00" ...${field("until")} />
      </label>`
    }
    ${isChanged("mode", "until") && values.mode === "COMPLIANCE" && html`<${ComplianceWarning} subject="this version" />`}
    ${
      needsBypass(draft) &&
      html`<p>To shorten or remove this retention, or to change its mode, you must bypass it.</p>
        <${Bypass} checked=${values.bypasses} onChange=${(/** @type {boolean} */ bypasses) => set({ bypasses })} />`
    }
  `;
}

/** @param {{ save: (next: Retention | null, bypasses: boolean) => Promise<void> }} props And `stored` and `read`. */
function RetentionForm({ save, ...item }) {
  const tomorrow = useMemo(() => now() + DAY_MS, []);
  const fields = (/** @type {Pick<Lock, "retention">} */ { retention }) => ({
    mode: retention?.mode ?? "",
    until: localInput(retention?.until ?? tomorrow),
    bypasses: false,
  });
  return html`<${Form}
    ...${item}
    noun="retention"
    button="Save retention"
    fields=${fields}
    canSave=${(/** @type {Draft} */ draft) => draft.isChanged("mode", "until") && (draft.values.bypasses || !needsBypass(draft))}
    build=${buildRetention}
    save=${(/** @type {Retention | null} */ next, /** @type {Draft} */ draft) => save(next, needsBypass(draft))}
  >${Fields}<//>`;
}
