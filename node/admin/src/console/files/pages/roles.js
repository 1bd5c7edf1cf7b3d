// Roles: identities without a secret, which keys and the users of providers assume for a limited time.

import { Form } from "../form.js";
import { duration } from "../text.js";
import { Copyable, FormDialog, html, Name, useDialog } from "../ui.js";
import { Choices, EntityTable, entityForm, NameField, NameList, pathOf, RemoveDialog } from "./entities.js";
import { confirmDenial, confirmLockout, includesDenial, ProviderWarning } from "./lockout.js";
import { indented, PolicyField } from "./policies.js";

/**
 * @typedef {{ name: string, id: string, arn: string, trust_policy: string, max_duration_s: number, creates_buckets: boolean,
 *   operator: boolean, policies: string[], groups: string[], warnings?: string[] }} Role
 * @typedef {import("../form.js").Draft} Draft
 * @typedef {import("./identity.js").Directory} Directory
 */

const HOUR_SECONDS = 3600;

/** @param {Directory["providers"]} providers */
function trustExamples(providers) {
  /** @type {Record<string, object[]>} */
  const examples = { "One access key": [{ Effect: "Allow", Principal: { AWS: "KEY_ID" }, Action: "sts:AssumeRole" }] };
  for (const { name, arn } of providers) {
    const statement = { Effect: "Allow", Principal: { Federated: arn }, Action: "sts:AssumeRoleWithWebIdentity" };
    const subject = `${arn.slice(arn.indexOf("/") + 1)}:sub`;
    examples[`One subject of ${name}`] = [{ ...statement, Condition: { StringEquals: { [subject]: "SUBJECT" } } }];
    examples[`Every user of ${name}`] = [statement];
  }
  return examples;
}

/** @param {import("./identity.js").TabProps} props */
export function Roles({ me, directory, change }) {
  const { dialog, open, close } = useDialog();
  const row = (/** @type {Role} */ role) => ({
    name: role.name,
    cells: [
      html`<${Name} text=${role.name} />${role.operator && html` <span class="tag warning">operator</span>`}`,
      html`<${NameList} names=${role.policies} />`,
      html`<${NameList} names=${role.groups} />`,
      duration(role.max_duration_s),
    ],
    actions: {
      Edit: () => open({ isEditing: true, role }),
      Revoke: () => open({ revoke: role.name }),
      Delete: () => open({ remove: role.name }),
    },
  });
  return html`
    <${EntityTable}
      intro="A role gives temporary credentials to the keys, workloads and users that its trust policy names."
      noun="role"
      columns=${["Role", "Policies", "Groups", "Longest session"]}
      rows=${directory.roles.map(row)}
      onNew=${() => open({ isEditing: true })}
    />
    ${dialog.isEditing && html`<${RoleDialog} me=${me} role=${dialog.role} directory=${directory} change=${change} onClose=${close} />`}
    ${
      dialog.revoke &&
      html`<${FormDialog}
        title=${html`Revoke the sessions of <${Name} text=${dialog.revoke} />?`}
        button="Revoke sessions"
        isDanger=${true}
        save=${() => change("POST", `${pathOf("roles", dialog.revoke)}/revoke`)}
        onClose=${close}
      >
        <p>All current sessions of this role, and their presigned URLs, stop working. Its trust policy still admits new sessions.</p>
      <//>`
    }
    ${
      dialog.remove &&
      html`<${RemoveDialog} noun="role" name=${dialog.remove} save=${() => change("DELETE", pathOf("roles", dialog.remove))} warning=${html`<${ProviderWarning} role=${dialog.remove} />`} onClose=${close}>
        All sessions of this role stop working.
      <//>`
    }
  `;
}

/** @param {Role | null} role */
const fieldsOf = (role) => ({
  name: "",
  trust_policy: indented(role?.trust_policy ?? ""),
  max_duration_s: `${(role?.max_duration_s ?? HOUR_SECONDS) / HOUR_SECONDS}`,
  creates_buckets: role?.creates_buckets ?? false,
  operator: role?.operator ?? false,
  policies: role?.policies ?? [],
  groups: role?.groups ?? [],
});

/** @param {Draft} draft */
const build = ({ changes }) =>
  changes({
    name: (text) => text.trim(),
    trust_policy: String,
    max_duration_s: (hours) => Math.round(Number(hours) * HOUR_SECONDS),
    creates_buckets: Boolean,
    operator: Boolean,
    policies: Array.from,
    groups: Array.from,
  });

/** @param {Pick<import("./identity.js").TabProps, "me" | "directory" | "change"> & { role?: Role, onClose: () => void }} props */
function RoleDialog({ me, role, directory, change, onClose }) {
  const confirm = (/** @type {Partial<Role>} */ { operator, policies = [], groups }) => {
    if (role?.id !== me.id) return true;
    if (operator === false)
      return confirmLockout("You are signed in with this role, which would no longer be an operator.");
    return !includesDenial(directory, policies, groups) || confirmDenial();
  };
  const content = (/** @type {Draft} */ draft) => html`
    ${role ? html`<${Copyable} label="ARN" text=${role.arn} />` : html`<${NameField} draft=${draft} />`}
    <${PolicyField} label="Trust policy" draft=${draft} name="trust_policy" examples=${trustExamples(directory.providers)} rows="8" />
    <div class="columns">
      <${Choices} legend="Policies" field="policies" items=${directory.policies} draft=${draft} />
      <${Choices} legend="Groups" field="groups" items=${directory.groups} draft=${draft} />
    </div>
    <label>
      Longest session, in hours
      <input ...${draft.field("max_duration_s")} type="number" required min="0.25" max="12" step="any" />
    </label>
    <label><input ...${draft.checkbox("creates_buckets")} /> Allow creating buckets, which all sessions of the role then own</label>
    <label><input ...${draft.checkbox("operator")} /> Operator: every session can manage the cluster, all access keys and all buckets</label>
  `;
  return html`<${Form}
    ...${entityForm("roles", "role", role?.name, (role) => ({ ...role, warnings: undefined }))}
    isWide=${true}
    fields=${fieldsOf}
    build=${build}
    confirm=${confirm}
    save=${(/** @type {object} */ request) => change("POST", role ? pathOf("roles", role.name) : "/v1/roles", request)}
    onClose=${onClose}
  >${content}<//>`;
}
