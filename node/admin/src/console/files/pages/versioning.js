// The versioning and Object Lock settings of a bucket.

import { confirmed } from "../confirm.js";
import { checkUnchanged, Form } from "../form.js";
import { admin } from "../session.js";
import { some } from "../text.js";
import { FormDialog, html, Problem, SettingCard, useAction, useDialog } from "../ui.js";
import { settingOf } from "./buckets.js";
import { ComplianceWarning, ModeSelect } from "./lock.js";
import { PolicyWarnings } from "./rules.js";

/**
 * @typedef {import("../form.js").Draft} Draft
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
  const lock = settingOf(bucket, (bucket) => ({ object_lock: bucket.object_lock }));
  const enable = async () => {
    // The request would remove a default retention that another client has set.
    checkUnchanged(lock.stored, await lock.read(), "setting");
    await setObjectLock(bucket.name, null).finally(reload);
  };
  const tag = bucket.object_lock && html`<span class="tag">enabled</span>`;
  return html`<${SettingCard} title="Object Lock" tag=${tag} isInUse=${bucket.object_lock !== null}>
    <p class="hint">Protects versions from deletion with a retention period or a legal hold.</p>
    ${
      bucket.object_lock
        ? html`<${DefaultRetentionForm} bucket=${bucket} reload=${reload} />`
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

/** @param {{ retention: DefaultRetention | null }} stored */
const fieldsOf = ({ retention }) => ({
  mode: retention?.mode.toUpperCase() ?? "",
  count: `${retention?.days ?? retention?.years ?? ""}`,
  unit: retention?.years ? "Years" : "Days",
});

/** @param {Draft} draft @returns {DefaultRetention | null} */
function buildRetention({ values: { mode, count, unit } }) {
  const period = (/** @type {string} */ name) => (unit === name ? Number(count) : null);
  return mode ? { mode, days: period("Days"), years: period("Years") } : null;
}

/** @param {DefaultRetention | null} retention */
const confirmCompliance = (retention) =>
  retention?.mode !== "COMPLIANCE" ||
  confirmed({
    title: "Use compliance mode by default?",
    button: "Use compliance mode",
    body: html`<p>Every new version is locked for ${retention.years ? some(retention.years, "year") : some(retention.days ?? 0, "day")}.</p>
      <${ComplianceWarning} subject="a new version" />`,
  });

/** @param {Draft} draft */
const Fields = ({ values, field }) => html`
  <p class="hint">The default retention applies to new versions only.</p>
  <${ModeSelect} ...${field("mode")} />
  ${
    values.mode &&
    html`<div class="pair">
      <label>Period <input ...${field("count")} type="number" min="1" required /></label>
      <label>Unit <select ...${field("unit")}><option>Days</option><option>Years</option></select></label>
    </div>`
  }
`;

/** @param {Props} props */
const DefaultRetentionForm = ({ bucket, reload }) => html`<${Form}
  ...${settingOf(bucket, ({ object_lock: lock }) => ({ retention: lock?.default_retention ?? null }))}
  fields=${fieldsOf}
  build=${buildRetention}
  confirm=${confirmCompliance}
  save=${(/** @type {DefaultRetention | null} */ next) => setObjectLock(bucket.name, next).then(reload)}
>${Fields}<//>`;
