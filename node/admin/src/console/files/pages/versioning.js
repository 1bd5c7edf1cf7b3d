// The versioning and Object Lock settings of a bucket.

import { call } from "../s3.js";
import { some } from "../text.js";
import { FormDialog, html, Problem, SaveButton, useAction, useDialog } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { setVersioning } from "../versions.js";
import { ComplianceWarning, ModeSelect } from "./lock.js";
import { PolicyWarnings } from "./rules.js";

/**
 * @typedef {import("../versions.js").DefaultRetention} DefaultRetention
 * @typedef {{ bucket: string, versioning: import("../versions.js").Versioning, reload: () => Promise<void> }} Props
 */

/** Enables Object Lock and replaces the default retention. @param {string} bucket @param {DefaultRetention | null} retention */
function setObjectLock(bucket, retention) {
  const period = retention && `<${retention.unit}>${retention.count}</${retention.unit}>`;
  const rule = retention
    ? `<Rule><DefaultRetention><Mode>${retention.mode}</Mode>${period}</DefaultRetention></Rule>`
    : "";
  const body = `<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>${rule}</ObjectLockConfiguration>`;
  return call("PUT", `/${bucket}`, { query: { "object-lock": "" }, body });
}

/** @param {Props & { warnings: string[] }} props */
export function Versioning({ bucket, versioning: { status, hasLock }, warnings, reload }) {
  const { dialog, open, close } = useDialog();
  const { isBusy, error, act } = useAction();
  const set = (/** @type {"Enabled" | "Suspended"} */ next) => setVersioning(bucket, next).then(reload);
  return html`<section class="card">
    <h2>Versioning ${status && html`<span class="tag ${status === "Suspended" ? "warning" : ""}">${status.toLowerCase()}</span>`}</h2>
    <p class="hint">
      Keeps the previous version when an object is overwritten or deleted. Versions use storage until they are deleted.
      ${hasLock ? " Object Lock requires versioning, so it cannot be suspended." : " Once enabled, versioning can be suspended but not disabled."}
    </p>
    <${PolicyWarnings} warnings=${warnings} />
    <${Problem} error=${error} />
    ${status !== "Enabled" && html`<button type="button" disabled=${isBusy} onClick=${() => act(() => set("Enabled"))}>Enable versioning</button>`}
    ${status === "Enabled" && !hasLock && html`<button type="button" onClick=${() => open({ suspend: true })}>Suspend…</button>`}
    ${
      dialog.suspend &&
      html`<${FormDialog} title="Suspend versioning?" button="Suspend" save=${() => set("Suspended")} onClose=${close}>
        <p>Existing versions are kept. Objects that are written from now on cannot be recovered after they are overwritten or deleted.</p>
      <//>`
    }
  </section>`;
}

export const LockWarning = () => html`<p class="notice warning">
  Object Lock <strong>cannot be disabled</strong>, and versioning can no longer be suspended. Any key with write access can
  lock versions so that no one can delete them.
</p>`;

/** @param {Props} props */
export function ObjectLock({ bucket, versioning, reload }) {
  const { dialog, open, close } = useDialog();
  const enable = async () => {
    try {
      if (versioning.status !== "Enabled") await setVersioning(bucket, "Enabled");
      await setObjectLock(bucket, null);
    } finally {
      await reload();
    }
  };
  return html`<section class="card">
    <h2>Object Lock ${versioning.hasLock && html`<span class="tag">enabled</span>`}</h2>
    <p class="hint">Protects versions from deletion with a retention period or a legal hold.</p>
    ${
      versioning.hasLock
        ? html`<${DefaultRetentionForm} bucket=${bucket} versioning=${versioning} reload=${reload} />`
        : html`<button type="button" onClick=${() => open({ enable: true })}>Enable Object Lock…</button>`
    }
    ${
      dialog.enable &&
      html`<${FormDialog} title="Enable Object Lock?" button="Enable permanently" isDanger=${true} save=${enable} onClose=${close}>
        <${LockWarning} />
        <p>Existing versions are not locked.${versioning.status !== "Enabled" && " This also enables versioning."}</p>
      <//>`
    }
  </section>`;
}

/** @param {Props} props */
function DefaultRetentionForm({ bucket, versioning: { retention }, reload }) {
  const [mode, setMode] = useState(retention?.mode ?? "");
  const { dialog, open, close } = useDialog();
  const { isBusy, isDone, error, act } = useAction();
  const put = (/** @type {DefaultRetention | null} */ next) => act(() => setObjectLock(bucket, next).then(reload));
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const next = mode ? { mode, count: Number(form.get("count")), unit: String(form.get("unit")) } : null;
    if (mode === "COMPLIANCE") open({ confirm: next });
    else void put(next);
  };
  return html`<form onSubmit=${submit}>
      <p class="hint">The default retention applies to new versions only.</p>
      <${ModeSelect} mode=${mode} onChange=${setMode} />
      ${
        mode &&
        html`<div class="pair">
          <label>Period <input name="count" type="number" min="1" required defaultValue=${retention?.count ?? ""} /></label>
          <label>
            Unit
            <select name="unit">
              ${["Days", "Years"].map((unit) => html`<option defaultSelected=${unit === retention?.unit}>${unit}</option>`)}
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
        <p>Every new version is locked for ${some(dialog.confirm.count, dialog.confirm.unit === "Years" ? "year" : "day")}.</p>
        <${ComplianceWarning} subject="a new version" />
      <//>`
    }`;
}
