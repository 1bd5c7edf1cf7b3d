// Policies, groups, roles and identity providers, and the check of a key's access.

import { admin } from "../session.js";
import { sentence } from "../text.js";
import { html, Problem, useLoad } from "../ui.js";
import { AccessCheck } from "./check.js";
import { Groups } from "./groups.js";
import { Policies } from "./policies.js";
import { Providers } from "./providers.js";
import { Roles } from "./roles.js";

/**
 * @typedef {{ name: string, document: string, warnings: string[], keys: string[], groups: string[] }} Policy
 * @typedef {{ name: string, policies: string[], keys: string[] }} Group
 * @typedef {{ policies: Policy[], groups: Group[], keys: import("./keys.js").Key[], roles: import("./roles.js").Role[],
 *   providers: import("./providers.js").Provider[] }} Directory
 * @typedef {{ me: import("../main.js").Me, directory: Directory, query: URLSearchParams,
 *   change: (method: string, path: string, json?: unknown) => Promise<any> }} TabProps `change` calls the admin API, and then
 *   reloads the directory.
 */

const TABS = [
  { name: "policies", title: "Policies", view: Policies },
  { name: "groups", title: "Groups", view: Groups },
  { name: "roles", title: "Roles", view: Roles },
  { name: "providers", title: "Providers", view: Providers },
  { name: "check", title: "Check access", view: AccessCheck },
];

/** @returns {Promise<Directory>} */
async function loadDirectory() {
  const names = ["policies", "groups", "keys", "roles", "providers"];
  const [policies, groups, keys, roles, providers] = await Promise.all(
    names.map((name) => admin("GET", `/v1/${name}`)),
  );
  return { policies, groups, keys, roles, providers };
}

/** @param {import("../main.js").PageProps} props */
export function Identity({ me, path, query }) {
  const { value: directory, error, reload } = useLoad(loadDirectory, []);
  const tab = TABS.find(({ name }) => name === path[1]) ?? TABS[0];
  /** @type {TabProps["change"]} */
  const change = (method, path, json) => admin(method, path, json).finally(reload);
  const warnings = directory?.roles.flatMap((role) => role.warnings ?? []) ?? [];
  return html`
    <header class="page"><h1>Identity</h1></header>
    <nav class="tabs" aria-label="Identity">
      ${TABS.map(
        ({ name, title }) =>
          html`<a key=${name} href="#/identity/${name}" aria-current=${name === tab?.name ? "page" : null}>${title}</a>`,
      )}
    </nav>
    <${Problem} error=${error} />
    ${warnings.map((text) => html`<p key=${text} class="notice warning" role="alert">${sentence(text)}</p>`)}
    ${directory && html`<${tab?.view} me=${me} directory=${directory} query=${query} change=${change} />`}
  `;
}
