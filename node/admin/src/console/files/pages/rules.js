// The default encryption and the policy of a bucket.

import { call, inXml, parse, read } from "../s3.js";
import { Refused } from "../session.js";
import { formatJson } from "../text.js";
import { html, Problem, SaveButton, useAction, useLoad } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { TemplateDialog } from "./templates.js";

/** A document that a bucket may have or not. @param {string} bucket @param {string} name */
async function load(bucket, name) {
  try {
    return (await call("GET", `/${bucket}`, { query: { [name]: "" } })).text;
  } catch (error) {
    if (error instanceof Refused && error.status === 404) return "";
    throw error;
  }
}

/** Replaces such a document; an empty text takes it away. @param {string} bucket @param {string} name @param {string} body */
const save = (bucket, name, body) => call(body ? "PUT" : "DELETE", `/${bucket}`, { query: { [name]: "" }, body });

/** @param {{ bucket: string }} props */
export function Encryption({ bucket }) {
  const { value, error, reload } = useLoad(async () => {
    const rule = parse(await load(bucket, "encryption"));
    return { isOn: read(rule, "SSEAlgorithm") !== "", key: read(rule, "KMSMasterKeyID") };
  }, [bucket]);
  const { isBusy, isDone, error: failed, act } = useAction();
  if (!value) return html`<${Problem} error=${error} />`;
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const key = inXml(String(form.get("key")).trim());
    const how = key
      ? `<SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>${key}</KMSMasterKeyID>`
      : "<SSEAlgorithm>AES256</SSEAlgorithm>";
    const rule = `<Rule><ApplyServerSideEncryptionByDefault>${how}</ApplyServerSideEncryptionByDefault></Rule>`;
    const body = `<ServerSideEncryptionConfiguration>${rule}</ServerSideEncryptionConfiguration>`;
    void act(() => save(bucket, "encryption", body).then(reload));
  };
  return html`<section class="card">
    <h2>Encryption ${value.isOn && html`<span class="tag">enabled</span>`}</h2>
    <p class="hint">Encrypts new objects at rest. Existing objects are not changed.</p>
    <form onSubmit=${submit}>
      <label>Encryption key <input name="key" placeholder="default key" defaultValue=${value.key} /></label>
      <${Problem} error=${failed ?? error} />
      <div class="row">
        <${SaveButton} isBusy=${isBusy} isDone=${isDone} label=${value.isOn ? "Save" : "Enable encryption"} />
        ${
          value.isOn &&
          html`<button type="button" disabled=${isBusy} onClick=${() => act(() => save(bucket, "encryption", "").then(reload))}>
            Disable
          </button>`
        }
      </div>
    </form>
  </section>`;
}

/** The statements of the saved policy that protect less than they appear to. @param {{ warnings: string[] }} props */
export const PolicyWarnings = ({ warnings }) =>
  warnings.map((warning) => html`<p class="notice warning">Bucket policy: ${warning}.</p>`);

/** @param {{ bucket: string, warnings: string[], onSaved: () => void }} props */
export function Policy({ bucket, warnings, onSaved }) {
  const { value, error, reload } = useLoad(async () => {
    const text = await load(bucket, "policy");
    return { text: text && formatJson(text) };
  }, [bucket]);
  const [draft, setDraft] = useState(/** @type {string | null} */ (null));
  const [isChoosing, setChoosing] = useState(false);
  const { isBusy, isDone, error: failed, act } = useAction();
  if (!value) return html`<${Problem} error=${error} />`;
  const text = draft ?? value.text;
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    void act(async () => {
      await save(bucket, "policy", text.trim());
      await reload();
      setDraft((latest) => (latest === draft ? null : latest));
      onSaved();
    });
  };
  return html`<section class="card whole">
    <div class="row">
      <h2>Bucket policy ${text !== value.text && html`<span class="tag warning">not saved</span>`}</h2>
      <span class="push"></span>
      <button type="button" onClick=${() => setChoosing(true)}>Add from a template…</button>
    </div>
    <p class="hint">A JSON policy in the AWS format. Save an empty text to delete the policy.</p>
    <${PolicyWarnings} warnings=${warnings} />
    <form onSubmit=${submit}>
      <textarea aria-label="Bucket policy" rows=${text ? 14 : 4} spellcheck="false" value=${text} onInput=${(/** @type {any} */ { target }) => setDraft(target.value)}></textarea>
      <${Problem} error=${failed ?? error} />
      <${SaveButton} isBusy=${isBusy} isDone=${isDone && draft === null} />
    </form>
    ${isChoosing && html`<${TemplateDialog} bucket=${bucket} policy=${text} onChange=${setDraft} onClose=${() => setChoosing(false)} />`}
  </section>`;
}
