// The website settings of a bucket.

import { serialize } from "../ruleset.js";
import { inXml, isHere, parse, read } from "../s3.js";
import { some } from "../text.js";
import { Checkbox, FormDialog, html, Problem, SaveButton, SettingCard, useAction, useDialog } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";

/** The URLs of a website. A bucket name or alias that is a domain name is also a host name of the website.
 * @param {{ bucket: import("./buckets.js").BucketDetails }} props
 */
function WebsiteUrls({ bucket }) {
  if (!bucket.website_url) {
    return html`<p class="notice warning">
      This node does not serve websites. Set <code>listen</code> in <code>[website]</code> of its configuration, and restart it.
    </p>`;
  }
  const { protocol, port, hostname } = new URL(bucket.website_url);
  const domains = [bucket.name, ...bucket.aliases].filter((name) => name.includes("."));
  const urls = [bucket.website_url, ...domains.map((name) => `${protocol}//${name}${port && `:${port}`}/`)];
  return html`
    <ul class="names" aria-label="Website URLs">
      ${urls.map((url) => html`<li key=${url}><a class="name" href=${url} target="_blank" rel="noreferrer">${url}</a></li>`)}
    </ul>
    ${domains.length > 0 && html`<p class="hint">Each domain needs a DNS record that points to the nodes.</p>`}
    ${
      hostname.endsWith(".localhost") &&
      !isHere(location.href) &&
      html`<p class="hint">
        The first URL works only on the node itself. Add a domain as an alias, or set <code>domain</code> in <code>[website]</code>.
      </p>`
    }
  `;
}

/** What the website of a bucket serves. @param {{ bucket: import("./buckets.js").BucketDetails }} props */
function WebsiteAccess({ bucket }) {
  if (bucket.blocks_public_access) {
    return html`<p class="notice">Public access to this bucket is blocked, so a website serves nothing until you unblock it.</p>`;
  }
  return html`<p class=${bucket.is_public ? "hint" : "notice"}>
    A website serves only the objects that anonymous users can read.${" "}
    ${!bucket.is_public && html`This bucket is private. <a href="#/buckets/${bucket.name}/sharing">Make it public</a>`}
  </p>`;
}

/** The website configuration, or the defaults for a new one. @param {string} text */
function parseWebsite(text) {
  const xml = parse(text);
  return {
    isOn: text !== "",
    index: read(xml, "IndexDocument > Suffix") || "index.html",
    error: read(xml, "ErrorDocument > Key"),
    host: read(xml, "RedirectAllRequestsTo > HostName"),
    protocol: read(xml, "RedirectAllRequestsTo > Protocol"),
    rules: [...xml.querySelectorAll("RoutingRule")].map(serialize),
  };
}

/** @typedef {ReturnType<typeof parseWebsite>} Configuration */

/** An XML element, or nothing if it would be empty. @param {string} name @param {string} content */
const element = (name, content) => content && `<${name}>${content}</${name}>`;

/** @param {FormData} form @param {string[]} rules The routing rules, which have no field in the form. */
function buildConfiguration(form, rules) {
  const field = (/** @type {string} */ tag, /** @type {string} */ name) =>
    element(tag, inXml(String(form.get(name)).trim()));
  const content = form.has("host")
    ? element("RedirectAllRequestsTo", field("HostName", "host") + field("Protocol", "protocol"))
    : element("IndexDocument", field("Suffix", "index")) +
      element("ErrorDocument", field("Key", "error")) +
      element("RoutingRules", rules.join(""));
  return `<WebsiteConfiguration>${content}</WebsiteConfiguration>`;
}

/** @param {{ stored: Configuration }} props */
function Fields({ stored: { index, error, host, protocol, rules } }) {
  const [redirects, setRedirects] = useState(host !== "");
  return html`
    <${Checkbox} label="Redirect all requests to another host" checked=${redirects} onChange=${setRedirects} />
    ${
      redirects
        ? html`<div key="redirect">
            <label>Host name <input name="host" required pattern="[^\\/\\s]+" title="A host name without a scheme or path" placeholder="www.example.org" spellcheck="false" defaultValue=${host} /></label>
            <label>
              Protocol
              <select name="protocol">
                ${["", "https", "http"].map((name) => html`<option value=${name} defaultSelected=${name === protocol}>${name || "same as the request"}</option>`)}
              </select>
            </label>
          </div>`
        : html`<div key="pages">
            <label>Index document <input name="index" required defaultValue=${index} /></label>
            <label>Error document <input name="error" defaultValue=${error} placeholder="none" /></label>
            ${rules.length > 0 && html`<p class="hint">Saving keeps the website's ${some(rules.length, "routing rule")}.</p>`}
          </div>`
    }
  `;
}

/** @param {{ bucket: import("./buckets.js").BucketDetails, stored: import("../configuration.js").Document }} props */
export function Website({ bucket, stored }) {
  const value = parseWebsite(stored.text);
  const { dialog, open, close } = useDialog();
  const { isBusy, isDone, error, act } = useAction();
  /** An empty body disables the website. @param {string} body */
  const store = async (body) => {
    if ((await stored.readAgain()) !== stored.text) {
      throw new Error("Another client has changed the website settings. Reload the page to see them.");
    }
    await stored.save(body);
  };
  const save = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const body = buildConfiguration(form, value.rules);
    if (form.has("host") && value.rules.length) open({ discard: "Redirect all requests", body });
    else void act(() => store(body));
  };
  const disable = () => (value.rules.length ? open({ discard: "Disable", body: "" }) : act(() => store("")));
  const tag = value.isOn && html`<span class="tag">enabled</span>`;
  return html`<${SettingCard} title="Website hosting" tag=${tag} isInUse=${value.isOn} error=${error}>
    ${value.isOn && html`<${WebsiteUrls} bucket=${bucket} />`}
    ${!value.host && html`<${WebsiteAccess} bucket=${bucket} />`}
    ${
      dialog.discard &&
      html`<${FormDialog} title="Delete the routing rules?" button=${dialog.discard} isDanger=${true} save=${() => store(dialog.body)} onClose=${close}>
        <p>This change deletes the website's ${some(value.rules.length, "routing rule")}. Only an S3 client can add routing rules.</p>
      <//>`
    }
    <form onSubmit=${save}>
      <${Fields} key=${stored.text} stored=${value} />
      <${Problem} error=${error} />
      <div class="row">
        <${SaveButton} isBusy=${isBusy} isDone=${isDone} label=${value.isOn ? "Save" : "Enable website"} />
        ${value.isOn && html`<button type="button" disabled=${isBusy} onClick=${disable}>Disable</button>`}
      </div>
    </form>
  <//>`;
}
