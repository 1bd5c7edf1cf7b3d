// Groups, which are lists of policies, and the policies and groups of one access key.

import { confirmed } from "../confirm.js";
import { Form } from "../form.js";
import { admin } from "../session.js";
import { sentence } from "../text.js";
import { Dialog, html, Name, Problem, useDialog, useLoad } from "../ui.js";
import {
  added,
  Choices,
  EntityTable,
  entityForm,
  keyNames,
  NameField,
  NameList,
  pathOf,
  RemoveDialog,
} from "./entities.js";
import { confirmDenial, documentsOf, includesDenial, ownGroups } from "./lockout.js";
import { indented } from "./policies.js";

/**
 * @typedef {import("../form.js").Draft} Draft
 * @typedef {import("./identity.js").Group} Group
 */

/** @param {import("./identity.js").TabProps} props */
export function Groups({ me, directory, change }) {
  const { groups, policies, keys, providers } = directory;
  const { dialog, open, close } = useDialog();
  const mappedFrom = (/** @type {string} */ group) =>
    providers.flatMap(({ name, settings }) =>
      Object.entries(settings.groups ?? {}).flatMap(([value, names]) =>
        names.includes(group) ? [`${value} at ${name}`] : [],
      ),
    );
  const row = (/** @type {Group} */ group) => ({
    name: group.name,
    cells: [
      html`<${Name} text=${group.name} />`,
      html`<${NameList} names=${group.policies} />`,
      html`<${NameList} names=${keyNames(group.keys, keys)} />`,
      html`<${NameList} names=${mappedFrom(group.name)} />`,
    ],
    actions: { Edit: () => open({ isEditing: true, group }), Delete: () => open({ remove: group.name }) },
  });
  const save = (/** @type {string[]} */ policies, /** @type {Draft} */ { values }) =>
    change("POST", pathOf("groups", dialog.group?.name ?? values.name.trim()), { policies });
  const confirm = (/** @type {string[]} */ policies) =>
    !(ownGroups(me, directory).includes(dialog.group?.name) && includesDenial(directory, policies)) || confirmDenial();
  const remove = async () => {
    const path = pathOf("groups", dialog.remove);
    const users = [...keyNames((await admin("GET", path)).keys, keys), ...mappedFrom(dialog.remove)];
    if (users.length > 0) {
      throw new Error(
        `The group is used by ${users.join(", ")}. Remove them first, with “Policies…” under Access keys, or with “Edit…” under Roles or Providers.`,
      );
    }
    await change("DELETE", path);
  };
  const content = (/** @type {Draft} */ draft) => html`
    ${!draft.stored && html`<${NameField} draft=${draft} />`}
    <${Choices} legend="Policies" field="policies" items=${policies} draft=${draft} />
    <p class="hint">To add a key to a group, choose “Policies” on the page of access keys.</p>
  `;
  return html`
    <${EntityTable}
      intro="The policies of a group apply to its keys and roles, and to the users whom a provider maps to it."
      noun="group"
      columns=${["Group", "Policies", "Keys and roles", "Mapped from"]}
      rows=${groups.map(row)}
      onNew=${() => open({ isEditing: true })}
    />
    ${
      dialog.isEditing &&
      html`<${Form}
        ...${entityForm("groups", "group", dialog.group?.name, ({ policies }) => ({ policies }))}
        fields=${(/** @type {Group | null} */ group) => ({ name: "", policies: group?.policies ?? [] })}
        build=${(/** @type {Draft} */ { values }) => values.policies}
        confirm=${confirm}
        save=${save}
        onClose=${close}
      >${content}<//>`
    }
    ${
      dialog.remove &&
      html`<${RemoveDialog} noun="group" name=${dialog.remove} save=${remove} onClose=${close}>
        A group can be deleted only if it has no members and no provider maps to it. Its policies are kept.
      <//>`
    }
  `;
}

/** @param {{ policies?: string[], groups?: string[] }} attachments */
const attachedOf = ({ policies = [], groups = [] }) => ({ policies, groups });

/** Only the differences are sent, so that a concurrent change to the key is not undone. @param {Draft} draft */
function buildAttachments({ stored, values }) {
  const { policies, groups } = attachedOf(stored);
  return {
    attach: added(policies, values.policies),
    detach: added(values.policies, policies),
    join: added(groups, values.groups),
    leave: added(values.groups, groups),
  };
}

/** @param {{ permissions: import("./sharing.js").Permission[] }} props */
function GrantNotice({ permissions }) {
  const granted = permissions.filter(({ owns, reads, writes }) => !owns && (reads || writes));
  const link = (/** @type {{ bucket: string }} */ { bucket }, /** @type {number} */ index) =>
    html`${index > 0 && ", "}<a href="#/buckets/${bucket}/sharing">${bucket}</a>`;
  return (
    granted.length > 0 &&
    html`<p class="notice warning">
      This key has a permission for all objects in ${granted.map(link)}, and a policy that allows less does not limit it. To
      limit the key to a folder, also choose “Revoke” in the bucket's Sharing tab.
    </p>`
  );
}

/** @param {{ me: import("../main.js").Me, accessKey: import("./keys.js").Key, keys: import("./keys.js").Key[],
 *   onSaved: () => Promise<void>, onClose: () => void }} props
 */
export function AttachDialog({ me, accessKey: { id, name }, keys, onSaved, onClose }) {
  const path = `${pathOf("keys", id)}/policies`;
  const load = () => Promise.all(["/v1/policies", "/v1/groups", pathOf("keys", id)].map((path) => admin("GET", path)));
  const { value, error } = useLoad(load, [id]);
  const title = html`Policies of <${Name} text=${name || id} />`;
  if (!value) return error && html`<${Dialog} title=${title} onClose=${onClose}><${Problem} error=${error} /><//>`;
  const [policies, groups, details] = value;
  const confirm = async (/** @type {ReturnType<typeof buildAttachments>} */ { attach, join }) => {
    if (id === me.id && includesDenial({ policies, groups }, attach, join) && !(await confirmDenial())) return false;
    const usesName = documentsOf({ policies, groups }, attach, join).some((text) => /aws:username/i.test(text));
    return !usesName || confirmNamesake(name, id);
  };
  const document = (/** @type {any} */ summary, /** @type {string} */ text) =>
    html`<details><summary>${summary}</summary><pre tabindex="0">${indented(text)}</pre></details>`;
  const content = (/** @type {Draft} */ draft) => {
    const { inline = {}, inherits_from: parent, limit } = draft.stored;
    return html`
      <${Choices} legend="Policies" field="policies" items=${policies} draft=${draft} />
      <${Choices} legend="Groups" field="groups" items=${groups} draft=${draft} />
      <${GrantNotice} permissions=${details.permissions} />
      <${KeyWarnings} warnings=${details.warnings} />
      ${parent && html`<p>This key also has the policies of <${NameList} names=${keyNames([parent], keys)} />.</p>`}
      ${Object.entries(inline).map(([name, text]) => document(html`Inline policy <${Name} text=${name} />`, text))}
      ${limit && document("Policy that restricts this key", limit)}
      <p class="hint">
        <a href="#/identity/policies">Manage policies</a> or <a href="#/identity/check?key=${encodeURIComponent(id)}">check the access of this key</a>.
      </p>
    `;
  };
  return html`<${Form}
    title=${title}
    noun="key"
    read=${() => admin("GET", path)}
    fields=${attachedOf}
    build=${buildAttachments}
    confirm=${confirm}
    save=${(/** @type {object} */ change) => admin("POST", path, change).then(onSaved)}
    onClose=${onClose}
  >${content}<//>`;
}

/** Asks before a key gets, or is identified by, a name that another key has.
 * @param {string} name @param {string} [ownId] None for a new key.
 */
export async function confirmNamesake(name, ownId) {
  /** @type {import("./keys.js").Key[]} */
  const keys = await admin("GET", "/v1/keys");
  const fullName = (/** @type {import("./keys.js").Key} */ key) => key.qualified_name ?? key.name;
  const own = keys.find(({ id }) => id === ownId);
  const namesakes = keys.filter((key) => key !== own && !key.role && fullName(key) === (own ? fullName(own) : name));
  if (!name || namesakes.length === 0) return true;
  return confirmed({
    title: "Use the same name for several keys?",
    button: "Use the name anyway",
    body: html`<p>The name <${Name} text=${name} /> is also that of <${NameList} names=${namesakes.map(({ id }) => id)} />.</p>
      <p class="notice warning">
        A policy with a folder for each key gives these keys <strong>the same folder</strong>. A key cannot be renamed, so create one
        with another name unless they belong to the same person.
      </p>`,
  });
}

/** @param {{ warnings: string[] }} props */
export const KeyWarnings = ({ warnings }) =>
  warnings.map((text) => html`<p class="notice warning" role="alert"><${Name} text=${sentence(text)} /></p>`);
