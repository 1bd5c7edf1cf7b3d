// The website settings of a bucket.

import { confirmed } from "../confirm.js";
import { checkUnchanged, Form } from "../form.js";
import { parsePath } from "../input.js";
import { textElement, withChildren } from "../ruleset.js";
import { isHere, parse, read } from "../s3.js";
import { some } from "../text.js";
import { html, Problem, SettingCard, useAction } from "../ui.js";
import { WebsiteAccess } from "./exposure.js";

/** @typedef {import("../form.js").Draft} Draft */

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

/** The fields for a website configuration, or the defaults for a new one. @param {string} text */
function fieldsOf(text) {
  const xml = parse(text);
  return {
    redirects: xml.querySelector("RedirectAllRequestsTo") !== null,
    index: read(xml, "IndexDocument > Suffix") || "index.html",
    error: read(xml, "ErrorDocument > Key"),
    host: read(xml, "RedirectAllRequestsTo > HostName"),
    protocol: read(xml, "RedirectAllRequestsTo > Protocol"),
  };
}

/** @param {string} text */
const ruleCount = (text) => parse(text).querySelectorAll("RoutingRule").length;

/** An XML element, or nothing if it would be empty. @param {string} name @param {string} content */
const element = (name, content) => content && `<${name}>${content}</${name}>`;

/** @param {Draft} draft */
function buildConfiguration({ stored, values, isChanged, typed }) {
  const field = (/** @type {string} */ tag, /** @type {string} */ name) =>
    textElement(tag, isChanged(name) ? values[name].trim() : values[name]);
  if (values.redirects) {
    const redirect = element("RedirectAllRequestsTo", field("HostName", "host") + field("Protocol", "protocol"));
    return element("WebsiteConfiguration", redirect);
  }
  parsePath(typed("index"), "index document");
  parsePath(typed("error"), "error document");
  return withChildren("WebsiteConfiguration", parse(stored).documentElement, {
    RedirectAllRequestsTo: "",
    IndexDocument: element("IndexDocument", field("Suffix", "index")),
    ErrorDocument: element("ErrorDocument", field("Key", "error")),
  });
}

/** @param {Draft} draft */
const Fields = ({ stored, values, field, checkbox }) => html`
  <label><input ...${checkbox("redirects")} /> Redirect all requests to another host</label>
  ${
    values.redirects
      ? html`<div key="redirect">
          <label>Host name <input ...${field("host")} required pattern="[^\\/\\s]+" title="A host name without a scheme or path" placeholder="www.example.org" spellcheck="false" /></label>
          <label>
            Protocol
            <select ...${field("protocol")}>
              ${["", "https", "http"].map((name) => html`<option value=${name}>${name || "same as the request"}</option>`)}
            </select>
          </label>
        </div>`
      : html`<div key="pages">
          <label>Index document <input ...${field("index")} required /></label>
          <label>Error document <input ...${field("error")} placeholder="none" /></label>
          ${ruleCount(stored) > 0 && html`<p class="hint">Saving keeps the website's ${some(ruleCount(stored), "routing rule")}.</p>`}
        </div>`
  }
`;

/** Asks before a change deletes the routing rules of a configuration. @param {string} text @param {string} button */
const confirmDeletion = (text, button) =>
  ruleCount(text) === 0 ||
  confirmed({
    title: "Delete the routing rules?",
    button,
    body: html`<p>This change deletes the website's ${some(ruleCount(text), "routing rule")}. Only an S3 client can add routing rules.</p>`,
  });

/** @param {{ bucket: import("./buckets.js").BucketDetails, stored: import("../configuration.js").Document }} props */
export function Website({ bucket, stored }) {
  const isOn = stored.text !== "";
  const { isBusy, error, act } = useAction();
  const disable = async (/** @type {() => void} */ discardEdits) => {
    if (!(await confirmDeletion(stored.text, "Disable"))) return;
    checkUnchanged(stored.text, await stored.read(), "website");
    await stored.save("");
    discardEdits();
  };
  const confirm = (/** @type {string} */ _, /** @type {Draft} */ draft) =>
    !draft.values.redirects || confirmDeletion(draft.stored, "Redirect all requests");
  const actions = (/** @type {Draft} */ _, /** @type {() => void} */ discardEdits) =>
    isOn &&
    html`<button type="button" disabled=${isBusy} onClick=${() => act(() => disable(discardEdits))}>Disable</button>`;
  const tag = isOn && html`<span class="tag">enabled</span>`;
  return html`<${SettingCard} title="Website hosting" tag=${tag} isInUse=${isOn} error=${error}>
    ${isOn ? html`<${WebsiteUrls} bucket=${bucket} />` : html`<p class="hint">A website serves only the objects that anonymous users can read.</p>`}
    ${isOn && !fieldsOf(stored.text).redirects && html`<${WebsiteAccess} bucket=${bucket} />`}
    <${Form}
      stored=${stored.text}
      read=${stored.read}
      isNew=${!isOn}
      noun="website"
      fields=${fieldsOf}
      build=${buildConfiguration}
      confirm=${confirm}
      save=${stored.save}
      button=${isOn ? "Save" : "Enable website"}
      actions=${actions}
    >${Fields}<//>
    <${Problem} error=${error} />
  <//>`;
}
