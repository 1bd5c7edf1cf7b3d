// The default encryption and the policy of a bucket.

import { call, inXml, parse, read } from "../s3.js";
import { formatJson } from "../text.js";
import { html, Name, Problem, SaveButton, SettingCard, useAction, useLoad } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { nullOn } from "../versions.js";
import { TemplateDialog } from "./templates.js";

/** @typedef {import("../configuration.js").Configuration} Configuration */

const ENCRYPTION = { encryption: "" };

/** @param {{ bucket: import("../main.js").MyBucket, configuration: Configuration }} props */
export const Encryption = ({ bucket, configuration }) =>
  bucket.owns
    ? html`<${EncryptionForm} bucket=${bucket.name} blocksCustomerKeys=${configuration.blocks_customer_keys} />`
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

/** @param {{ bucket: string, blocksCustomerKeys: boolean }} props */
function EncryptionForm({ bucket, blocksCustomerKeys }) {
  const { value, error, reload } = useLoad(async () => {
    const response = await call("GET", `/${bucket}`, { query: ENCRYPTION }).catch(nullOn(404));
    const rule = parse(response?.text ?? "");
    return { isOn: read(rule, "SSEAlgorithm") !== "", key: read(rule, "KMSMasterKeyID") };
  }, [bucket]);
  const save = (/** @type {string} */ body) =>
    call(body ? "PUT" : "DELETE", `/${bucket}`, { query: ENCRYPTION, body }).then(reload);
  const { isBusy, isDone, error: failed, act } = useAction();
  if (!value) return html`<${SettingCard} title="Encryption" error=${error}><${Problem} error=${error} /><//>`;
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const key = inXml(String(form.get("key")).trim());
    const how = key
      ? `<SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>${key}</KMSMasterKeyID>`
      : "<SSEAlgorithm>AES256</SSEAlgorithm>";
    const rule = `<Rule><ApplyServerSideEncryptionByDefault>${how}</ApplyServerSideEncryptionByDefault></Rule>`;
    const body = `<ServerSideEncryptionConfiguration>${rule}</ServerSideEncryptionConfiguration>`;
    void act(() => save(body));
  };
  const tag = value.isOn && html`<span class="tag">enabled</span>`;
  return html`<${SettingCard} title="Encryption" tag=${tag} isInUse=${value.isOn || blocksCustomerKeys} error=${failed ?? error}>
    <p class="hint">Encrypts new objects at rest. Existing objects are not changed.</p>
    <form onSubmit=${submit}>
      <label>Encryption key <input name="key" placeholder="default key" defaultValue=${value.key} /></label>
      <${Problem} error=${failed ?? error} />
      <div class="row">
        <${SaveButton} isBusy=${isBusy} isDone=${isDone} label=${value.isOn ? "Save" : "Enable encryption"} />
        ${
          value.isOn &&
          html`<button type="button" disabled=${isBusy} onClick=${() => act(() => save(""))}>
            Disable
          </button>`
        }
      </div>
    </form>
  <//>`;
}

/** The statements of the saved policy that protect less than they appear to. @param {{ warnings: string[] }} props */
export const PolicyWarnings = ({ warnings }) =>
  warnings.map((warning) => html`<p class="notice warning">Bucket policy: ${warning}.</p>`);

/** @param {{ bucket: import("./buckets.js").BucketDetails, stored: import("../configuration.js").Document }} props */
export function Policy({ bucket: { name: bucket, policy_warnings: warnings }, stored }) {
  const savedText = stored.text && formatJson(stored.text);
  const [draft, setDraft] = useState(/** @type {string | null} */ (null));
  const [isChoosing, setChoosing] = useState(false);
  const { isBusy, isDone, error, act } = useAction();
  const text = draft ?? savedText;
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    void act(async () => {
      await stored.save(text.trim());
      setDraft((latest) => (latest === draft ? null : latest));
    });
  };
  const tag = text !== savedText && html`<span class="tag warning">not saved</span>`;
  return html`<${SettingCard} title="Bucket policy" tag=${tag} isInUse=${savedText !== ""} error=${error}>
    <p class="hint">A JSON policy in the AWS format. Save an empty text to delete the policy.</p>
    <${PolicyWarnings} warnings=${warnings} />
    <form onSubmit=${submit}>
      <textarea aria-label="Bucket policy" rows=${text ? 14 : 4} spellcheck="false" value=${text} onInput=${(/** @type {any} */ { target }) => setDraft(target.value)}></textarea>
      <${Problem} error=${error} />
      <div class="row">
        <${SaveButton} isBusy=${isBusy} isDone=${isDone && draft === null} />
        <span class="push"></span>
        <button type="button" onClick=${() => setChoosing(true)}>Add from a template…</button>
      </div>
    </form>
    ${isChoosing && html`<${TemplateDialog} bucket=${bucket} policy=${text} onChange=${setDraft} onClose=${() => setChoosing(false)} />`}
  <//>`;
}
