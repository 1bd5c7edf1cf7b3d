// Roles: identities without a secret, which keys and the users of providers assume for a limited time.

import { duration } from "../text.js";
import { Copyable, FormDialog, html, Name, useDialog } from "../ui.js";
import {
  Choices,
  EntityTable,
  editTitle,
  NameField,
  NameList,
  pathOf,
  RemoveDialog,
  selectionOf,
  textOf,
} from "./entities.js";
import { PolicyField } from "./policies.js";

/**
 * @typedef {{ name: string, id: string, arn: string, trust_policy: string, max_duration_s: number, creates_buckets: boolean,
 *   operator: boolean, policies: string[], groups: string[], warnings?: string[] }} Role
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
export function Roles({ directory, change }) {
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
    ${dialog.isEditing && html`<${RoleDialog} role=${dialog.role} directory=${directory} change=${change} onClose=${close} />`}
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
      html`<${RemoveDialog} noun="role" name=${dialog.remove} save=${() => change("DELETE", pathOf("roles", dialog.remove))} onClose=${close}>
        All sessions of this role stop working.
      <//>`
    }
  `;
}

/** @param {{ role?: Role, directory: Directory, change: import("./identity.js").TabProps["change"], onClose: () => void }} props */
function RoleDialog({ role, directory: { policies, groups, providers }, change, onClose }) {
  const save = (/** @type {FormData} */ form) => {
    const settings = {
      trust_policy: String(form.get("document")).replaceAll("\r\n", "\n"),
      max_duration_s: Math.round(Number(form.get("hours")) * HOUR_SECONDS),
      creates_buckets: form.has("creates"),
      operator: form.has("operator"),
      policies: selectionOf(form, "policies"),
      groups: selectionOf(form, "groups"),
    };
    return role
      ? change("POST", pathOf("roles", role.name), settings)
      : change("POST", "/v1/roles", { name: textOf(form, "name"), ...settings });
  };
  return html`<${FormDialog} title=${editTitle("role", role)} button="Save" isWide=${true} save=${save} onClose=${onClose}>
    ${role ? html`<${Copyable} label="ARN" text=${role.arn} />` : html`<${NameField} />`}
    <${PolicyField} label="Trust policy" initial=${role?.trust_policy ?? ""} examples=${trustExamples(providers)} rows="8" />
    <div class="columns">
      <${Choices} legend="Policies" field="policies" items=${policies} selected=${role?.policies} />
      <${Choices} legend="Groups" field="groups" items=${groups} selected=${role?.groups} />
    </div>
    <label>
      Longest session, in hours
      <input name="hours" type="number" required min="0.25" max="12" step="any" defaultValue=${(role?.max_duration_s ?? HOUR_SECONDS) / HOUR_SECONDS} />
    </label>
    <label><input type="checkbox" name="creates" defaultChecked=${role?.creates_buckets} /> Allow creating buckets, which all sessions of the role then own</label>
    <label><input type="checkbox" name="operator" defaultChecked=${role?.operator} /> Operator: every session can manage the cluster, all access keys and all buckets</label>
  <//>`;
}
