// Templates for common statements of a bucket policy.

import { parseFolderPattern, Reading } from "../input.js";
import { formatJson } from "../text.js";
import { FormDialog, html } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";

/**
 * @typedef {{ bucket: string, objects: string, prefix: string, key: string, networks: string[] }} Values `bucket` and `objects`
 *   are ARNs, and `prefix` is a pattern.
 * @typedef {{ title: string, effect: string, fields: string[], statements: (values: Values) => object[] }} Template
 */

/** @param {unknown} Principal @param {string | string[]} Action @param {string | string[]} Resource @param {object} [Condition] */
const allow = (Principal, Action, Resource, Condition) => ({ Effect: "Allow", Principal, Action, Resource, Condition });

/** @param {string | string[]} Action @param {string | string[]} Resource @param {object} [Condition] */
const deny = (Action, Resource, Condition) => ({ ...allow("*", Action, Resource, Condition), Effect: "Deny" });

/** @param {unknown} principal @param {Values} values */
const readAndList = (principal, { bucket, objects, prefix }) => [
  allow(principal, "s3:GetObject", objects),
  allow(principal, "s3:ListBucket", bucket, prefix === "*" ? undefined : { StringLike: { "s3:prefix": prefix } }),
];

/** @type {[Template, ...Template[]]} */
const TEMPLATES = [
  {
    title: "Public read",
    effect: "Anyone can read these objects without an access key, but cannot list them.",
    fields: ["prefix"],
    statements: ({ objects }) => [allow("*", "s3:GetObject", objects)],
  },
  {
    title: "Public read and list",
    effect: "Anyone can list and read these objects without an access key.",
    fields: ["prefix"],
    statements: (values) => readAndList("*", values),
  },
  {
    title: "Read access for one key",
    effect: "The access key can list and read these objects.",
    fields: ["key", "prefix"],
    statements: (values) => readAndList({ AWS: values.key }, values),
  },
  {
    title: "Upload access for one key",
    effect: "The access key can create and overwrite these objects.",
    fields: ["key", "prefix"],
    statements: ({ key, objects }) => [allow({ AWS: key }, ["s3:PutObject", "s3:AbortMultipartUpload"], objects)],
  },
  {
    title: "Deny deletion",
    effect: "No access key can delete these objects, including yours. They can still be overwritten, and can expire.",
    fields: ["prefix"],
    statements: ({ objects }) => [deny(["s3:DeleteObject", "s3:DeleteObjectVersion"], objects)],
  },
  {
    title: "Require TLS",
    effect: "Requests without TLS are denied, including those of this console. The owner can always change the policy.",
    fields: [],
    statements: ({ bucket, objects }) => [
      deny("s3:*", [bucket, objects], { Bool: { "aws:SecureTransport": "false" } }),
    ],
  },
  {
    title: "Restrict to networks",
    effect: "Requests from all other addresses are denied, including yours. The owner can always change the policy.",
    fields: ["networks"],
    statements: ({ bucket, objects, networks }) => [
      deny("s3:*", [bucket, objects], { NotIpAddress: { "aws:SourceIp": networks } }),
    ],
  },
];

/** Appends statements to the text of a policy, which may be empty. @param {string} text @param {object[]} statements */
function withStatements(text, statements) {
  const append = (/** @type {any} */ policy) => {
    const Statement = [policy?.Statement ?? [], statements].flat();
    return { Version: "2012-10-17", ...policy, Statement };
  };
  try {
    return formatJson(text.trim() || "{}", append);
  } catch (error) {
    throw new Error(
      `The policy in the editor is not valid JSON. Correct it first: ${/** @type {Error} */ (error).message}`,
    );
  }
}

/** Adds a template to the `policy` in the editor; it saves nothing.
 * @param {{ bucket: string, policy: string, onChange: (policy: string) => void, onClose: () => void }} props
 */
export function TemplateDialog({ bucket, policy, onChange, onClose }) {
  const [template, setTemplate] = useState(TEMPLATES[0]);
  const [folder, setFolder] = useState("");
  const insert = async (/** @type {FormData} */ form) => {
    const text = (/** @type {string} */ name) => String(form.get(name) ?? "");
    const prefix = `${parseFolderPattern(text("prefix"))}*`;
    const arn = `arn:aws:s3:::${bucket}`;
    const networks = text("networks").match(/[^\s,]+/g) ?? [];
    const values = { bucket: arn, objects: `${arn}/${prefix}`, prefix, key: text("key").trim(), networks };
    onChange(withStatements(policy, template.statements(values)));
  };
  const has = (/** @type {string} */ field) => template.fields.includes(field);
  return html`<${FormDialog} title="Add from a template" button="Add to policy" save=${insert} onClose=${onClose}>
    <label>
      Template
      <select autofocus onChange=${(/** @type {any} */ { target }) => setTemplate(TEMPLATES[target.selectedIndex] ?? template)}>
        ${TEMPLATES.map(({ title }) => html`<option key=${title}>${title}</option>`)}
      </select>
    </label>
    ${has("key") && html`<label>Access key ID or name <input name="key" required spellcheck="false" /></label>`}
    ${has("prefix") && html`<label>Key prefix, such as public/ <input name="prefix" placeholder="all objects" spellcheck="false" value=${folder} onInput=${(/** @type {any} */ { target }) => setFolder(target.value)} /></label><${Reading} as="folder" text=${folder} />`}
    ${has("networks") && html`<label>Allowed networks <input name="networks" required placeholder="192.0.2.0/24, 2001:db8::/32" /></label>`}
    <p class="notice">${template.effect}</p>
    <p class="hint">Nothing changes until you save the policy.</p>
  <//>`;
}
