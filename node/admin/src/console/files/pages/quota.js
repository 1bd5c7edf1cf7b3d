// The usage and the quota of a bucket.

import { describeContent } from "../counts.js";
import { awaited, Form } from "../form.js";
import { parseCount, parseSize, Reading } from "../input.js";
import { admin } from "../session.js";
import { bytes } from "../text.js";
import { html, Meter, Name, Problem, SettingCard, useLoad } from "../ui.js";
import { settingOf } from "./buckets.js";
import { loadAccess } from "./sharing.js";

/** @typedef {import("../form.js").Draft} Draft */

/** @param {{ bytes: number | null, objects: number | null }} quota */
const fieldsOf = (quota) => ({
  bytes: quota.bytes === null ? "" : bytes(quota.bytes),
  objects: `${quota.objects ?? ""}`,
});

/** @param {Draft} draft */
async function build({ stored, changes }) {
  const changed = changes({
    bytes: (text) => (text.trim() ? parseSize(text, "maximum size") : null),
    objects: (text) => (text ? parseCount(text, "number of objects") : null),
  });
  return { ...stored, ...(await awaited(changed)) };
}

/** @param {(name: "bytes" | "objects") => object} attributes @param {string} [typedSize] */
const inputs = (attributes, typedSize) => html`
  <label>Maximum size <input ...${attributes("bytes")} placeholder="no limit" /></label>
  <${Reading} as="size" text=${typedSize} />
  <label>Maximum number of objects <input ...${attributes("objects")} type="number" min="0" placeholder="no limit" /></label>
  <p class="hint">Versions, delete markers and K2V items count toward the quota. A limit of 0 rejects all uploads.</p>
`;

/** @param {{ bucket: import("./buckets.js").BucketDetails, canEdit: boolean, reload: () => Promise<void> }} props */
export function Quota({ bucket, canEdit, reload }) {
  const { name, usage, quota } = bucket;
  const isLimited = (quota.bytes ?? quota.objects ?? null) !== null;
  const access = useLoad(async () => (canEdit && isLimited ? loadAccess(name) : null), [name, isLimited]);
  const creators = access.value?.bucket_creators.join(", ");
  const save = (/** @type {object} */ next) => admin("POST", `/v1/buckets/${name}/quota`, next).then(reload);
  return html`<${SettingCard} title="Usage and quota" isInUse=${true} error=${access.error}>
    ${usage && html`<p class="figure">${bytes(usage.bytes)}</p><p class="hint">${describeContent([bucket])}</p>`}
    ${usage && quota.bytes > 0 && html`<${Meter} label="Quota usage" used=${usage.bytes} of=${quota.bytes} />`}
    ${
      canEdit
        ? html`<${Form} ...${settingOf(bucket, ({ quota }) => quota)} noun="quota" fields=${fieldsOf} build=${build} save=${save}>
            ${(/** @type {Draft} */ { field, typed }) => inputs(field, typed("bytes"))}
          <//>`
        : html`<form>${inputs((field) => ({ value: fieldsOf(quota)[field], disabled: true }))}</form>
            <p class="hint">Only an operator can change the quota.</p>`
    }
    ${creators && html`<p class="notice warning"><${Name} text=${creators} /> can create other buckets, which this quota does not limit.</p>`}
    <${Problem} error=${access.error} />
  <//>`;
}
