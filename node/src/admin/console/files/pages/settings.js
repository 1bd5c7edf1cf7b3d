// What a bucket may hold, its website, and its end.

import { call, inXml, parse, read } from "../s3.js";
import { admin, Refused } from "../session.js";
import { bytes, count, parseBytes } from "../text.js";
import { FormDialog, html, Meter, Name, Problem, SaveButton, useAction, useLoad } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { loadVersioning } from "../versions.js";
import { loadBucket } from "./buckets.js";
import { Expiration, VersionExpiration } from "./lifecycle.js";
import { Encryption, Policy } from "./rules.js";
import { ObjectLock, Versioning } from "./versioning.js";

/** @param {import("./bucket.js").BucketProps} props */
export function Settings({ me, bucket, mine, refreshMe }) {
  const [isDeleting, setDeleting] = useState(false);
  // The policy determines what a website publishes.
  const [policyVersion, setPolicyVersion] = useState(0);
  const {
    value: versioning,
    error,
    reload,
  } = useLoad(async () => (mine.owns ? loadVersioning(bucket) : null), [bucket, mine.owns]);
  const isVersioned = Boolean(versioning?.status);
  const remove = async () => {
    await (mine.owns ? call("DELETE", `/${bucket}`) : admin("DELETE", `/v1/buckets/${bucket}`));
    location.hash = "/buckets";
    await refreshMe();
  };
  return html`<div class="cards">
    ${me.operator && html`<${Quota} bucket=${bucket} isVersioned=${isVersioned} />`}
    <${Problem} error=${error} />
    ${
      versioning &&
      html`<${Versioning} bucket=${bucket} versioning=${versioning} reload=${reload} />
        <${ObjectLock} bucket=${bucket} versioning=${versioning} reload=${reload} />`
    }
    ${mine.owns && html`<${Expiration} bucket=${bucket} isVersioned=${isVersioned} />`}
    ${isVersioned && html`<${VersionExpiration} bucket=${bucket} />`}
    ${mine.owns && html`<${Website} bucket=${bucket} policyVersion=${policyVersion} /><${Encryption} bucket=${bucket} />`}
    <section class="card">
      <h2>Delete bucket</h2>
      <p class="hint">The bucket must be empty. Incomplete multipart uploads are aborted.</p>
      ${
        isVersioned &&
        html`<p class="hint">
          Noncurrent versions and delete markers also count. To remove them, turn on “Show deleted objects”, select
          everything, and delete all versions permanently.
        </p>`
      }
      <button type="button" class="danger" onClick=${() => setDeleting(true)}>Delete…</button>
    </section>
    ${mine.owns && html`<${Policy} bucket=${bucket} onSaved=${() => setPolicyVersion(policyVersion + 1)} />`}
    ${
      isDeleting &&
      html`<${FormDialog}
        title=${html`Delete <${Name} text=${bucket} />?`}
        button="Delete"
        isDanger=${true}
        save=${remove}
        onClose=${() => setDeleting(false)}
      >
        <p>The bucket name becomes available to other users.</p>
      <//>`
    }
  </div>`;
}

/** @param {{ bucket: string, isVersioned: boolean }} props */
function Quota({ bucket, isVersioned }) {
  const { value, error, reload } = useLoad(() => loadBucket(bucket), [bucket]);
  const { isBusy, isDone, error: failed, act } = useAction();
  if (!value?.quota) return html`<${Problem} error=${error} />`;
  const { usage, quota } = value;
  const limit = quota.bytes ? bytes(quota.bytes) : "";
  const save = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const [size, objects] = [String(form.get("bytes")).trim(), String(form.get("objects")).trim()];
    void act(async () => {
      // It is shown rounded.
      const most = size === limit ? quota.bytes : parseBytes(size);
      if (size && most === null) throw new Error("Enter a size such as 500 GiB, or leave the field empty.");
      await admin("POST", `/v1/buckets/${bucket}/quota`, { bytes: most, objects: objects ? Number(objects) : null });
      await reload();
    });
  };
  return html`<section class="card">
    <h2>Usage and quota</h2>
    ${usage && html`<p class="figure">${bytes(usage.bytes)}</p><p class="hint">${count(usage.objects)} objects${isVersioned && ", including noncurrent versions"}</p>`}
    ${usage && quota.bytes && html`<${Meter} label="Quota usage" used=${usage.bytes} of=${quota.bytes} />`}
    <form onSubmit=${save}>
      <label>Maximum size <input name="bytes" placeholder="no limit" defaultValue=${limit} /></label>
      <label>Maximum number of objects <input name="objects" type="number" min="0" placeholder="no limit" defaultValue=${quota.objects ?? ""} /></label>
      <${Problem} error=${failed ?? error} />
      <${SaveButton} isBusy=${isBusy} isDone=${isDone} />
    </form>
  </section>`;
}

/** What the website of a bucket publishes. It is loaded whenever it is shown. @param {{ bucket: string }} props */
function WebsiteScope({ bucket }) {
  const { value, error } = useLoad(() => loadBucket(bucket), [bucket]);
  if (!value) return html`<${Problem} error=${error} />`;
  if (value.blocks_public_access) {
    return html`<p class="notice">Public access to this bucket is blocked, so a website serves nothing until you unblock it.</p>`;
  }
  return value.website_scope === "policy"
    ? html`<p class="notice">
        The bucket policy grants anonymous reads, so a website serves only the objects that the policy grants. If you remove
        that grant, the website publishes the whole bucket.
      </p>`
    : html`<p class="notice warning">
        A website publishes <strong>every object in this bucket</strong> to anyone, without an access key. To publish only
        some objects, first add a bucket policy that grants anonymous reads of those objects.
      </p>`;
}

/** @param {{ bucket: string, policyVersion: number }} props */
function Website({ bucket, policyVersion }) {
  const [unconfirmed, setUnconfirmed] = useState("");
  const query = { website: "" };
  const { value, error, reload } = useLoad(async () => {
    try {
      const xml = parse((await call("GET", `/${bucket}`, { query })).text);
      return { isOn: true, index: read(xml, "IndexDocument > Suffix"), error: read(xml, "ErrorDocument > Key") };
    } catch (error) {
      if (error instanceof Refused && error.status === 404) return { isOn: false, index: "index.html", error: "" };
      throw error;
    }
  }, [bucket]);
  const { isBusy, isDone, error: failed, act } = useAction();
  if (!value) return html`<${Problem} error=${error} />`;
  const put = (/** @type {string} */ body) => call("PUT", `/${bucket}`, { query, body }).then(reload);
  const save = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const text = (/** @type {string} */ name) => inXml(String(form.get(name)).trim());
    const page = text("error") && `<ErrorDocument><Key>${text("error")}</Key></ErrorDocument>`;
    const body = `<WebsiteConfiguration><IndexDocument><Suffix>${text("index")}</Suffix></IndexDocument>${page}</WebsiteConfiguration>`;
    if (value.isOn) void act(() => put(body));
    else setUnconfirmed(body);
  };
  return html`<section class="card">
    <h2>Website hosting ${value.isOn && html`<span class="tag">enabled</span>`}</h2>
    <${WebsiteScope} key=${policyVersion} bucket=${bucket} />
    ${
      unconfirmed &&
      html`<${FormDialog} title="Enable website hosting?" button="Enable" save=${() => put(unconfirmed)} onClose=${() => setUnconfirmed("")}>
        <${WebsiteScope} bucket=${bucket} />
      <//>`
    }
    <form onSubmit=${save}>
      <label>Index document <input name="index" required defaultValue=${value.index} /></label>
      <label>Error document <input name="error" defaultValue=${value.error} placeholder="none" /></label>
      <${Problem} error=${failed ?? error} />
      <div class="row">
        <${SaveButton} isBusy=${isBusy} isDone=${isDone} label=${value.isOn ? "Save" : "Enable website…"} />
        ${
          value.isOn &&
          html`<button type="button" disabled=${isBusy} onClick=${() => act(() => call("DELETE", `/${bucket}`, { query }).then(reload))}>
            Disable
          </button>`
        }
      </div>
    </form>
  </section>`;
}
