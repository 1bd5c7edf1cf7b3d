// The versioning and Object Lock settings of a bucket.

import { admin } from "../session.js";
import { some } from "../text.js";
import { FormDialog, html, Problem, SaveButton, SettingCard, useAction, useDialog } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { ComplianceWarning, ModeSelect } from "./lock.js";
import { PolicyWarnings } from "./rules.js";

/**
 * @typedef {{ mode: string, days: number | null, years: number | null }} DefaultRetention
 * @typedef {{ bucket: import("./buckets.js").BucketDetails, reload: () => Promise<void> }} Props
 */

/** Enables Object Lock and versioning, and replaces the default retention.
 * @param {string} bucket @param {DefaultRetention | null} retention
 */
const setObjectLock = (bucket, retention) =>
  admin("POST", `/v1/buckets/${bucket}/object-lock`, { default_retention: retention });

/** @param {Props} props */
export function Versioning({ bucket, reload }) {
  const { name, versioning: status, object_lock: hasLock, policy_warnings: warnings } = bucket;
  const { dialog, open, close } = useDialog();
  const { isBusy, error, act } = useAction();
  const set = (/** @type {"enabled" | "suspended"} */ versioning) =>
    admin("POST", `/v1/buckets/${name}/versioning`, { versioning }).then(reload);
  const tag = status && html`<span class="tag ${status === "suspended" ? "warning" : ""}">${status}</span>`;
  return html`<${SettingCard} title="Versioning" tag=${tag} isInUse=${status !== null || warnings.length > 0} error=${error}>
    <p class="hint">
      Keeps the previous version when an object is overwritten or deleted. Versions use storage until they are deleted.
      ${hasLock ? " Object Lock requires versioning, so it cannot be suspended." : " Once enabled, versioning can be suspended but not disabled."}
    </p>
    <${PolicyWarnings} warnings=${warnings} />
    <${Problem} error=${error} />
    ${status !== "enabled" && html`<button type="button" disabled=${isBusy} onClick=${() => act(() => set("enabled"))}>Enable versioning</button>`}
    ${status === "enabled" && !hasLock && html`<button type="button" onClick=${() => open({ suspend: true })}>Suspend…</button>`}
    ${
      dialog.suspend &&
      html`<${FormDialog} title="Suspend versioning?" button="Suspend" save=${() => set("suspended")} onClose=${close}>
        <p>Existing versions are kept. Objects that are written from now on cannot be recovered after they are overwritten or deleted.</p>
      <//>`
    }
  <//>`;
}

export const LockWarning = () => html`<p class="notice warning">
  Object Lock <strong>cannot be disabled</strong>, and versioning can no longer be suspended. Any key with write access can
  lock versions so that no one can delete them.
</p>`;

/** @param {Props} props */
export function ObjectLock({ bucket, reload }) {
  const { dialog, open, close } = useDialog();
  const enable = () => setObjectLock(bucket.name, null).finally(reload);
  const action = useAction();
  const tag = bucket.object_lock && html`<span class="tag">enabled</span>`;
  return html`<${SettingCard} title="Object Lock" tag=${tag} isInUse=${bucket.object_lock !== null} error=${action.error}>
    <p class="hint">Protects versions from deletion with a retention period or a legal hold.</p>
    ${
      bucket.object_lock
        ? html`<${DefaultRetentionForm} bucket=${bucket} reload=${reload} action=${action} />`
        : html`<button type="button" onClick=${() => open({ enable: true })}>Enable Object Lock…</button>`
    }
    ${
      dialog.enable &&
      html`<${FormDialog} title="Enable Object Lock?" button="Enable permanently" isDanger=${true} save=${enable} onClose=${close}>
        <${LockWarning} />
        <p>Existing versions are not locked.${bucket.versioning !== "enabled" && " This also enables versioning."}</p>
      <//>`
    }
  <//>`;
}

/** @param {Props & { action: ReturnType<typeof useAction> }} props */
function DefaultRetentionForm({ bucket: { name, object_lock: lock }, reload, action }) {
  const retention = lock?.default_retention;
  const [mode, setMode] = useState(retention?.mode.toUpperCase() ?? "");
  const { dialog, open, close } = useDialog();
  const { isBusy, isDone, error, act } = action;
  const put = (/** @type {DefaultRetention | null} */ next) => act(() => setObjectLock(name, next).then(reload));
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const period = (/** @type {string} */ unit) => (form.get("unit") === unit ? Number(form.get("count")) : null);
    const next = mode ? { mode, days: period("Days"), years: period("Years") } : null;
    if (mode === "COMPLIANCE") open({ confirm: next });
    else void put(next);
  };
  return html`<form onSubmit=${submit}>
      <p class="hint">The default retention applies to new versions only.</p>
      <${ModeSelect} mode=${mode} onChange=${setMode} />
      ${
        mode &&
        html`<div class="pair">
          <label>Period <input name="count" type="number" min="1" required defaultValue=${retention?.days ?? retention?.years ?? ""} /></label>
          <label>
            Unit
            <select name="unit">
              ${["Days", "Years"].map((unit) => html`<option defaultSelected=${unit === (retention?.years ? "Years" : "Days")}>${unit}</option>`)}
            </select>
          </label>
        </div>`
      }
      <${Problem} error=${error} />
      <${SaveButton} isBusy=${isBusy} isDone=${isDone} />
    </form>
    ${
      dialog.confirm &&
      html`<${FormDialog} title="Use compliance mode by default?" button="Use compliance mode" isDanger=${true} save=${() => put(dialog.confirm)} onClose=${close}>
        <p>Every new version is locked for ${dialog.confirm.years ? some(dialog.confirm.years, "year") : some(dialog.confirm.days, "day")}.</p>
        <${ComplianceWarning} subject="a new version" />
      <//>`
    }`;
}
