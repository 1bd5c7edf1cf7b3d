// The settings page of a bucket, with its quota and its deletion.

import { call } from "../s3.js";
import { admin } from "../session.js";
import { bytes, parseBytes, some } from "../text.js";
import { FormDialog, html, Meter, Name, Problem, SaveButton, useAction, useDialog, useLoad } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { loadVersioning } from "../versions.js";
import { Aliases } from "./aliases.js";
import { loadBucket } from "./buckets.js";
import { ContentAddressing, ReadMode } from "./consistency.js";
import { Cors } from "./cors.js";
import { EmptyBucketDialog } from "./delete.js";
import { Lifecycle } from "./lifecycle.js";
import { Encryption, Policy, PolicyWarnings } from "./rules.js";
import { ObjectLock, Versioning } from "./versioning.js";
import { Website } from "./website.js";

/** @param {import("./bucket.js").BucketProps} props */
export function Settings({ me, bucket, mine, refreshMe }) {
  const { dialog, open, close } = useDialog();
  const details = useLoad(() => loadBucket(bucket), [bucket]);
  // The policy determines what a website publishes.
  const [policyVersion, setPolicyVersion] = useState(0);
  const {
    value: versioning,
    error,
    reload: reloadVersioning,
  } = useLoad(async () => (mine.owns ? loadVersioning(bucket) : null), [bucket, mine.owns]);
  // The warnings depend on both the versioning state and the policy.
  const warnings = details.value?.policy_warnings ?? [];
  const reload = async () => {
    await Promise.all([reloadVersioning(), details.reload()]);
  };
  const policySaved = () => {
    setPolicyVersion(policyVersion + 1);
    void details.reload();
  };
  const isVersioned = Boolean(versioning?.status);
  const addressing = details.value?.content_addressing;
  const remove = async () => {
    await (mine.owns ? call("DELETE", `/${bucket}`) : admin("DELETE", `/v1/buckets/${bucket}`));
    location.hash = "/buckets";
    await refreshMe();
  };
  return html`<${Problem} error=${error ?? details.error} />
  ${!mine.owns && html`<${PolicyWarnings} warnings=${warnings} />`}
  <div class="cards halves">
    ${me.operator && details.value && html`<${Quota} value=${details.value} reload=${details.reload} isVersioned=${isVersioned} />`}
    ${details.value && html`<${Aliases} bucket=${details.value} canEdit=${me.operator} reload=${details.reload} />`}
    ${details.value && html`<${ReadMode} bucket=${details.value} reload=${details.reload} />`}
    ${addressing && html`<${ContentAddressing} bucket=${details.value} />`}
    ${
      versioning &&
      details.value &&
      !addressing &&
      html`<${Versioning} bucket=${bucket} versioning=${versioning} warnings=${warnings} reload=${reload} />
        <${ObjectLock} bucket=${bucket} versioning=${versioning} reload=${reload} />`
    }
    ${
      mine.owns &&
      html`<${Website} bucket=${bucket} details=${details.value} policyVersion=${policyVersion} />
        <${Encryption} bucket=${bucket} />
        <${Lifecycle} bucket=${bucket} isVersioned=${isVersioned} />
        <${Cors} bucket=${bucket} />
        <${Policy} bucket=${bucket} warnings=${warnings} onSaved=${policySaved} />`
    }
    ${
      mine.reads &&
      mine.writes &&
      addressing?.allow_delete !== false &&
      html`<section class="card">
        <h2>Empty bucket</h2>
        <p class="hint">Permanently deletes all objects${isVersioned && ", noncurrent versions and delete markers"}.</p>
        <button type="button" class="danger" onClick=${() => open({ empty: true })}>Empty…</button>
      </section>`
    }
    <section class="card">
      <h2>Delete bucket</h2>
      <p class="hint">The bucket must be empty. Incomplete multipart uploads are aborted.</p>
      <button type="button" class="danger" onClick=${() => open({ delete: true })}>Delete bucket…</button>
    </section>
    ${dialog.empty && html`<${EmptyBucketDialog} bucket=${bucket} onDone=${details.reload} onClose=${close} />`}
    ${
      dialog.delete &&
      html`<${FormDialog}
        title=${html`Delete <${Name} text=${bucket} />?`}
        button="Delete"
        isDanger=${true}
        save=${remove}
        onClose=${close}
      >
        <p>The bucket name becomes available to other users.</p>
      <//>`
    }
  </div>`;
}

/** @param {{ value: import("./buckets.js").BucketDetails, reload: () => Promise<void>, isVersioned: boolean }} props */
function Quota({ value, reload, isVersioned }) {
  const { isBusy, isDone, error: failed, act } = useAction();
  if (!value.quota) return null;
  const { name: bucket, usage, quota } = value;
  const limit = quota.bytes ? bytes(quota.bytes) : "";
  const save = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const [size, objects] = [String(form.get("bytes")).trim(), String(form.get("objects")).trim()];
    void act(async () => {
      // It is shown rounded.
      const most = size === limit ? quota.bytes : parseBytes(size);
      if (size && most === null) throw new Error("Enter a size such as 500 GiB, or leave the field empty.");
      await admin("POST", `/v1/buckets/${bucket}/quota`, { bytes: most, objects: objects ? Number(objects) : null });
      await reload();
    });
  };
  return html`<section class="card">
    <h2>Usage and quota</h2>
    ${usage && html`<p class="figure">${bytes(usage.bytes)}</p><p class="hint">${some(usage.objects, "object")}${isVersioned && ", including noncurrent versions"}</p>`}
    ${usage && quota.bytes && html`<${Meter} label="Quota usage" used=${usage.bytes} of=${quota.bytes} />`}
    <form onSubmit=${save}>
      <label>Maximum size <input name="bytes" placeholder="no limit" defaultValue=${limit} /></label>
      <label>Maximum number of objects <input name="objects" type="number" min="0" placeholder="no limit" defaultValue=${quota.objects ?? ""} /></label>
      <${Problem} error=${failed} />
      <${SaveButton} isBusy=${isBusy} isDone=${isDone} />
    </form>
  </section>`;
}
