// The default encryption and the policy of a bucket.

import { call, inXml, parse, read } from "../s3.js";
import { Refused } from "../session.js";
import { html, Problem, SaveButton, useAction, useLoad } from "../ui.js";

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

/** @param {{ bucket: string, onSaved: () => void }} props */
export function Policy({ bucket, onSaved }) {
  const { value, error, reload } = useLoad(async () => {
    const text = await load(bucket, "policy");
    return { text: text && JSON.stringify(JSON.parse(text), null, 2) };
  }, [bucket]);
  const { isBusy, isDone, error: failed, act } = useAction();
  if (!value) return html`<${Problem} error=${error} />`;
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    void act(() =>
      save(bucket, "policy", String(form.get("policy")).trim())
        .then(reload)
        .then(onSaved),
    );
  };
  return html`<section class="card whole">
    <h2>Bucket policy</h2>
    <p class="hint">A JSON policy in the AWS format. Save an empty text to delete the policy.</p>
    <form onSubmit=${submit}>
      <textarea name="policy" aria-label="Bucket policy" rows=${value.text ? 14 : 4} spellcheck="false" defaultValue=${value.text}></textarea>
      <${Problem} error=${failed ?? error} />
      <${SaveButton} isBusy=${isBusy} isDone=${isDone} />
    </form>
  </section>`;
}
