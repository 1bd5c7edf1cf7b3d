// All buckets that the key may use; for operators, all that there are.

import { ADDRESSED_HEADER } from "../addressing.js";
import { otherCounts } from "../counts.js";
import { partOf } from "../form.js";
import { call } from "../s3.js";
import { admin } from "../session.js";
import { bytes, count, date } from "../text.js";
import { Checkbox, FormDialog, html, Name, Problem, useLoad } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { setVersioning } from "../versions.js";
import { PublicTag, useVerdicts } from "./exposure.js";
import { accessOf, FolderLinks } from "./folders.js";
import { ShareDialog } from "./share.js";
import { LockWarning } from "./versioning.js";

/**
 * @typedef {import("../main.js").PageProps} PageProps
 * @typedef {{ hasVersioning: boolean, hasLock: boolean, addressing: "true" | "allow-delete" | null }} Options
 * @typedef {{ objects: number, bytes: number }} Usage
 * @typedef {{ bucket: string, usage: Usage | null, quota: Record<keyof Usage, number | null> }} Storage
 * @typedef {{ key: string, name: string, writes: boolean, deleted?: boolean }} Right
 * @typedef {{ name: string, owner: string, owner_name: string, created_ms: number, aliases: string[], rights: Right[],
 *   usage?: Usage, counts: import("../counts.js").Counts | null, quota?: any, public_through: string[], blocks_public_access: boolean,
 *   redundancy?: "copies" | "coded",
 *   consistency: import("./consistency.js").Consistency, content_addressing: import("./consistency.js").Addressing | null }} BucketSummary
 * @typedef {BucketSummary & { id: string, website_url: string | null, policy_warnings: string[],
 *   versioning: "enabled" | "suspended" | null, bucket_keys: string[], disabled_keys: string[], expired_keys?: string[],
 *   erasure_code?: string | null,
 *   is_sharded?: boolean, policy_keys: { key: string }[],
 *   object_lock: { default_retention: import("./versioning.js").DefaultRetention | null } | null }} BucketDetails
 */

/** The permissions of the keys that still exist. @param {BucketSummary} bucket */
export const liveRights = ({ rights }) => rights.filter(({ deleted }) => !deleted);

/** One bucket.
 * @param {string} name
 * @returns {Promise<BucketDetails>}
 */
export const loadBucket = (name) => admin("GET", `/v1/buckets/${name}`);

/** The props of a form for one setting of a bucket.
 * @template T @param {BucketDetails} bucket @param {(bucket: BucketDetails) => T} select
 */
export const settingOf = (bucket, select) => partOf(bucket, () => loadBucket(bucket.name), select);

/** @param {PageProps} props */
export function AllBuckets({ me, refreshMe, status }) {
  const [isMaking, setMaking] = useState(false);
  const [isSharing, setSharing] = useState(false);
  const { value, error, reload } = useLoad(
    async () => (me.restricted ? [] : admin("GET", "/v1/buckets")),
    [me.restricted],
  );
  // The buckets of others may have been shared or revoked since this key signed in.
  useLoad(refreshMe, []);
  const refresh = () => Promise.all([refreshMe(), reload()]);
  // Operators see all buckets, and others those that are their own.
  const shared = me.operator ? [] : me.buckets.filter(({ owns }) => !owns || me.restricted);
  const made = async (/** @type {string} */ name, /** @type {Options} */ { hasVersioning, hasLock, addressing }) => {
    // Creating a bucket that the key already owns can succeed, and must not change its settings.
    if (hasVersioning && me.buckets.some((bucket) => bucket.name === name)) {
      throw new Error("This bucket already exists. Change its versioning in its settings, or choose another name.");
    }
    /** @type {import("../sign.js").Texts} */
    const headers = {};
    if (hasLock) headers["x-amz-bucket-object-lock-enabled"] = "true";
    if (addressing) headers[ADDRESSED_HEADER] = addressing;
    await call("PUT", `/${name}`, { headers });
    try {
      if (hasVersioning && !hasLock) await setVersioning(name, "Enabled");
    } catch (error) {
      throw new Error(
        `The bucket was created, but versioning was not enabled: ${/** @type {Error} */ (error).message}`,
      );
    } finally {
      await refresh();
    }
    location.hash = `/buckets/${name}`;
  };
  return html`
    <header class="page">
      <h1 class="push">Buckets</h1>
      ${me.operator && html`<button type="button" onClick=${() => setSharing(true)}>Share with someone</button>`}
      ${me.creates_buckets && html`<button type="button" class="primary" onClick=${() => setMaking(true)}>New bucket</button>`}
    </header>
    <${Problem} error=${error} />
    ${value?.length > 0 && html`<${Buckets} buckets=${value} me=${me} />`}
    ${shared.length > 0 && html`<${Shared} buckets=${shared} me=${me} />`}
    ${value?.length === 0 && !shared.length && html`<p class="empty">${me.operator || me.creates_buckets ? "There are no buckets yet." : "You have no access to any bucket. Ask an operator for permissions."}</p>`}
    ${isMaking && html`<${NewBucket} make=${made} onClose=${() => setMaking(false)} />`}
    ${isSharing && html`<${ShareDialog} me=${me} status=${status.value} onChanged=${refresh} onClose=${() => setSharing(false)} />`}
  `;
}

/** @param {{ label: string, field: string, autofocus?: boolean, readonly?: boolean }} props */
export const BucketNameField = ({ label, field, ...input }) => html`
  <label>
    ${label}
    <input name=${field} required pattern="[a-z0-9][a-z0-9.\\-]{1,61}[a-z0-9]" spellcheck="false" autocapitalize="off" ...${input} />
  </label>
  <p class="hint">Use 3 to 63 lowercase letters, digits, dots and hyphens.</p>
`;

/** @param {{ make: (name: string, options: Options) => Promise<void>, onClose: () => void }} props */
function NewBucket({ make, onClose }) {
  const [wantsVersioning, setWantsVersioning] = useState(false);
  const [hasLock, setHasLock] = useState(false);
  const [isAddressed, setAddressed] = useState(false);
  const [allowsDelete, setAllowsDelete] = useState(false);
  const hasVersioning = wantsVersioning || hasLock;
  const addressing = isAddressed ? (allowsDelete ? "allow-delete" : "true") : null;
  return html`<${FormDialog}
    title="New bucket"
    button="Create"
    save=${(/** @type {FormData} */ form) => make(String(form.get("name")).trim(), { hasVersioning, hasLock, addressing })}
    onClose=${onClose}
  >
    <${BucketNameField} label="Name" field="name" autofocus />
    <${Checkbox} label="Versioning: keep overwritten and deleted objects" checked=${hasVersioning} disabled=${hasLock || isAddressed} onChange=${setWantsVersioning} />
    <${Checkbox} label="Object Lock: allow retention and legal holds" checked=${hasLock} disabled=${isAddressed} onChange=${setHasLock} />
    ${hasLock && html`<${LockWarning} />`}
    <${Checkbox} label="Content-addressed: every key ends in the SHA-256 of its object" checked=${isAddressed} disabled=${hasVersioning} onChange=${setAddressed} />
    ${
      isAddressed &&
      html`<${Checkbox} label="Allow deletion" checked=${allowsDelete} onChange=${setAllowsDelete} />
        <p class="notice warning">
          These two settings <strong>cannot be changed later</strong>.
          ${!allowsDelete && " No one can delete an object; only an operator can remove the entire bucket."}
        </p>`
    }
  <//>`;
}

/** @param {{ buckets: BucketSummary[], me: import("../main.js").Me }} props */
function Buckets({ buckets, me }) {
  const hasUsage = buckets.some(({ usage }) => usage);
  const hasQuota = buckets.some(({ quota }) => (quota?.bytes ?? quota?.objects ?? null) !== null);
  const verdictOf = useVerdicts(buckets, me.operator);
  const hasUnknown = buckets.some((bucket) => verdictOf(bucket) === "unknown");
  return html`<div class="scroll"><table>
    <thead>
      <tr>
        <th>Name</th>
        ${hasUsage && html`<th class="number">Objects</th><th class="number">Size</th>`}
        ${hasQuota && html`<th class="number">Quota</th>`}
        <th>Owner</th>
        <th>Shared with</th>
        <th>Created</th>
      </tr>
    </thead>
    <tbody>
      ${buckets.map(
        (bucket) => html`<tr key=${bucket.name}>
          <th scope="row">
            <a href="#/buckets/${bucket.name}"><${Name} text=${bucket.name} /></a>
            <${PublicTag} verdict=${verdictOf(bucket)} />
            ${bucket.content_addressing && html` <span class="tag">content-addressed</span>`}
          </th>
          ${
            hasUsage &&
            html`<td class="number" data-label="Objects"><${ObjectCount} bucket=${bucket} /></td>
              <td class="number" data-label="Size">${bucket.usage ? bytes(bucket.usage.bytes) : ""}</td>`
          }
          ${hasQuota && html`<td class="number" data-label="Quota"><${QuotaUse} bucket=${bucket} /></td>`}
          <td data-label="Owner">${bucket.owner === me.id ? "you" : html`<${Name} text=${bucket.owner_name || bucket.owner} />`}</td>
          <td data-label="Shared with">${!liveRights(bucket).length && "–"}${liveRights(bucket).map((right, index) => [index > 0 && ", ", html`<${Name} text=${right.name || right.key} />`])}</td>
          <td data-label="Created">${date(bucket.created_ms)}</td>
        </tr>`,
      )}
    </tbody>
  </table></div>
  ${hasUnknown && html`<p class="hint">“May be public” means that this list cannot tell, usually because objects can have public ACLs. The bucket's Sharing tab checks them.</p>`}`;
}

/** @param {{ bucket: BucketSummary }} props */
function ObjectCount({ bucket: { usage, counts } }) {
  if (!usage) return null;
  const others = counts ? otherCounts(counts) : "including versions and K2V items";
  return html`${count(counts?.current_objects ?? usage.objects)}${others && html`<div class="hint">${counts && "and "}${others}</div>`}`;
}

/** The share of a quota from which the status and the alert rule warn too. */
const QUOTA_WARNING_PERCENT = 90;

/** The higher of the percentages that a bucket uses of its two limits. @param {{ bucket: BucketSummary }} props */
function QuotaUse({ bucket: { usage, quota } }) {
  const limited = /** @type {const} */ (["bytes", "objects"]).filter((field) => (quota?.[field] ?? null) !== null);
  if (limited.some((field) => quota[field] === 0)) return "zero";
  if (!limited.length) return "–";
  if (!usage) return "?";
  const used = Math.floor(Math.max(...limited.map((field) => (usage[field] * 100) / quota[field])));
  return html`<span class=${used >= QUOTA_WARNING_PERCENT ? "tag warning" : ""}>${used}%</span>`;
}

/** Buckets of others. @param {{ buckets: import("../main.js").MyBucket[], me: { storage?: Storage[] } }} props */
function Shared({ buckets, me }) {
  const used = (/** @type {string} */ name, /** @type {keyof Usage} */ field) => {
    const { usage, quota } = me.storage?.find(({ bucket }) => bucket === name) ?? {};
    const [format, limit] = [field === "bytes" ? bytes : count, quota?.[field] ?? null];
    return `${usage ? format(usage[field]) : "–"}${limit === null ? "" : ` of ${format(limit)}`}`;
  };
  return html`<div class="scroll"><table>
    <thead><tr><th>Name</th><th>Permissions</th><th class="number">Objects</th><th class="number">Size</th><th>Created</th></tr></thead>
    <tbody>
      ${buckets.map(
        (bucket) => html`<tr key=${bucket.name}>
          <th scope="row"><a href="#/buckets/${bucket.name}">${bucket.name}</a></th>
          <td data-label="Permissions">${accessOf(bucket) || (!bucket.folders.length && "–")}<${FolderLinks} bucket=${bucket.name} folders=${bucket.folders} /></td>
          <td class="number" data-label="Objects">${used(bucket.name, "objects")}</td>
          <td class="number" data-label="Size">${used(bucket.name, "bytes")}</td>
          <td data-label="Created">${date(bucket.created_ms)}</td>
        </tr>`,
      )}
    </tbody>
  </table></div>`;
}
