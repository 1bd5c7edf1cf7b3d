// Identity policies, which apply to the keys, roles and groups that they are attached to.

import { admin } from "../session.js";
import { formatJson, literalPattern, sentence } from "../text.js";
import { FormDialog, html, Name, Problem, useDialog, useLoad } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { EntityTable, editTitle, keyNames, NameField, NameList, pathOf, RemoveDialog, unusedName } from "./entities.js";

/**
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

/** Without the slash, `photos` would also match `photos-private/`. @param {string} folder */
const prefixOf = (folder) => literalPattern(folder && !folder.endsWith("/") ? `${folder}/` : folder);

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

/** A text area for a policy, with examples that replace its content until the user edits it.
 * @param {{ label: string, initial: string, examples: Record<string, Example>, rows: number }} props
 */
export function PolicyField({ label, initial, examples, rows }) {
  const [text, setText] = useState(() => indented(initial));
  const [choice, setChoice] = useState({ title: "", bucket: "", folder: "" });
  const choose = (/** @type {Partial<typeof choice>} */ change) => {
    const { title, bucket, folder } = { ...choice, ...change };
    setChoice({ title, bucket, folder });
    const example = examples[title];
    if (typeof example === "function") setText(bucket ? policyText(example(bucket, prefixOf(folder))) : "");
    else if (example) setText(policyText(example));
  };
  const edit = (/** @type {any} */ { target }) => {
    setText(target.value);
    setChoice({ ...choice, title: "" });
  };
  return html`
    ${
      !initial &&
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
      <textarea name="document" required rows=${rows} spellcheck="false" value=${text} onInput=${edit}></textarea>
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
    <${Problem} error=${error} />`;
}

/** @param {import("./identity.js").TabProps} props */
export function Policies({ directory: { policies, keys }, change }) {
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
  const save = async (/** @type {FormData} */ form) => {
    const name = dialog.policy?.name ?? unusedName(form, policies);
    // The text is sent as typed, so that the positions in the parser's errors match the editor. Forms turn line breaks into CRLF.
    await change("POST", pathOf("policies", name), { document: String(form.get("document")).replaceAll("\r\n", "\n") });
  };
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
      html`<${FormDialog} title=${editTitle("policy", dialog.policy)} button="Save" isWide=${true} save=${save} onClose=${close}>
        ${!dialog.policy && html`<${NameField} />`}
        <${PolicyField} label="Document, in the JSON format of AWS" initial=${dialog.policy?.document ?? ""} examples=${EXAMPLES} rows="14" />
      <//>`
    }
    ${
      dialog.remove &&
      html`<${RemoveDialog} noun="policy" name=${dialog.remove} save=${() => change("DELETE", pathOf("policies", dialog.remove))} onClose=${close}>
        A policy can be deleted only if it is not attached to any key, role or group.
      <//>`
    }
  `;
}
