// The usage and the quota of a bucket.

import { describeContent } from "../counts.js";
import { admin } from "../session.js";
import { bytes, parseBytes } from "../text.js";
import { html, Meter, Name, Problem, SaveButton, SettingCard, useAction, useLoad } from "../ui.js";
import { loadAccess } from "./sharing.js";

/** @param {{ bucket: import("./buckets.js").BucketDetails, canEdit: boolean, reload: () => Promise<void> }} props */
export function Quota({ bucket, canEdit, reload }) {
  const { isBusy, isDone, error, act } = useAction();
  const { name, usage, quota } = bucket;
  const limit = quota.bytes ? bytes(quota.bytes) : "";
  const isLimited = (quota.bytes ?? quota.objects ?? null) !== null;
  const access = useLoad(async () => (canEdit && isLimited ? loadAccess(name) : null), [name, isLimited]);
  const creators = access.value?.bucket_creators.join(", ");
  const save = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const [size, objects] = [String(form.get("bytes")).trim(), String(form.get("objects")).trim()];
    void act(async () => {
      // The field shows a rounded size, which must not replace the exact one.
      const maxBytes = size === limit ? quota.bytes : parseBytes(size);
      if (size && maxBytes === null) throw new Error("Enter a size such as 500 GiB, or leave the field empty.");
      await admin("POST", `/v1/buckets/${name}/quota`, { bytes: maxBytes, objects: objects ? Number(objects) : null });
      await reload();
    });
  };
  return html`<${SettingCard} title="Usage and quota" isInUse=${true} error=${error ?? access.error}>
    ${usage && html`<p class="figure">${bytes(usage.bytes)}</p><p class="hint">${describeContent([bucket])}</p>`}
    ${usage && quota.bytes > 0 && html`<${Meter} label="Quota usage" used=${usage.bytes} of=${quota.bytes} />`}
    <form onSubmit=${save}>
      <label>Maximum size <input name="bytes" placeholder="no limit" disabled=${!canEdit} defaultValue=${limit} /></label>
      <label>
        Maximum number of objects
        <input name="objects" type="number" min="0" placeholder="no limit" disabled=${!canEdit} defaultValue=${quota.objects ?? ""} />
      </label>
      <p class="hint">Versions, delete markers and K2V items count toward the quota. ${!canEdit && "Only an operator can change it."}</p>
      ${creators && html`<p class="notice warning"><${Name} text=${creators} /> can create other buckets, which this quota does not limit.</p>`}
      <${Problem} error=${error ?? access.error} />
      ${canEdit && html`<${SaveButton} isBusy=${isBusy} isDone=${isDone} />`}
    </form>
  <//>`;
}
