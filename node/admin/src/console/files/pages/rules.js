// The default encryption and the policy of a bucket.

import { confirmed } from "../confirm.js";
import { checkUnchanged, Form } from "../form.js";
import { textElement, withChildren } from "../ruleset.js";
import { call, parse, read } from "../s3.js";
import { Refused } from "../session.js";
import { formatJson } from "../text.js";
import { html, Name, Problem, SettingCard, useAction, useDialog, useLoad } from "../ui.js";
import { nullOn } from "../versions.js";
import { TemplateDialog } from "./templates.js";

/**
 * @typedef {import("../configuration.js").Configuration} Configuration
 * @typedef {import("../form.js").Draft} Draft
 */

const ENCRYPTION = { encryption: "" };
const METHOD = "ApplyServerSideEncryptionByDefault";

/** @param {{ bucket: import("../main.js").MyBucket, configuration: Configuration, onSaved: () => Promise<void> }} props */
export const Encryption = ({ bucket, configuration, onSaved }) =>
  bucket.owns
    ? html`<${EncryptionForm} bucket=${bucket.name} configuration=${configuration} onSaved=${onSaved} />`
    : html`<${EncryptionSummary} configuration=${configuration} />`;

/** @param {{ configuration: Configuration }} props */
const EncryptionSummary = ({ configuration: { encryption, blocks_customer_keys: blocksCustomerKeys } }) =>
  html`<${SettingCard} title="Encryption" tag=${encryption && html`<span class="tag">enabled</span>`} isInUse=${Boolean(encryption) || blocksCustomerKeys}>
    <p>
      ${encryption ? html`New objects are encrypted with <${Name} text=${encryption} />.` : "This bucket has no default encryption. The default of the nodes applies, if they have one."}
      ${blocksCustomerKeys && " Customer-provided keys (SSE-C) are rejected."}
    </p>
    <p class="hint">Only the bucket's owner can change its encryption.</p>
  <//>`;

/** An encryption configuration with another method. It keeps the bucket key and the blocked types.
 * @param {string} text @param {string} method The XML content of the method; empty for none.
 */
function withMethod(text, method) {
  const replacement = { [METHOD]: method && `<${METHOD}>${method}</${METHOD}>` };
  const rule = withChildren("Rule", parse(text).querySelector("Rule"), replacement);
  return `<ServerSideEncryptionConfiguration>${rule}</ServerSideEncryptionConfiguration>`;
}

/** @param {Draft} draft */
function buildEncryption({ stored, values }) {
  const key = values.key.trim();
  const algorithm = key ? "aws:kms" : read(parse(stored), "SSEAlgorithm") || "AES256";
  return withMethod(stored, textElement("SSEAlgorithm", algorithm) + textElement("KMSMasterKeyID", key));
}

/** @param {{ bucket: string, configuration: Configuration, onSaved: () => Promise<void> }} props */
function EncryptionForm({ bucket, configuration, onSaved }) {
  const load = async () => (await call("GET", `/${bucket}`, { query: ENCRYPTION }).catch(nullOn(404)))?.text ?? "";
  const { value: text, error, reload } = useLoad(load, [bucket]);
  const { isBusy, error: failed, act } = useAction();
  if (text === null) return html`<${SettingCard} title="Encryption" error=${error}><${Problem} error=${error} /><//>`;
  const xml = parse(text);
  const algorithm = read(xml, "SSEAlgorithm");
  const blocksCustomerKeys = read(xml, "BlockedEncryptionTypes").includes("SSE-C");
  const save = async (/** @type {string} */ body) => {
    const headers = { "x-trellis-verify-key": "true" };
    await call(body ? "PUT" : "DELETE", `/${bucket}`, { query: ENCRYPTION, headers, body }).catch((error) => {
      if (!(error instanceof Refused && error.code.includes("NotFoundException"))) throw error;
      throw new Error(`${error.message}. Leave the field empty for the default key, or ask an operator for a key.`);
    });
    await Promise.all([reload(), onSaved()]);
  };
  const disable = async (/** @type {() => void} */ discardEdits) => {
    const body = html`<p>New objects are stored <strong>unencrypted</strong>, unless the upload or the default of the nodes asks for encryption. Existing objects stay encrypted.</p>`;
    if (!(await confirmed({ title: "Disable default encryption?", button: "Disable", body }))) return;
    checkUnchanged(text, await load(), "setting");
    await save(blocksCustomerKeys ? withMethod(text, "") : "");
    discardEdits();
  };
  const actions = (/** @type {Draft} */ _, /** @type {() => void} */ discardEdits) =>
    configuration.encryption &&
    html`<button type="button" disabled=${isBusy} onClick=${() => act(() => disable(discardEdits))}>Disable…</button>`;
  const facts = [
    algorithm &&
      `New objects are encrypted with ${algorithm}${configuration.encryption ? "" : ", the nodes' default"}.`,
    read(xml, "BucketKeyEnabled") === "true" && "The bucket key is enabled.",
    blocksCustomerKeys && "Customer-provided keys (SSE-C) are rejected.",
  ].filter(Boolean);
  const tag = algorithm && html`<span class="tag">enabled</span>`;
  return html`<${SettingCard} title="Encryption" tag=${tag} isInUse=${facts.length > 0} error=${failed ?? error}>
    <p class="hint">Encrypts new objects at rest. Existing objects are not changed.</p>
    ${facts.length > 0 && html`<p>${facts.join(" ")}</p>`}
    <${Form}
      stored=${text}
      read=${load}
      isNew=${!algorithm}
      fields=${(/** @type {string} */ text) => ({ key: read(parse(text), "KMSMasterKeyID") })}
      build=${buildEncryption}
      save=${save}
      button=${algorithm ? "Save" : "Enable encryption"}
      actions=${actions}
    >
      ${(/** @type {Draft} */ { field }) => html`<label>Encryption key <input ...${field("key")} placeholder="default key" /></label>`}
    <//>
    <${Problem} error=${failed ?? error} />
  <//>`;
}

/** The statements of the saved policy that protect less than they appear to. @param {{ warnings: string[] }} props */
export const PolicyWarnings = ({ warnings }) =>
  warnings.map((warning) => html`<p class="notice warning">Bucket policy: ${warning}.</p>`);

/** @param {{ bucket: import("./buckets.js").BucketDetails, stored: import("../configuration.js").Document }} props */
export function Policy({ bucket: { name: bucket, policy_warnings: warnings }, stored }) {
  const { dialog, open, close } = useDialog();
  const editor = (/** @type {Draft} */ { field, values }) =>
    html`<textarea ...${field("policy")} aria-label="Bucket policy" rows=${values.policy ? 14 : 4} spellcheck="false"></textarea>`;
  const actions = (/** @type {Draft} */ draft) => html`<span class="push"></span>
    <button type="button" onClick=${() => open({ draft })}>Add from a template…</button>`;
  const insert = (/** @type {string} */ policy) => dialog.draft.set({ policy });
  return html`<${SettingCard} title="Bucket policy" isInUse=${stored.text !== ""}>
    <p class="hint">A JSON policy in the AWS format. Save an empty text to delete the policy.</p>
    <${PolicyWarnings} warnings=${warnings} />
    <${Form}
      stored=${stored.text}
      read=${stored.read}
      noun="policy"
      fields=${(/** @type {string} */ text) => ({ policy: text && formatJson(text) })}
      build=${(/** @type {Draft} */ { values }) => values.policy.trim()}
      save=${stored.save}
      actions=${actions}
    >${editor}<//>
    ${dialog.draft && html`<${TemplateDialog} bucket=${bucket} policy=${dialog.draft.values.policy} onChange=${insert} onClose=${close} />`}
  <//>`;
}
