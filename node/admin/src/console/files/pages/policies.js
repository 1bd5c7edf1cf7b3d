// Identity policies, which apply to the keys, roles and groups that they are attached to.

import { formatJson, sentence } from "../text.js";
import { FormDialog, html, Name, useDialog } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { EntityTable, editTitle, keyNames, NameField, NameList, pathOf, RemoveDialog, unusedName } from "./entities.js";

/** @typedef {import("./identity.js").Policy} Policy */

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

/** @type {Record<string, object[]>} */
const EXAMPLES = {
  "Read one bucket": [allow(["s3:ListBucket"], "BUCKET"), allow(READ, "BUCKET/*")],
  "Read and write one bucket": [allow(["s3:ListBucket"], "BUCKET"), allow([...READ, ...WRITE], "BUCKET/*")],
  "A folder for each key or user": [
    allow(["s3:ListBucket"], "home", { StringLike: { "s3:prefix": HOME } }),
    allow([...READ, ...WRITE], `home/${HOME}`),
  ],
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

/** A text area for a policy, with examples that replace its content.
 * @param {{ label: string, initial: string, examples: Record<string, object[]>, rows: number }} props
 */
export function PolicyField({ label, initial, examples, rows }) {
  const [text, setText] = useState(() => indented(initial));
  const choose = (/** @type {any} */ { target }) => {
    const statements = examples[target.value];
    if (statements) setText(policyText(statements));
  };
  return html`
    ${
      !initial &&
      html`<label>
        Start from an example
        <select onChange=${choose}>
          <option value="">none</option>
          ${Object.keys(examples).map((title) => html`<option key=${title} value=${title}>${title}</option>`)}
        </select>
      </label>`
    }
    <label>
      ${label}
      <textarea name="document" required rows=${rows} spellcheck="false" value=${text} onInput=${(/** @type {any} */ { target }) => setText(target.value)}></textarea>
    </label>
  `;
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
