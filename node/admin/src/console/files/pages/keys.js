// All access keys.

import { admin } from "../session.js";
import { bytes, count, date, parseBytes } from "../text.js";
import { FormDialog, html, Name, Problem, useAction, useDialog, useLoad } from "../ui.js";
import { NameList } from "./entities.js";
import { AttachDialog } from "./groups.js";
import { DisableDialog, describeAccess, SecretDialog, Who } from "./sharing.js";

/** @typedef {{ id: string, name: string, created_ms: number, creates_buckets: boolean, operator?: boolean, ends_ms?: number,
 *   qualified_name?: string, parent?: string, suspended?: boolean, disabled?: boolean, role?: boolean, policies?: string[], groups?: string[],
 *   rate?: { requests?: number, bytes?: number } }} Key */

/** @typedef {import("./sharing.js").Permission} Permission */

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

/** A limit as somebody wrote it; nothing for an empty field. @param {FormDataEntryValue | null} text */
function limit(text) {
  if (String(text).trim() === "") return null;
  const value = parseBytes(String(text).replace(/\/s\s*$/, ""));
  if (value === null) throw new Error(`Enter a limit such as 1500 or 1.5 MB instead of ${text}.`);
  return value;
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
  const { isBusy, error: failed, act } = useAction();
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
    open({ made: await call("POST", "", { name: String(form.get("name")).trim(), ...rights }) });
  };
  /** @type {Key[]} */
  const keys = value ?? [];
  return html`
    <header class="page">
      <h1>Access keys</h1>
      <button type="button" class="primary" onClick=${() => open({ isNew: true })}>New key</button>
    </header>
    <${Problem} error=${failed ?? error ?? permissions.error} />
    <div class="scroll"><table class="keys">
      <thead>
        <tr><th>Key</th><th>Buckets</th><th>Can create buckets</th><th>Created</th><th>Expires</th><th><span class="unseen">Actions</span></th></tr>
      </thead>
      <tbody>
        ${keys.map(
          (key) => html`<tr key=${key.id}>
            <th scope="row">
              <${Who} id=${key.id} name=${key.qualified_name ?? key.name} me=${me} />
              ${key.disabled && html` <span class="tag bad">disabled</span>`}
              ${key.suspended && !key.disabled && html` <span class="tag warning">suspended</span>`}
              ${key.role && html` <span class="tag">role</span>`}
              ${key.operator && html` <span class="tag warning">operator</span>`}
              ${limits(key) && html` <span class="tag">${limits(key)}</span>`}
              <${Attachments} title="Policies" names=${key.policies} />
              <${Attachments} title="Groups" names=${key.groups} />
            </th>
            <td data-label="Buckets">${permissions.value && html`<${KeyBuckets} id=${key.id} all=${permissions.value} />`}</td>
            <td data-label="Can create buckets">
              <input
                type="checkbox"
                aria-label=${`${key.name || key.id} can create buckets`}
                checked=${key.creates_buckets}
                disabled=${isBusy || Boolean(key.parent)}
                onChange=${() => act(() => call("POST", `/${key.id}/rights`, { creates_buckets: !key.creates_buckets }))}
              />
            </td>
            <td data-label="Created">${date(key.created_ms)}</td>
            <td data-label="Expires">${key.ends_ms ? date(key.ends_ms) : "never"}</td>
            <td class="actions">
              <button type="button" class="quiet" onClick=${() => open({ attach: key })}>Policies…</button>
              <button type="button" class="quiet" onClick=${() => open({ end: key })}>Expiry…</button>
              <button type="button" class="quiet" onClick=${() => open({ limit: key })}>Rate limit…</button>
              ${!key.role && html`<button type="button" class="quiet" onClick=${() => open({ renew: key })}>Rotate…</button>`}
              ${
                key.disabled
                  ? html`<button type="button" class="quiet" disabled=${isBusy} onClick=${() => act(() => enable(key))}>Enable</button>`
                  : key.id !== me.id &&
                    html`<button type="button" class="quiet" onClick=${() => open({ disable: key })}>Disable…</button>`
              }
              ${key.id !== me.id && html`<button type="button" class="quiet" onClick=${() => open({ remove: key })}>Delete…</button>`}
            </td>
          </tr>`,
        )}
      </tbody>
    </table></div>
    ${
      dialog.isNew &&
      html`<${FormDialog} title="New access key" button="Create key" save=${make} onClose=${close}>
        <label>Name <input name="name" required autofocus maxlength="200" /></label>
        <label><input type="checkbox" name="creates" checked /> Allow creating buckets</label>
        <label><input type="checkbox" name="operator" /> Operator: can manage the cluster, all access keys and all buckets</label>
      <//>`
    }
    ${dialog.attach && html`<${AttachDialog} accessKey=${dialog.attach} keys=${keys} onSaved=${() => reload().then(permissions.reload)} onClose=${close} />`}
    ${dialog.made && html`<${SecretDialog} me=${me} made=${dialog.made} onClose=${close} />`}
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
    ${
      dialog.end &&
      html`<${FormDialog}
        title=${html`Expiry of <${Name} text=${dialog.end.name || dialog.end.id} />`}
        button="Save"
        save=${(/** @type {FormData} */ form) =>
          call("POST", `/${dialog.end.id}/end`, { after_s: Number(form.get("after")) || null })}
        onClose=${close}
      >
        <label>Expires <select name="after">${ENDS.map(({ title, seconds }) => html`<option value=${seconds}>${title}</option>`)}</select></label>
        <p class="hint">Requests signed with an expired key are rejected.</p>
      <//>`
    }
    ${
      dialog.limit &&
      html`<${FormDialog}
        title=${html`Rate limit of <${Name} text=${dialog.limit.name || dialog.limit.id} />`}
        button="Save"
        save=${(/** @type {FormData} */ form) =>
          call("POST", `/${dialog.limit.id}/rate`, {
            requests: limit(form.get("requests")),
            bytes: limit(form.get("bytes")),
          })}
        onClose=${close}
      >
        <label>Requests per second <input name="requests" inputmode="numeric" value=${dialog.limit.rate?.requests} /></label>
        <label>Bytes per second, such as 10 MiB <input name="bytes" value=${dialog.limit.rate?.bytes} /></label>
        <p class="hint">Limits apply per node. Enter 0 for no limit, or leave a field empty to use the nodes’ default.</p>
      <//>`
    }
    ${
      dialog.renew &&
      html`<${FormDialog}
        title=${html`Rotate the secret of <${Name} text=${dialog.renew.name || dialog.renew.id} />?`}
        button="Rotate secret"
        isDanger=${true}
        save=${async () => open({ made: await call("POST", `/${dialog.renew.id}/secret`, null) })}
        onClose=${close}
      >
        <p>The old secret and all presigned URLs signed with it stop working. The key keeps its buckets and permissions.</p>
        ${dialog.renew.id === me.id && html`<p class="notice warning">You are signed in with this key, so you must sign in again with the new secret.</p>`}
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
      <//>`
    }
  `;
}
