// OpenID Connect providers, for workloads and for single sign-on.

import { admin } from "../session.js";
import { consoleUrl } from "../sso.js";
import { date, sentence, some } from "../text.js";
import { Dialog, FormDialog, html, Name, Problem, useAction, useDialog } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { EntityTable, editTitle, NameField, NameList, pathOf, RemoveDialog, textOf } from "./entities.js";

/**
 * @typedef {{ issuer: string, audiences?: string[], ca?: string, keys?: object, keys_url?: string, claims?: string[],
 *   groups_claim?: string, groups?: Record<string, string[]>, default_role?: string, client_id?: string, redirect_uris?: string[],
 *   scopes?: string[], roles?: [string, string][] }} Settings
 * @typedef {{ name: string, arn: string, settings: Settings, has_client_secret: boolean, has_bearer_token: boolean,
 *   key_ids: string[], keys_fetched_ms?: number, warning?: string }} Provider
 * @typedef {{ accepted: boolean, checks: { name: string, passed: boolean, detail: string }[], claims?: object, groups: string[] }} Report
 * @typedef {import("./roles.js").Role} Role
 */

/** @param {import("./identity.js").TabProps} props */
export function Providers({ directory: { providers, roles }, change }) {
  const { dialog, open, close } = useDialog();
  const [warning, setWarning] = useState("");
  const row = (/** @type {Provider} */ provider) => ({
    name: provider.name,
    cells: [
      html`<${Name} text=${provider.name} />${provider.settings.client_id && html` <span class="tag">console sign-in</span>`}`,
      html`<${Name} text=${provider.settings.issuer} />`,
      html`<${NameList} names=${provider.settings.default_role ? [provider.settings.default_role] : []} />`,
      html`<${SigningKeys} provider=${provider} />`,
    ],
    actions: {
      Edit: () => open({ isEditing: true, provider }),
      Test: () => open({ test: provider.name }),
      Delete: () => open({ remove: provider.name }),
    },
  });
  const save = async (/** @type {FormData} */ form) => {
    const request = {
      settings: settingsOf(form),
      client_secret: secretOf(form, "client_secret"),
      bearer_token: secretOf(form, "bearer_token"),
    };
    setWarning("");
    const saved = dialog.provider
      ? await change("POST", pathOf("providers", dialog.provider.name), request)
      : await change("POST", "/v1/providers", { name: textOf(form, "name"), ...request });
    setWarning(saved.warning ?? "");
  };
  return html`
    ${warning && html`<p class="notice warning" role="alert">The provider was saved. ${sentence(warning)}</p>`}
    <${EntityTable}
      intro="An OpenID Connect provider identifies workloads, and the people who sign in to this console."
      noun="provider"
      columns=${["Provider", "Issuer", "Default role", "Signing keys"]}
      rows=${providers.map(row)}
      onNew=${() => open({ isEditing: true })}
    />
    ${
      dialog.isEditing &&
      html`<${FormDialog} title=${editTitle("provider", dialog.provider)} button="Save" isWide=${true} save=${save} onClose=${close}>
        <${Fields} provider=${dialog.provider} roles=${roles} />
      <//>`
    }
    ${dialog.test && html`<${TestDialog} name=${dialog.test} roles=${roles} onClose=${close} />`}
    ${
      dialog.remove &&
      html`<${RemoveDialog} noun="provider" name=${dialog.remove} save=${() => change("DELETE", pathOf("providers", dialog.remove))} onClose=${close}>
        All sessions that began at this provider stop working.
      <//>`
    }
  `;
}

/** @param {{ provider: Provider }} props */
function SigningKeys({ provider: { key_ids: ids, keys_fetched_ms: fetchedMs } }) {
  if (!ids.length) return html`<span class="tag warning">none</span>`;
  return html`${some(ids.length, "key")}${fetchedMs && html` <span class="hint">fetched ${date(fetchedMs)}</span>`}`;
}

/** An empty field keeps the stored secret, and an empty string removes it. @param {FormData} form @param {string} field */
const secretOf = (form, field) => textOf(form, field) || (form.has(`remove_${field}`) ? "" : undefined);

/** Parses `VALUE=NAME`. A value can contain `=`, as the names in a directory service do.
 * @param {string} line @param {string} kind @returns {[string, string]}
 */
function parseMapping(line, kind) {
  const [, value, name] = /^(.*\S)\s*=\s*([^=]+)$/.exec(line) ?? [];
  if (!value || !name) throw new Error(`The line “${line}” must have the form VALUE=${kind}, such as staff=editors.`);
  return [value, name];
}

/** @param {string[]} lines */
function parseGroups(lines) {
  /** @type {Map<string, string[]>} */
  const groups = new Map();
  for (const line of lines) {
    const [value, group] = parseMapping(line, "GROUP");
    groups.set(value, [...(groups.get(value) ?? []), group]);
  }
  return Object.fromEntries(groups);
}

/** @param {string} text */
function parseKeys(text) {
  try {
    return JSON.parse(text);
  } catch (error) {
    throw new Error(`The signing keys are not valid JSON: ${/** @type {Error} */ (error).message}`);
  }
}

/** @param {FormData} form @returns {Settings} */
function settingsOf(form) {
  const optional = (/** @type {string} */ field) => textOf(form, field).replaceAll("\r\n", "\n") || undefined;
  const words = (/** @type {string} */ field) => textOf(form, field).match(/\S+/g) ?? [];
  const lines = (/** @type {string} */ field) => textOf(form, field).match(/\S([^\r\n]*\S)?/g) ?? [];
  const keys = optional("keys");
  return {
    issuer: textOf(form, "issuer"),
    audiences: lines("audiences"),
    ca: optional("ca"),
    keys: keys && parseKeys(keys),
    keys_url: optional("keys_url"),
    claims: words("claims"),
    groups_claim: optional("groups_claim"),
    groups: parseGroups(lines("groups")),
    roles: optional("roles") ? lines("roles").map((line) => parseMapping(line, "ROLE")) : undefined,
    default_role: optional("default_role"),
    client_id: optional("client_id"),
    redirect_uris: optional("client_id") ? lines("redirect_uris") : [],
    scopes: words("scopes"),
  };
}

/** @param {{ label: string, name: string, value?: string, placeholder?: string }} props */
const TextField = ({ label, value, ...input }) =>
  html`<label>${label} <input ...${input} defaultValue=${value} spellcheck="false" autocapitalize="off" autocomplete="off" /></label>`;

/** @param {{ label: string, name: string, value?: string, placeholder?: string }} props */
const LinesField = ({ label, value, ...area }) =>
  html`<label>${label} <textarea ...${area} rows="3" defaultValue=${value} spellcheck="false"></textarea></label>`;

/** @param {{ label: string, name: string, isSet?: boolean }} props */
const SecretField = ({ label, name, isSet }) => html`<div>
  <label>${label} <input name=${name} type="password" autocomplete="new-password" placeholder=${isSet ? "unchanged" : "none"} /></label>
  ${isSet && html`<label><input type="checkbox" name=${`remove_${name}`} /> Remove the ${label.toLowerCase()}</label>`}
</div>`;

/** @param {{ provider?: Provider, roles: Role[] }} props */
function Fields({ provider, roles }) {
  const settings = provider?.settings ?? { issuer: "" };
  const mappings = Object.entries(settings.groups ?? {}).flatMap(([value, groups]) =>
    groups.map((group) => `${value}=${group}`),
  );
  const redirectUris = settings.redirect_uris?.length ? settings.redirect_uris : [consoleUrl()];
  return html`
    ${!provider && html`<${NameField} />`}
    <${TextField} label=${provider ? "Issuer URL (cannot be changed)" : "Issuer URL"} name="issuer" value=${settings.issuer} required readonly=${Boolean(provider)} placeholder="https://auth.example.org" />
    <div class="columns">
      <${TextField} label="Default role" name="default_role" value=${settings.default_role} list="roles" placeholder="none" />
      <${TextField} label="Claim with the user’s groups" name="groups_claim" value=${settings.groups_claim} placeholder="groups" />
    </div>
    <datalist id="roles">${roles.map(({ name }) => html`<option key=${name} value=${name} />`)}</datalist>
    <${LinesField} label="Group mapping, one VALUE=GROUP per line" name="groups" value=${mappings.join("\n")} placeholder="staff=editors" />
    <${LinesField} label="Role mapping, one VALUE=ROLE per line" name="roles" value=${settings.roles?.map((pair) => pair.join("=")).join("\n")} placeholder="it=admins" />
    <h3 class="part">Console sign-in</h3>
    <p class="hint">The sign-in page offers this provider if it has a client ID. Users get their first mapped role, or else the default role.</p>
    <div class="columns">
      <${TextField} label="Client ID" name="client_id" value=${settings.client_id} />
      <${SecretField} label="Client secret" name="client_secret" isSet=${provider?.has_client_secret} />
    </div>
    <${LinesField} label="Redirect URIs, one per line" name="redirect_uris" value=${redirectUris.join("\n")} />
    <${TextField} label="Scopes" name="scopes" value=${settings.scopes?.join(" ")} placeholder="openid profile email" />
    <details class="part" open=${Boolean(settings.audiences?.length)}>
      <summary>Workloads, claims and signing keys</summary>
      <${LinesField} label="Audiences of workload tokens, one per line" name="audiences" value=${settings.audiences?.join("\n")} />
      <${TextField} label="Additional claims for policies" name="claims" value=${settings.claims?.join(" ")} placeholder="email preferred_username" />
      <${LinesField} label="Certificate authority, in PEM format" name="ca" value=${settings.ca} placeholder="those of the system" />
      <div class="columns">
        <${TextField} label="URL of the signing keys" name="keys_url" value=${settings.keys_url} placeholder="from discovery" />
        <${SecretField} label="Bearer token for discovery" name="bearer_token" isSet=${provider?.has_bearer_token} />
      </div>
      <${LinesField} label="Fixed signing keys, as a JWK set" name="keys" value=${settings.keys && JSON.stringify(settings.keys)} placeholder="fetched from the provider" />
    </details>
  `;
}

/** @param {{ name: string, roles: Role[], onClose: () => void }} props */
function TestDialog({ name, roles, onClose }) {
  const [report, setReport] = useState(/** @type {Report | null} */ (null));
  const { isBusy, error, act } = useAction();
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const request = { token: textOf(form, "token") || undefined, role: textOf(form, "role") || undefined };
    setReport(null);
    void act(async () => setReport(await admin("POST", `${pathOf("providers", name)}/test`, request)));
  };
  const line = (/** @type {Report["checks"][number]} */ { name, passed, detail }) =>
    html`<li><strong class=${passed ? "good" : "bad"}>${passed ? "✓" : "✕"} ${name}</strong> <${Name} text=${detail} /></li>`;
  return html`<${Dialog} title=${html`Test the provider <${Name} text=${name} />`} isWide=${true} onClose=${onClose}>
    <form onSubmit=${submit}>
      <p class="hint">Fetches the signing keys and, if you enter a token, explains each check. No session is created.</p>
      <${LinesField} label="Token (optional)" name="token" />
      <label>
        Role
        <select name="role">
          <option value="">the mapped or default role</option>
          ${roles.map(({ name }) => html`<option key=${name} value=${name}>${name}</option>`)}
        </select>
      </label>
      <${Problem} error=${error} />
      <div role="status">
        ${report && html`<ul class="plain">${report.checks.map(line)}</ul>`}
        ${
          report?.claims &&
          html`<p>Groups: <${NameList} names=${report.groups} /></p><pre tabindex="0">${JSON.stringify(report.claims, null, 2)}</pre>`
        }
      </div>
      <footer>
        <button type="button" onClick=${onClose}>Close</button>
        <button class="primary" disabled=${isBusy}>Test</button>
      </footer>
    </form>
  <//>`;
}
