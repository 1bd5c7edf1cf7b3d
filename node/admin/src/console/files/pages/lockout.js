// The questions before a change that can lock out the signed-in operator, or the users of a provider.

import { confirmed } from "../confirm.js";
import { admin, who } from "../session.js";
import { html, Problem, useLoad } from "../ui.js";
import { NameList } from "./entities.js";

/** @typedef {import("./identity.js").Directory} Directory */

/** Whether a policy has a `Deny`. The server rejects invalid JSON when it is saved. @param {string} document */
export function hasDenial(document) {
  try {
    return [JSON.parse(document).Statement].flat().some((statement) => /^deny$/i.test(statement.Effect));
  } catch {
    return false;
  }
}

/** The documents of these policies, and of the policies of these groups.
 * @param {Pick<Directory, "policies" | "groups">} directory @param {string[]} policies @param {string[]} [groups]
 */
export function documentsOf(directory, policies, groups = []) {
  const inGroups = directory.groups.filter(({ name }) => groups.includes(name)).flatMap((group) => group.policies);
  const names = [...policies, ...inGroups];
  return directory.policies.filter(({ name }) => names.includes(name)).map(({ document }) => document);
}

/** @param {Parameters<typeof documentsOf>} selection */
export const includesDenial = (...selection) => documentsOf(...selection).some(hasDenial);

/** The groups that the signed-in user can be in. The console does not know the claims of a provider's user.
 * @param {import("../main.js").Me} me @param {Directory} directory
 */
export function ownGroups(me, { groups, providers }) {
  const provider = providers.find(({ name }) => name === who().session?.provider.name);
  const mapped = Object.values(provider?.settings.groups ?? {}).flat();
  return groups.filter(({ name, keys }) => keys.includes(me.id) || mapped.includes(name)).map(({ name }) => name);
}

/** @param {string} cause */
export const confirmLockout = (cause) =>
  confirmed({
    title: "Lock yourself out?",
    button: "Save anyway",
    body: html`<p class="notice warning">${cause}</p>
      <p>You then cannot undo this here. Only another operator or a command on a node can.</p>`,
  });

export const confirmDenial = () =>
  confirmLockout(
    "This applies a Deny statement to your own credentials. Any Deny that can match them closes the operator pages.",
  );

/** The warning for the deletion of a role that providers give to their users. @param {{ role: string }} props */
export function ProviderWarning({ role }) {
  /** @type {import("../ui.js").Loaded<Directory["providers"]>} */
  const { value: providers, error } = useLoad(() => admin("GET", "/v1/providers"), []);
  const names = (providers ?? [])
    .filter(({ settings }) => settings.default_role === role || settings.roles?.some(([, name]) => name === role))
    .map(({ name }) => name);
  if (names.length === 0) return html`<${Problem} error=${error} />`;
  return html`<p class="notice warning">
    Users of the provider <${NameList} names=${names} /> get this role, and <strong>can no longer sign in</strong> without it.
    Choose another role first, under Identity, Providers.
  </p>`;
}
