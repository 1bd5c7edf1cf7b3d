// Who may use a bucket.

import { loadConfiguration } from "../configuration.js";
import { ReviewDialog } from "../confirm.js";
import { checkUnchanged } from "../form.js";
import { POLL_SECONDS } from "../health.js";
import { admin } from "../session.js";
import { FormDialog, html, ignoreRepeatedClick, Live, Name, Problem, useDialog, useLoad, useRowAction } from "../ui.js";
import { useRef, useState } from "../vendor/hooks.mjs";
import { liveRights, loadBucket } from "./buckets.js";
import { describeAccess, PublicAccess, SEARCH_TIMEOUT_MS, searchesObjects } from "./exposure.js";
import { ShareDialog } from "./share.js";

/**
 * @typedef {import("./buckets.js").BucketSummary} BucketSummary
 * @typedef {import("./exposure.js").Access} Access
 * @typedef {{ key: string, name: string, bucket: string, owns: boolean, reads: boolean, writes: boolean, in_policy: boolean,
 *   role: boolean, inactive: boolean, access: Access[] }} Permission
 * @typedef {{ permissions: Permission[], public: Access[], public_acls: boolean, operators: string[], bucket_creators: string[], history_destroyers?: string[] | null, search_timed_out?: boolean }} BucketAccess
 */

/** Polls the settings of a bucket. A new value starts a search of the objects, so the value keeps its identity until a
 * setting changes or `reload` is called.
 * @param {string} name
 */
function useSettings(name) {
  const latest = useRef(
    /** @type {{ json: string, details: import("./buckets.js").BucketDetails, isSearched: boolean } | null} */ (null),
  );
  const load = async () => {
    const [details, configuration] = await Promise.all([loadBucket(name), loadConfiguration(name)]);
    const json = JSON.stringify([{ ...details, usage: null, counts: null }, configuration]);
    if (latest.current?.json !== json) latest.current = { json, details, isSearched: searchesObjects(configuration) };
    return latest.current;
  };
  const loaded = useLoad(load, [name], POLL_SECONDS);
  const reload = () => {
    latest.current = null;
    return loaded.reload();
  };
  return { ...loaded, reload };
}

/** @param {import("./bucket.js").BucketProps} props */
export function Sharing({ me, bucket, status }) {
  const { dialog, open, close } = useDialog();
  const { isBusy, row, act, problemIn } = useRowAction();
  const [revocation, setRevocation] = useState("");
  const settings = useSettings(bucket);
  const { error, reload } = settings;
  /** @param {string} key @param {string} change */
  const setPermission = (key, change) => admin("POST", `/v1/buckets/${bucket}/rights`, { key, change }).finally(reload);
  const changePermission = async (/** @type {import("./buckets.js").Right} */ seen, /** @type {string} */ change) => {
    // The request would create a permission that another client has revoked.
    const current = (await loadBucket(bucket)).rights.find(({ key }) => key === seen.key);
    try {
      checkUnchanged(seen, current, "permission");
    } catch (error) {
      await reload();
      throw error;
    }
    await setPermission(seen.key, change);
  };
  const revoke = async (/** @type {import("./buckets.js").Right} */ { key, name }) => {
    setRevocation("");
    await setPermission(key, "deny-all");
    const rest = await (me.operator ? remainingAccess : remainingAccessForOwner)(bucket, key).catch(
      (error) => `Its other access could not be checked: ${error.message}`,
    );
    setRevocation(`The permission of ${name || key} was revoked. ${rest}`);
  };
  const setState = (/** @type {string} */ key, /** @type {"disable" | "enable"} */ action) =>
    admin("POST", `/v1/buckets/${bucket}/keys/${key}/${action}`).then(reload);

  if (!settings.value) return html`<${Problem} error=${error} />`;
  const { details: value, isSearched } = settings.value;
  const isDisabled = (/** @type {string} */ key) => value.disabled_keys.includes(key);
  const stateTag = (/** @type {string} */ key) => [
    isDisabled(key) && html` <span class="tag bad">disabled</span>`,
    value.expired_keys?.includes(key) && html` <span class="tag bad">expired</span>`,
  ];
  const stateButton = (/** @type {string} */ key, /** @type {string} */ name) =>
    isDisabled(key)
      ? html`<button type="button" class="quiet" disabled=${isBusy} onClick=${() => act(key, () => setState(key, "enable"))}>Enable</button>`
      : html`<button type="button" class="quiet" onClick=${() => open({ disable: key, name })}>Disable…</button>`;
  return html`
    <div class="bar">
      <h2>Permissions</h2>
      <span class="push"></span>
      <button type="button" class="primary" onClick=${() => open({ share: true })}>Share with someone</button>
    </div>
    <${Live} sources=${[settings]}>
      <div class="scroll"><table onClickCapture=${ignoreRepeatedClick}>
        <thead><tr><th>Access key</th><th>Permissions</th><th><span class="unseen">Actions</span></th></tr></thead>
        <tbody>
          <tr>
            <th scope="row"><${Who} id=${value.owner} name=${value.owner_name} me=${me} />${stateTag(value.owner)}</th>
            <td data-label="Permissions">full control (owner)</td>
            <td></td>
          </tr>
          ${liveRights(value).map((right) => {
            const { key, name, writes } = right;
            return html`<tr key=${key}>
              <th scope="row"><${Who} id=${key} name=${name} me=${me} />${stateTag(key)}${problemIn(key)}</th>
              <td data-label="Permissions">
                <select
                  aria-label=${`Permissions of ${name || key}`}
                  disabled=${isBusy}
                  value=${writes ? "allow-write" : "deny-write"}
                  onChange=${(/** @type {any} */ event) => act(key, () => changePermission(right, event.target.value))}
                >
                  <option value="deny-write">read</option>
                  <option value="allow-write">read, write and delete</option>
                </select>
              </td>
              <td class="actions">
                ${value.bucket_keys.includes(key) && key !== me.id && stateButton(key, name || key)}
                <button type="button" class="quiet" onClick=${() => open({ revoke: right })}>Revoke…</button>
              </td>
            </tr>`;
          })}
        </tbody>
      </table></div>
      ${!liveRights(value).some(({ key }) => key === row) && problemIn(row)}
      <div role="status">${revocation && html`<p class="notice"><${Name} text=${revocation} /></p>`}</div>

      ${me.operator ? html`<${EffectiveAccess} bucket=${value} />` : html`<p class="hint">Policies and roles can give further access, which operators can see.</p>`}
      <${PublicAccess} bucket=${value} isSearched=${isSearched} reload=${reload} />
    <//>

    ${dialog.share && html`<${ShareDialog} me=${me} status=${status.value} bucket=${value} onChanged=${reload} onClose=${close} />`}
    ${dialog.revoke && html`<${RevokeDialog} me=${me} bucket=${bucket} right=${dialog.revoke} save=${() => revoke(dialog.revoke)} onClose=${close} />`}
    ${dialog.disable && html`<${DisableDialog} name=${dialog.name} save=${() => setState(dialog.disable, "disable")} onClose=${close} />`}
  `;
}

/** @param {string} bucket @returns {Promise<BucketAccess>} */
export const loadAccess = (bucket) => admin("GET", `/v1/buckets/${bucket}/access`);

/** @param {{ me: import("../main.js").Me, bucket: string, right: import("./buckets.js").Right, save: () => Promise<void>,
 *   onClose: () => void }} props
 */
function RevokeDialog({ me, bucket, right: { key, name }, save, onClose }) {
  const read = async () => ({ writes: (await loadBucket(bucket)).rights.find((right) => right.key === key)?.writes });
  const describe = (/** @type {{ writes?: boolean }} */ { writes }) =>
    writes === undefined
      ? html`<p>Another client has already revoked it.</p>`
      : html`<p>The key loses its permission to ${writes ? "read, write and delete" : "read"} all objects. Access through policies and ACLs stays.</p>
          ${!me.operator && html`<p class="notice warning"><strong>You cannot undo this here.</strong> Only an operator can share the bucket with an existing key.</p>`}`;
  const title = html`Revoke the permission of <${Name} text=${name || key} />?`;
  return html`<${ReviewDialog} button="Revoke" ...${{ title, read, describe, save, onClose }} />`;
}

/** Describes the access that a key has without its permission. @param {string} bucket @param {string} key */
async function remainingAccess(bucket, key) {
  /** @type {BucketAccess} */
  const report = await admin("GET", `/v1/buckets/${bucket}/access/objects`, undefined, {
    timeoutMs: SEARCH_TIMEOUT_MS,
  });
  const remaining = report.permissions.find((permission) => permission.key === key)?.access ?? [];
  const rules = remaining.length > 0 ? `It can still ${remaining.map(describeAccess).join("; ")}.` : "";
  if (report.search_timed_out) return `${rules} It may keep access through the ACLs of objects.`;
  return rules || "It has only the access that everyone has.";
}

/** An owner may see only the bucket's own policy. @param {string} bucket @param {string} key */
async function remainingAccessForOwner(bucket, key) {
  const isNamed = (await loadBucket(bucket)).policy_keys.some((named) => named.key === key);
  return isNamed ? "The bucket policy still names the key; see the Settings tab." : "";
}

/** @param {{ bucket: BucketSummary }} props */
function EffectiveAccess({ bucket }) {
  // Policies, groups and roles change without a change to the bucket.
  const report = useLoad(() => loadAccess(bucket.name), [bucket], POLL_SECONDS);
  const { value, error } = report;
  if (!value) return html`<${Problem} error=${error} />`;
  const lines = (/** @type {string} */ caller, /** @type {string} */ verb, /** @type {Access[]} */ all) =>
    all.map(
      (access) =>
        html`<li><strong><${Name} text=${caller} /></strong> ${verb} <${Name} text=${describeAccess(access)} /></li>`,
    );
  return html`<section class="card public">
    <h2>Effective access</h2>
    <${Live} sources=${[report]}>
      <ul>
        ${value.permissions.map(({ name, role, inactive, access }) => lines(role ? `The role ${name}` : name, inactive ? "(inactive) could" : "can", access))}
        ${lines("Everyone", "can", value.public)}
      </ul>
      <p>Operators can grant any access: <${Name} text=${value.operators.join(", ")} />.</p>
      ${value.history_destroyers && html`<p>Keys that can destroy history, unless it is locked: <${Name} text=${value.history_destroyers.join(", ") || "none"} />.</p>`}
      <p>Objects ${value.public_acls ? "can" : "cannot"} be public through their own ACLs.</p>
    <//>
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
