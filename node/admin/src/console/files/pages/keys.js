// All access keys.

import { awaited, Form } from "../form.js";
import { parseCount, parseName, parseRate, Reading } from "../input.js";
import { admin, keep, now, signOut, who } from "../session.js";
import { bytes, count, date } from "../text.js";
import { FormDialog, html, Name, Problem, useDialog, useLoad, useRowAction } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { NameList } from "./entities.js";
import { describeAccess } from "./exposure.js";
import { AttachDialog, confirmNamesake, KeyWarnings } from "./groups.js";
import { confirmLockout, ProviderWarning } from "./lockout.js";
import { SecretDialog } from "./secret.js";
import { DisableDialog, Who } from "./sharing.js";

/** @typedef {{ id: string, name: string, created_ms: number, creates_buckets: boolean, operator?: boolean, ends_ms?: number,
 *   qualified_name?: string, parent?: string, suspended?: boolean, disabled?: boolean, role?: boolean, policies?: string[], groups?: string[],
 *   has_secret?: boolean, user?: string, rate?: { requests?: number, bytes?: number } }} Key */

/**
 * @typedef {import("./sharing.js").Permission} Permission
 * @typedef {import("../form.js").Draft} Draft
 * @typedef {{ accessKey: Key, isOwn: boolean, save: (request: object) => Promise<unknown>, onClose: () => void }} SettingProps
 */

/** A key with more buckets shows them on request. */
const BUCKETS_SHOWN = 5;

const ENDS = [
  { title: "never", seconds: "" },
  { title: "in an hour", seconds: "3600" },
  { title: "in a day", seconds: "86400" },
  { title: "in 30 days", seconds: "2592000" },
  { title: "in a year", seconds: "31536000" },
];

/** What a key may ask of each node in a second; nothing if the nodes' configuration says it. @param {Key} key */
function limits({ rate = {} }) {
  const requests = rate.requests === 0 ? "unlimited requests" : rate.requests && `${count(rate.requests)} requests/s`;
  const size = rate.bytes === 0 ? "unlimited bandwidth" : rate.bytes && `${bytes(rate.bytes)}/s`;
  return [requests, size].filter(Boolean).join(", ");
}

/** An empty field selects the default of the nodes. @param {Draft} draft */
async function buildRate({ stored, changes }) {
  const changed = changes({
    requests: (text) => (text.trim() ? parseCount(text, "number of requests") : null),
    bytes: (text) => (text.trim() ? parseRate(text, "bandwidth") : null),
  });
  return { ...stored, ...(await awaited(changed)) };
}

/** @param {number} endsMs */
const describeExpiry = (endsMs) => `${date(endsMs)}${endsMs <= now() ? " (expired)" : ""}`;

/** @param {SettingProps} props */
function ExpiryDialog({ accessKey: { id, name }, isOwn, save, onClose }) {
  const confirm = (/** @type {{ after_s: number | null }} */ { after_s: seconds }) =>
    !(isOwn && seconds) || confirmLockout("You are signed in with this key, and cannot sign in once it has expired.");
  const content = (/** @type {Draft} */ { stored, field }) => html`
    <label>
      Expires
      <select ...${field("after")}>
        ${stored.ends_ms && html`<option value="unchanged">${describeExpiry(stored.ends_ms)}</option>`}
        ${ENDS.map(({ title, seconds }) => html`<option value=${seconds}>${title}</option>`)}
      </select>
    </label>
    <p class="hint">Requests signed with an expired key are rejected.</p>
  `;
  return html`<${Form}
    title=${html`Expiry of <${Name} text=${name || id} />`}
    noun="expiry"
    read=${async () => ({ ends_ms: (await admin("GET", `/v1/keys/${id}`)).ends_ms })}
    fields=${(/** @type {Key} */ key) => ({ after: key.ends_ms ? "unchanged" : "" })}
    build=${(/** @type {Draft} */ { values }) => ({ after_s: Number(values.after) || null })}
    confirm=${confirm}
    save=${save}
    onClose=${onClose}
  >${content}<//>`;
}

/** @param {SettingProps} props */
function RateDialog({ accessKey: { id, name }, save, onClose }) {
  const fields = (/** @type {NonNullable<Key["rate"]>} */ rate) => ({
    requests: `${rate.requests ?? ""}`,
    bytes: rate.bytes ? `${bytes(rate.bytes)}/s` : `${rate.bytes ?? ""}`,
  });
  const content = (/** @type {Draft} */ { field, typed }) => html`
    <label>Requests per second <input ...${field("requests")} inputmode="numeric" /></label>
    <label>Bandwidth, such as 10 MiB/s or 80 Mbit/s <input ...${field("bytes")} /></label>
    <${Reading} as="rate" text=${typed("bytes")} />
    <p class="hint">Limits apply per node. Enter 0 for no limit, or leave a field empty to use the nodes’ default.</p>
  `;
  return html`<${Form}
    title=${html`Rate limit of <${Name} text=${name || id} />`}
    noun="rate limit"
    read=${async () => (await admin("GET", `/v1/keys/${id}`)).rate ?? {}}
    fields=${fields}
    build=${buildRate}
    save=${save}
    onClose=${onClose}
  >${content}<//>`;
}

/** The buckets that one key can use. @param {{ id: string, all: Permission[] }} props */
function KeyBuckets({ id, all }) {
  const line = (/** @type {Permission} */ { bucket, owns, reads, writes, in_policy: isInPolicy, access }) => {
    const granted = owns ? ["owner"] : [reads && "read", writes && "write"];
    const summary = [...granted, isInPolicy && "named in policy"].filter(Boolean).join(", ");
    const rules = access.map((rule) => html`<div class="hint">can <${Name} text=${describeAccess(rule)} /></div>`);
    return html`<li key=${bucket}><a href="#/buckets/${bucket}/sharing">${bucket}</a> <span class="hint">${summary}</span>${rules}</li>`;
  };
  const own = all.filter(({ key }) => key === id);
  if (!own.length) return html`<span class="hint">none</span>`;
  const list = html`<ul class="plain">${own.map(line)}</ul>`;
  return own.length > BUCKETS_SHOWN
    ? html`<details><summary>${count(own.length)} buckets</summary>${list}</details>`
    : list;
}

/** @param {{ title: string, names?: string[] }} props */
const Attachments = ({ title, names = [] }) =>
  names.length > 0 && html`<div class="hint attachments">${title}: <${NameList} names=${names} /></div>`;

/** @param {import("../main.js").PageProps} props */
export function Keys({ me }) {
  const { dialog, open, close } = useDialog();
  const { value, error, reload } = useLoad(() => admin("GET", "/v1/keys"), []);
  const permissions = useLoad(() => admin("GET", "/v1/permissions"), []);
  const { isBusy, act, problemIn } = useRowAction();
  const [warned, setWarned] = useState({ id: "", warnings: /** @type {string[]} */ ([]) });
  const [filter, setFilter] = useState("");
  const call = async (/** @type {string} */ method, /** @type {string} */ path, /** @type {unknown} */ json) => {
    const answer = await admin(method, `/v1/keys${path}`, json);
    await reload();
    return answer;
  };
  const enable = async (/** @type {Key} */ { id }) => {
    const { disabled } = await call("POST", `/${id}/enable`, undefined);
    if (disabled) throw new Error("This key stays disabled until the bucket owner that created it is enabled.");
  };
  const make = async (/** @type {FormData} */ form) => {
    const rights = { creates_buckets: form.has("creates"), ...(form.has("operator") && { operator: true }) };
    const name = parseName(String(form.get("name")), "name of the key");
    if (!(await confirmNamesake(name))) return;
    const ifLost = "The key may have been created, but its secret is lost. If the list shows it, rotate or delete it.";
    open({ made: await admin("POST", "/v1/keys", { name, ...rights }, { ifLost }).finally(reload) });
  };
  const rotate = async () => {
    const ifLost =
      "The secret may have been rotated, so that the old one no longer works. Rotate it again to get a new one.";
    const made = await admin("POST", `/v1/keys/${dialog.renew.id}/secret`, null, { ifLost });
    const isOwn = made.id === who().key;
    // The page keeps polling while the new secret is shown.
    if (isOwn) keep({ ...who(), secret: made.secret });
    open({ made, isOwn });
  };
  const attached = async () => {
    const { id } = dialog.attach;
    await Promise.all([reload(), permissions.reload()]);
    // The policies are saved even if this fails, as it does for an operator who is now locked out.
    setWarned({ id, warnings: (await admin("GET", `/v1/keys/${id}`).catch(() => null))?.warnings ?? [] });
  };
  /** @param {Key} key @param {string} route */
  const setting = (key, route) => ({
    accessKey: key,
    isOwn: isSigner(key),
    save: (/** @type {object} */ request) => call("POST", `/${key.id}/${route}`, request),
    onClose: close,
  });
  /** @type {Key[]} */
  const keys = value ?? [];
  const byId = new Map(keys.map((key) => [key.id, key]));
  /** The user of an access key, or else the key itself. */
  const principal = (/** @type {Key} */ key) => byId.get(key.user ?? "") ?? key;
  /** Whether this tab is signed in with the key, or as the user. */
  const isSigner = (/** @type {Key} */ key) => key.id === me.id || key.id === who().key;
  const nameOf = (/** @type {Key} */ key) => principal(key).qualified_name ?? principal(key).name;
  const shown = keys
    .filter((key) => `${nameOf(key)} ${key.id}`.toLowerCase().includes(filter.trim().toLowerCase()))
    .sort((a, b) => nameOf(a).localeCompare(nameOf(b), "en", { numeric: true }) || a.created_ms - b.created_ms);
  return html`
    <header class="page">
      <h1 class="push">Access keys</h1>
      <input type="search" aria-label="Filter keys" placeholder="Filter by name or ID" value=${filter} onInput=${(/** @type {any} */ { target }) => setFilter(target.value)} />
      <button type="button" class="primary" onClick=${() => open({ isNew: true })}>New key</button>
    </header>
    <${Problem} error=${error ?? permissions.error} />
    <div class="scroll"><table class="keys">
      <thead>
        <tr><th>Key</th><th>Buckets</th><th>Can create buckets</th><th>Created</th><th>Expires</th><th><span class="unseen">Actions</span></th></tr>
      </thead>
      <tbody>
        ${shown.map(
          (key) => html`<tr key=${key.id}>
            <th scope="row">
              <${Who} id=${key.id} name=${key.qualified_name ?? key.name} me=${me} />
              ${key.disabled && html` <span class="tag bad">disabled</span>`}
              ${key.suspended && !key.disabled && html` <span class="tag warning">suspended</span>`}
              ${key.ends_ms && key.ends_ms <= now() && html` <span class="tag bad">expired</span>`}
              ${key.role && html` <span class="tag">role</span>`}
              ${key.user && html` <span class="tag">key of <${Name} text=${principal(key).name || key.user} /></span>`}
              ${key.has_secret === false && html` <span class="tag">no secret</span>`}
              ${principal(key).operator && html` <span class="tag warning">operator</span>`}
              ${limits(key) && html` <span class="tag">${limits(key)}</span>`}
              <${Attachments} title="Policies" names=${key.policies} />
              <${Attachments} title="Groups" names=${key.groups} />
              ${key.id === warned.id && html`<${KeyWarnings} warnings=${warned.warnings} />`}
              ${problemIn(key.id)}
            </th>
            <td data-label="Buckets">${permissions.value && html`<${KeyBuckets} id=${key.user ?? key.id} all=${permissions.value} />`}</td>
            <td data-label="Can create buckets">
              <input
                type="checkbox"
                aria-label=${`${key.name || key.id} can create buckets`}
                checked=${principal(key).creates_buckets}
                disabled=${isBusy || Boolean(key.parent || key.user)}
                onChange=${() => act(key.id, () => call("POST", `/${key.id}/rights`, { creates_buckets: !key.creates_buckets }))}
              />
            </td>
            <td data-label="Created">${date(key.created_ms)}</td>
            <td data-label="Expires">${key.ends_ms ? date(key.ends_ms) : "never"}</td>
            <td class="actions">
              ${!key.user && html`<button type="button" class="quiet" onClick=${() => open({ attach: key })}>Policies…</button>`}
              <button type="button" class="quiet" onClick=${() => open({ end: key })}>Expiry…</button>
              ${!key.user && html`<button type="button" class="quiet" onClick=${() => open({ limit: key })}>Rate limit…</button>`}
              ${!key.role && key.has_secret !== false && html`<button type="button" class="quiet" onClick=${() => open({ renew: key })}>Rotate…</button>`}
              ${
                key.disabled
                  ? html`<button type="button" class="quiet" disabled=${isBusy} onClick=${() => act(key.id, () => enable(key))}>Enable</button>`
                  : !isSigner(key) &&
                    html`<button type="button" class="quiet" onClick=${() => open({ disable: key })}>Disable…</button>`
              }
              ${!isSigner(key) && html`<button type="button" class="quiet" onClick=${() => open({ remove: key })}>Delete…</button>`}
            </td>
          </tr>`,
        )}
      </tbody>
    </table></div>
    ${keys.length > 0 && shown.length === 0 && html`<p class="empty">No key matches the filter.</p>`}
    ${
      dialog.isNew &&
      html`<${FormDialog} title="New access key" button="Create key" staysOpen=${true} save=${make} onClose=${close}>
        <label>Name <input name="name" required autofocus maxlength="200" /></label>
        <label><input type="checkbox" name="creates" checked /> Allow creating buckets</label>
        <label><input type="checkbox" name="operator" /> Operator: can manage the cluster, all access keys and all buckets</label>
      <//>`
    }
    ${dialog.attach && html`<${AttachDialog} me=${me} accessKey=${dialog.attach} keys=${keys} onSaved=${attached} onClose=${close} />`}
    ${dialog.made && html`<${SecretDialog} me=${me} made=${dialog.made} onClose=${dialog.isOwn ? signOut : close} />`}
    ${
      dialog.disable &&
      html`<${DisableDialog}
        name=${dialog.disable.name || dialog.disable.id}
        save=${() => call("POST", `/${dialog.disable.id}/disable`, undefined)}
        onClose=${close}
      >
        <p>The keys that it created as a bucket owner are disabled with it. The public access, websites and lifecycle rules of its buckets are not affected.</p>
      <//>`
    }
    ${dialog.end && html`<${ExpiryDialog} ...${setting(dialog.end, "end")} />`}
    ${dialog.limit && html`<${RateDialog} ...${setting(dialog.limit, "rate")} />`}
    ${
      dialog.renew &&
      html`<${FormDialog}
        title=${html`Rotate the secret of <${Name} text=${dialog.renew.name || dialog.renew.id} />?`}
        button="Rotate secret"
        isDanger=${true}
        staysOpen=${true}
        save=${rotate}
        onClose=${close}
      >
        <p>The old secret and all presigned URLs signed with it stop working. The key keeps its buckets and permissions.</p>
        ${dialog.renew.id === who().key && html`<p class="notice warning">You are signed in with this key, so you must sign in again with the new secret.</p>`}
      <//>`
    }
    ${
      dialog.remove &&
      html`<${FormDialog}
        title=${html`Delete <${Name} text=${dialog.remove.name || dialog.remove.id} />?`}
        button="Delete"
        isDanger=${true}
        save=${() => call("DELETE", `/${dialog.remove.id}`, undefined)}
        onClose=${close}
      >
        <p>Clients that use this key lose access.</p>
        ${keys.some(({ user }) => user === dialog.remove.id) && html`<p>The access keys of this user are deleted with it.</p>`}
        ${dialog.remove.role && html`<${ProviderWarning} role=${dialog.remove.name} />`}
      <//>`
    }
  `;
}
