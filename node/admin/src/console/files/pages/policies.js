// Identity policies, which apply to the keys, roles and groups that they are attached to.

import { Form } from "../form.js";
import { parseFolderPattern, Reading } from "../input.js";
import { admin } from "../session.js";
import { formatJson, sentence } from "../text.js";
import { html, Name, Problem, useDialog, useLoad } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { EntityTable, entityForm, keyNames, NameField, NameList, pathOf, RemoveDialog } from "./entities.js";
import { confirmDenial, hasDenial, ownGroups } from "./lockout.js";

/**
 * @typedef {import("../form.js").Draft} Draft
 * @typedef {import("./identity.js").Policy} Policy
 * @typedef {object[] | ((bucket: string, prefix: string) => object[])} Example Statements, which can depend on the user's choice.
 */

const READ = ["s3:GetObject", "s3:GetObjectTagging"];
const WRITE = ["s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"];
const HOME = `\${aws:username}/*`;

/** @param {string[]} Action @param {string} resource @param {object} [Condition] */
const allow = (Action, resource, Condition) => ({
  Effect: "Allow",
  Action,
  Resource: `arn:aws:s3:::${resource}`,
  Condition,
});

/** Access to the keys that match `pattern`. @param {string[]} actions @param {string} bucket @param {string} pattern */
const access = (actions, bucket, pattern) => [
  allow(["s3:ListBucket"], bucket, pattern === "*" ? undefined : { StringLike: { "s3:prefix": pattern } }),
  allow(actions, `${bucket}/${pattern}`),
];

/** @type {Record<string, Example>} */
const EXAMPLES = {
  "Read one bucket": (bucket, prefix) => access(READ, bucket, `${prefix}*`),
  "Read and write one bucket": (bucket, prefix) => access([...READ, ...WRITE], bucket, `${prefix}*`),
  "A folder for each key or user": (bucket, prefix) => access([...READ, ...WRITE], bucket, prefix + HOME),
};

/** Indents a policy. The editor shows other text as it is, so that it can be repaired. @param {string} text */
export function indented(text) {
  try {
    return formatJson(text);
  } catch {
    return text;
  }
}

/** @param {object[]} Statement */
export const policyText = (Statement) => JSON.stringify({ Version: "2012-10-17", Statement }, null, 2);

/** The policy of an example. It is empty while the prefix is invalid, so that it cannot be saved.
 * @param {Exclude<Example, object[]>} example @param {string} bucket @param {string} folder
 */
function exampleText(example, bucket, folder) {
  try {
    return policyText(example(bucket, parseFolderPattern(folder)));
  } catch {
    return "";
  }
}

/** A text area for a policy, with examples that replace its content until the user edits it.
 * @param {{ label: string, draft: Draft, name: string, examples: Record<string, Example>, rows: number }} props
 */
export function PolicyField({ label, draft, name, examples, rows }) {
  const setText = (/** @type {string} */ text) => draft.set({ [name]: text });
  const [choice, setChoice] = useState({ title: "", bucket: "", folder: "" });
  const choose = (/** @type {Partial<typeof choice>} */ change) => {
    const { title, bucket, folder } = { ...choice, ...change };
    setChoice({ title, bucket, folder });
    const example = examples[title];
    if (typeof example === "function") setText(bucket ? exampleText(example, bucket, folder) : "");
    else if (example) setText(policyText(example));
  };
  const edit = (/** @type {any} */ { target }) => {
    setText(target.value);
    setChoice({ ...choice, title: "" });
  };
  return html`
    ${
      !draft.stored &&
      html`<label>
        Start from an example
        <select value=${choice.title} onChange=${(/** @type {any} */ { target }) => choose({ title: target.value })}>
          <option value="">none</option>
          ${Object.keys(examples).map((title) => html`<option key=${title} value=${title}>${title}</option>`)}
        </select>
      </label>`
    }
    ${typeof examples[choice.title] === "function" && html`<${ScopeFields} ...${choice} onChange=${choose} />`}
    <label>
      ${label}
      <textarea ...${draft.field(name)} required rows=${rows} spellcheck="false" onInput=${edit}></textarea>
    </label>
  `;
}

/** @param {{ bucket: string, folder: string, onChange: (change: { bucket?: string, folder?: string }) => void }} props */
function ScopeFields({ bucket, folder, onChange }) {
  /** @type {import("../ui.js").Loaded<{ name: string }[]>} */
  const { value: buckets, error } = useLoad(() => admin("GET", "/v1/buckets"), []);
  return html`<div class="columns">
      <label>
        Bucket
        <select required value=${bucket} onChange=${(/** @type {any} */ { target }) => onChange({ bucket: target.value })}>
          <option value="">${buckets?.length === 0 ? "create a bucket first" : "choose a bucket"}</option>
          ${buckets?.map(({ name }) => html`<option key=${name} value=${name}>${name}</option>`)}
        </select>
      </label>
      <label>
        Prefix, such as photos/2026/
        <input value=${folder} placeholder="the whole bucket" spellcheck="false" autocapitalize="off" onInput=${(/** @type {any} */ { target }) => onChange({ folder: target.value })} />
      </label>
    </div>
    <${Reading} as="folder" text=${folder} />
    <${Problem} error=${error} />`;
}

/** @param {import("./identity.js").TabProps} props */
export function Policies({ me, directory, change }) {
  const { policies, keys } = directory;
  const { dialog, open, close } = useDialog();
  const row = (/** @type {Policy} */ policy) => ({
    name: policy.name,
    cells: [
      html`<${Name} text=${policy.name} />
        ${policy.warnings.map((warning) => html`<div class="hint warning"><${Name} text=${sentence(warning)} /></div>`)}`,
      html`<${NameList} names=${policy.groups} />`,
      html`<${NameList} names=${keyNames(policy.keys, keys)} />`,
    ],
    actions: { Edit: () => open({ isEditing: true, policy }), Delete: () => open({ remove: policy.name }) },
  });
  // The text is sent as typed, so that the positions in the parser's errors match the editor.
  const save = (/** @type {string} */ document, /** @type {Draft} */ { values }) =>
    change("POST", pathOf("policies", dialog.policy?.name ?? values.name.trim()), { document });
  const confirm = (/** @type {string} */ document) => {
    const groups = ownGroups(me, directory).filter((name) => dialog.policy?.groups.includes(name));
    const isOwn = dialog.policy?.keys.includes(me.id) || groups.length > 0;
    return !(isOwn && hasDenial(document)) || confirmDenial();
  };
  const remove = async () => {
    const path = pathOf("policies", dialog.remove);
    /** @type {Policy} */
    const policy = await admin("GET", path);
    const users = [...keyNames(policy.keys, keys), ...policy.groups];
    if (users.length > 0) {
      throw new Error(
        `The policy is attached to ${users.join(", ")}. Detach it first, with “Policies…” under Access keys, or with “Edit…” under Groups or Roles.`,
      );
    }
    await change("DELETE", path);
  };
  const content = (/** @type {Draft} */ draft) => html`
    ${!draft.stored && html`<${NameField} draft=${draft} />`}
    <${PolicyField} label="Document, in the JSON format of AWS" draft=${draft} name="document" examples=${EXAMPLES} rows="14" />
  `;
  return html`
    <${EntityTable}
      intro="A policy allows or denies actions. Attach it to access keys, roles or groups."
      noun="policy"
      columns=${["Policy", "Groups", "Keys and roles"]}
      rows=${policies.map(row)}
      onNew=${() => open({ isEditing: true })}
    />
    ${
      dialog.isEditing &&
      html`<${Form}
        ...${entityForm("policies", "policy", dialog.policy?.name, ({ document }) => document)}
        isWide=${true}
        fields=${(/** @type {string | null} */ document) => ({ name: "", document: indented(document ?? "") })}
        build=${(/** @type {Draft} */ { values }) => values.document}
        confirm=${confirm}
        save=${save}
        onClose=${close}
      >${content}<//>`
    }
    ${
      dialog.remove &&
      html`<${RemoveDialog} noun="policy" name=${dialog.remove} save=${remove} onClose=${close}>
        A policy can be deleted only if it is not attached to any key, role or group.
      <//>`
    }
  `;
}
