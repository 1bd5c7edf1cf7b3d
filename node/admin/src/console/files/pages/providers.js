// OpenID Connect providers, for workloads and for single sign-on.

import { Form } from "../form.js";
import { inquire } from "../session.js";
import { consoleUrl } from "../sso.js";
import { date, sentence, some } from "../text.js";
import { Dialog, html, Name, Problem, useAction, useDialog } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { EntityTable, entityForm, NameField, NameList, pathOf, RemoveDialog, textOf } from "./entities.js";

/**
 * @typedef {{ issuer: string, audiences?: string[], ca?: string, keys?: object, keys_url?: string, claims?: string[],
 *   groups_claim?: string, groups?: Record<string, string[]>, default_role?: string, client_id?: string, redirect_uris?: string[],
 *   scopes?: string[], roles?: [string, string][] }} Settings
 * @typedef {{ name: string, arn: string, settings: Settings, has_client_secret: boolean, has_bearer_token: boolean,
 *   key_ids: string[], keys_fetched_ms?: number, warning?: string }} Provider
 * @typedef {{ accepted: boolean, checks: { name: string, passed: boolean, detail: string }[], claims?: object, groups: string[] }} Report
 * @typedef {import("../form.js").Draft} Draft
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
  const save = async (/** @type {object} */ request) => {
    setWarning("");
    const saved = await change(
      "POST",
      dialog.provider ? pathOf("providers", dialog.provider.name) : "/v1/providers",
      request,
    );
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
      html`<${Form}
        ...${entityForm("providers", "provider", dialog.provider?.name, editablePart)}
        isWide=${true}
        fields=${fieldsOf}
        build=${build}
        save=${save}
        onClose=${close}
      >${(/** @type {Draft} */ draft) => html`<${Fields} draft=${draft} roles=${roles} />`}<//>`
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

/** A provider without its signing keys, which the nodes refresh. @param {Provider} provider */
const editablePart = ({ settings, has_client_secret, has_bearer_token }) => ({
  settings,
  has_client_secret,
  has_bearer_token,
});

/** @param {Provider | null} provider */
function fieldsOf(provider) {
  const settings = provider?.settings ?? { issuer: "" };
  const mappings = Object.entries(settings.groups ?? {}).flatMap(([value, groups]) =>
    groups.map((group) => `${value}=${group}`),
  );
  return {
    name: "",
    issuer: settings.issuer,
    audiences: settings.audiences?.join("\n") ?? "",
    ca: settings.ca ?? "",
    keys: settings.keys ? JSON.stringify(settings.keys) : "",
    keys_url: settings.keys_url ?? "",
    claims: settings.claims?.join(" ") ?? "",
    groups_claim: settings.groups_claim ?? "",
    groups: mappings.join("\n"),
    roles: settings.roles?.map((pair) => pair.join("=")).join("\n") ?? "",
    default_role: settings.default_role ?? "",
    client_id: settings.client_id ?? "",
    redirect_uris: settings.redirect_uris?.join("\n") || consoleUrl(),
    scopes: settings.scopes?.join(" ") ?? "",
    client_secret: "",
    remove_client_secret: false,
    bearer_token: "",
    remove_bearer_token: false,
  };
}

/** @param {Draft} draft */
function build({ stored, values, changes, isChanged }) {
  const optional = (/** @type {string} */ text) => text.trim() || undefined;
  const words = (/** @type {string} */ text) => text.match(/\S+/g) ?? [];
  /** @type {(text: string) => string[]} */
  const lines = (text) => text.match(/\S([^\r\n]*\S)?/g) ?? [];
  // An empty field keeps the stored secret, and an empty string removes it.
  const secret = (/** @type {string} */ name) => optional(values[name]) ?? (values[`remove_${name}`] ? "" : undefined);
  const settings = {
    ...stored?.settings,
    ...changes({
      issuer: optional,
      audiences: lines,
      ca: optional,
      keys: (text) => optional(text) && parseKeys(text),
      keys_url: optional,
      claims: words,
      groups_claim: optional,
      groups: (text) => parseGroups(lines(text)),
      roles: (text) => lines(text).map((line) => parseMapping(line, "ROLE")),
      default_role: optional,
      client_id: optional,
      scopes: words,
    }),
  };
  if (isChanged("client_id", "redirect_uris")) {
    settings.redirect_uris = settings.client_id ? lines(values.redirect_uris) : [];
  }
  const secrets = { client_secret: secret("client_secret"), bearer_token: secret("bearer_token") };
  return { ...changes({ name: optional }), settings, ...secrets };
}

/** @param {{ label: string, name: string, placeholder?: string }} props */
const TextField = ({ label, ...input }) =>
  html`<label>${label} <input ...${input} spellcheck="false" autocapitalize="off" autocomplete="off" /></label>`;

/** @param {{ label: string, name: string, placeholder?: string }} props */
const LinesField = ({ label, ...area }) =>
  html`<label>${label} <textarea ...${area} rows="3" spellcheck="false"></textarea></label>`;

/** @param {{ label: string, name: string, draft: Draft }} props */
function SecretField({ label, name, draft }) {
  const isSet = draft.stored?.[`has_${name}`];
  return html`<div>
    <label>${label} <input ...${draft.field(name)} type="password" autocomplete="new-password" placeholder=${isSet ? "unchanged" : "none"} /></label>
    ${isSet && html`<label><input ...${draft.checkbox(`remove_${name}`)} /> Remove the ${label.toLowerCase()}</label>`}
  </div>`;
}

/** @param {{ draft: Draft, roles: Role[] }} props */
function Fields({ draft, roles }) {
  const { stored: provider, field } = draft;
  return html`
    ${!provider && html`<${NameField} draft=${draft} />`}
    <${TextField} label=${provider ? "Issuer URL (cannot be changed)" : "Issuer URL"} ...${field("issuer")} required readonly=${Boolean(provider)} placeholder="https://auth.example.org" />
    <div class="columns">
      <${TextField} label="Default role" ...${field("default_role")} list="roles" placeholder="none" />
      <${TextField} label="Claim with the user’s groups" ...${field("groups_claim")} placeholder="groups" />
    </div>
    <datalist id="roles">${roles.map(({ name }) => html`<option key=${name} value=${name} />`)}</datalist>
    <${LinesField} label="Group mapping, one VALUE=GROUP per line" ...${field("groups")} placeholder="staff=editors" />
    <${LinesField} label="Role mapping, one VALUE=ROLE per line" ...${field("roles")} placeholder="it=admins" />
    <h3 class="part">Console sign-in</h3>
    <p class="hint">The sign-in page offers this provider if it has a client ID. Users get their first mapped role, or else the default role.</p>
    <div class="columns">
      <${TextField} label="Client ID" ...${field("client_id")} />
      <${SecretField} label="Client secret" name="client_secret" draft=${draft} />
    </div>
    <${LinesField} label="Redirect URIs, one per line" ...${field("redirect_uris")} />
    <${TextField} label="Scopes" ...${field("scopes")} placeholder="openid profile email" />
    <details class="part" open=${Boolean(provider?.settings.audiences?.length)}>
      <summary>Workloads, claims and signing keys</summary>
      <${LinesField} label="Audiences of workload tokens, one per line" ...${field("audiences")} />
      <${TextField} label="Additional claims for policies" ...${field("claims")} placeholder="email preferred_username" />
      <${LinesField} label="Certificate authority, in PEM format" ...${field("ca")} placeholder="those of the system" />
      <div class="columns">
        <${TextField} label="URL of the signing keys" ...${field("keys_url")} placeholder="from discovery" />
        <${SecretField} label="Bearer token for discovery" name="bearer_token" draft=${draft} />
      </div>
      <${LinesField} label="Fixed signing keys, as a JWK set" ...${field("keys")} placeholder="fetched from the provider" />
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
    void act(async () => setReport(await inquire(`${pathOf("providers", name)}/test`, request)));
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
