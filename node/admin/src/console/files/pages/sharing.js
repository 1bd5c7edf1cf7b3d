// Who may use a bucket.

import { endpointOf } from "../s3.js";
import { admin, who } from "../session.js";
import { Copyable, CopyButton, Dialog, FormDialog, html, Name, Problem, useAction, useDialog, useLoad } from "../ui.js";
import { exposures, loadBucket } from "./buckets.js";
import { ShareDialog } from "./share.js";

/**
 * @typedef {import("./buckets.js").BucketSummary} BucketSummary
 * @typedef {{ id: string, name: string, secret: string }} KeySecret
 * @typedef {{ operations: string[], prefix: string, partial: boolean, source: string, through_role: string | null }} Access
 * @typedef {{ key: string, name: string, bucket: string, owns: boolean, reads: boolean, writes: boolean, in_policy: boolean,
 *   role: boolean, inactive: boolean, access: Access[] }} Permission
 * @typedef {{ permissions: Permission[], public: Access[], public_acls: boolean, operators: string[], bucket_creators: string[], history_destroyers?: string[] | null, search_timed_out?: boolean }} BucketAccess
 */

/** @param {import("./bucket.js").BucketProps} props */
export function Sharing({ me, bucket, status }) {
  const { dialog, open, close } = useDialog();
  const { isBusy, error: failed, act } = useAction();
  const { value, error, reload } = useLoad(() => loadBucket(bucket), [bucket]);
  const change = async (/** @type {string} */ key, /** @type {string} */ how) => {
    // A request to make the bucket private removes the anonymous permission even if it fails for another cause.
    await admin("POST", `/v1/buckets/${bucket}/rights`, { key, change: how }).finally(reload);
    if (how === "deny-all" && key !== "*" && me.operator) await checkObjectAcls(bucket, key);
  };

  const setState = (/** @type {string} */ key, /** @type {"disable" | "enable"} */ action) =>
    admin("POST", `/v1/buckets/${bucket}/keys/${key}/${action}`).then(reload);

  if (!value) return html`<${Problem} error=${error} />`;
  const isDisabled = (/** @type {string} */ key) => value.disabled_keys.includes(key);
  const stateTag = (/** @type {string} */ key) => isDisabled(key) && html` <span class="tag bad">disabled</span>`;
  const stateButton = (/** @type {string} */ key, /** @type {string} */ name) =>
    isDisabled(key)
      ? html`<button type="button" class="quiet" disabled=${isBusy} onClick=${() => act(() => setState(key, "enable"))}>Enable</button>`
      : html`<button type="button" class="quiet" onClick=${() => open({ disable: key, name })}>Disable…</button>`;
  return html`
    <div class="bar">
      <h2>Permissions</h2>
      <span class="push"></span>
      <button type="button" class="primary" onClick=${() => open({ share: true })}>Share with someone</button>
    </div>
    <${Problem} error=${failed ?? error} />
    <div class="scroll"><table>
      <thead><tr><th>Access key</th><th>Permissions</th><th><span class="unseen">Actions</span></th></tr></thead>
      <tbody>
        <tr>
          <th scope="row"><${Who} id=${value.owner} name=${value.owner_name} me=${me} />${stateTag(value.owner)}</th>
          <td data-label="Permissions">full control (owner)</td>
          <td></td>
        </tr>
        ${value.rights.map(
          ({ key, name, writes }) => html`<tr key=${key}>
            <th scope="row"><${Who} id=${key} name=${name} me=${me} />${stateTag(key)}</th>
            <td data-label="Permissions">
              <select
                aria-label=${`Permissions of ${name || key}`}
                disabled=${isBusy}
                value=${writes ? "allow-write" : "deny-write"}
                onChange=${(/** @type {any} */ event) => act(() => change(key, event.target.value))}
              >
                <option value="deny-write">read</option>
                <option value="allow-write">read, write and delete</option>
              </select>
            </td>
            <td class="actions">
              ${value.bucket_keys.includes(key) && key !== me.id && stateButton(key, name || key)}
              <button type="button" class="quiet" disabled=${isBusy} onClick=${() => act(() => change(key, "deny-all"))}>
                Revoke
              </button>
            </td>
          </tr>`,
        )}
      </tbody>
    </table></div>

    ${me.operator ? html`<${EffectiveAccess} bucket=${value} />` : html`<p class="hint">Policies and roles can give further access, which operators can see.</p>`}
    <${PublicAccess} bucket=${value} change=${change} reload=${reload} />

    ${dialog.share && html`<${ShareDialog} me=${me} status=${status.value} bucket=${value} onChanged=${reload} onClose=${close} />`}
    ${dialog.disable && html`<${DisableDialog} name=${dialog.name} save=${() => setState(dialog.disable, "disable")} onClose=${close} />`}
  `;
}

/** @param {string} bucket @returns {Promise<BucketAccess>} */
export const loadAccess = (bucket) => admin("GET", `/v1/buckets/${bucket}/access`);

/** Fails if the ACLs of objects may still give access to a key whose grant was revoked.
 * @param {string} bucket @param {string} key
 */
async function checkObjectAcls(bucket, key) {
  /** @type {Omit<BucketAccess, "permissions"> & { permissions: { key: string, access: Access[] }[] }} */
  const report = await admin("GET", `/v1/buckets/${bucket}/access/objects`);
  const remaining = report.permissions.find((permission) => permission.key === key)?.access ?? [];
  const rule = remaining.find(({ source }) => source.startsWith("the ACLs of individual objects"));
  if (!rule && !report.search_timed_out) return;
  const cause = rule ? `keeps access through ${rule.source}` : "may keep access through the ACLs of objects";
  throw new Error(`The grant was revoked, but the key ${cause}. "trellis bucket deny" shows how to remove them.`);
}

/** @param {Access} access */
export function describeAccess({ operations, prefix, partial, source, through_role: role }) {
  const limits = [prefix && ` under ${prefix}`, partial && " (some requests)", role && ` as the role ${role}`];
  return `${operations.join(", ")}${limits.filter(Boolean).join("")}: ${source}`;
}

/** @param {{ bucket: BucketSummary }} props */
function EffectiveAccess({ bucket }) {
  const { value, error } = useLoad(() => loadAccess(bucket.name), [bucket]);
  if (!value) return html`<${Problem} error=${error} />`;
  const lines = (/** @type {string} */ caller, /** @type {string} */ verb, /** @type {Access[]} */ all) =>
    all.map(
      (access) =>
        html`<li><strong><${Name} text=${caller} /></strong> ${verb} <${Name} text=${describeAccess(access)} /></li>`,
    );
  return html`<section class="card public">
    <h2>Effective access</h2>
    <${Problem} error=${error} />
    <ul>
      ${value.permissions.map(({ name, role, inactive, access }) => lines(role ? `The role ${name}` : name, inactive ? "(inactive) could" : "can", access))}
      ${lines("Everyone", "can", value.public)}
    </ul>
    <p>Operators can grant any access: <${Name} text=${value.operators.join(", ")} />.</p>
    ${value.history_destroyers && html`<p>Keys that can destroy history, unless it is locked: <${Name} text=${value.history_destroyers.join(", ") || "none"} />.</p>`}
    <p>Objects ${value.public_acls ? "can" : "cannot"} be public through their own ACLs.</p>
  </section>`;
}

/** @type {Record<import("./buckets.js").Exposure, string>} */
const EXPOSURES = {
  permission: "Anonymous users have read permission.",
  policy: "The bucket policy grants access to anonymous users.",
  acl: "An access control list (ACL) grants access to anonymous users.",
  website: "Website hosting is enabled.",
};

/** @param {{ bucket: BucketSummary, change: (key: string, change: string) => Promise<void>, reload: () => Promise<void> }} props */
function PublicAccess({ bucket, change, reload }) {
  const { isBusy, error, act } = useAction();
  const [causes, isBlocked] = [exposures(bucket), bucket.blocks_public_access];
  const block = () =>
    admin(isBlocked ? "DELETE" : "POST", `/v1/buckets/${bucket.name}/public-access-block`).then(reload);
  const button = (/** @type {string} */ label, /** @type {() => Promise<void>} */ action) =>
    html`<button type="button" disabled=${isBusy} onClick=${() => act(action)}>${label}</button>`;
  return html`<section class="card public">
    <h2>Public access ${causes.length > 0 && html`<span class="tag warning">public</span>`}</h2>
    ${
      causes.length
        ? html`<p>This bucket is public:</p>
            <ul>${causes.map((cause) => html`<li key=${cause}>${EXPOSURES[cause] ?? cause}</li>`)}</ul>`
        : html`<p>${isBlocked ? "All public access is blocked." : "No bucket setting grants public access."}</p>`
    }
    <${Problem} error=${error} />
    <div class="row">
      ${!isBlocked && button("Make private", () => change("*", "deny-all"))}
      ${!isBlocked && !causes.includes("permission") && button("Make public", () => change("*", "allow-read"))}
      ${button(isBlocked ? "Unblock public access" : "Block all public access", block)}
    </div>
    <p class="hint">
      “Make public” lets anyone read an object by its key, but not list the bucket. “Make private” revokes that permission and
      reports anything else that keeps the bucket or an object public. Blocking overrides every source of public access.
    </p>
  </section>`;
}

/** @param {{ id: string, name: string, me: import("../main.js").Me }} props */
export const Who = ({ id, name, me }) => html`
  ${name && html`<${Name} text=${name} /> `}<code class="hint">${id}</code>${id === me.id && html` <span class="tag">you</span>`}
`;

/** @param {{ name: string, save: () => Promise<unknown>, onClose: () => void, children?: any }} props */
export const DisableDialog = ({ name, save, onClose, children }) =>
  html`<${FormDialog} title=${html`Disable <${Name} text=${name} />?`} button="Disable" isDanger=${true} save=${save} onClose=${onClose}>
    <p>Its requests and presigned URLs are rejected until you enable it again. The key keeps its secret and its permissions.</p>
    ${children}
  <//>`;

/** The only moment at which a secret is seen.
 * @param {{ me: import("../main.js").Me, made: KeySecret, bucket?: string, onClose: () => void }} props
 */
export function SecretDialog({ me, made, bucket, onClose }) {
  const endpoint = endpointOf(me);
  const lines = [
    bucket && `Bucket: ${bucket}`,
    `S3 endpoint: ${endpoint}`,
    `Region: ${who().region}`,
    `Access key: ${made.id}`,
    `Secret key: ${made.secret}`,
    `Console: ${location.origin}${location.pathname}`,
  ];
  return html`<${Dialog} title=${html`Access key for <${Name} text=${made.name || made.id} />`} onClose=${onClose}>
    <p class="notice warning">Copy the secret key now. It will not be shown again.</p>
    <${Copyable} label="Access key" text=${made.id} />
    <${Copyable} label="Secret key" text=${made.secret} />
    <${Copyable} label="S3 endpoint" text=${endpoint} />
    <footer>
      <${CopyButton} label="Copy all" text=${lines.filter(Boolean).join("\n")} />
      <button type="button" class="primary" onClick=${onClose}>Done</button>
    </footer>
  <//>`;
}
