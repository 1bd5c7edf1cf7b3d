// The CORS rules of a bucket.

import { Form } from "../form.js";
import { CORS, textElement, withChildren } from "../ruleset.js";
import { html, Name } from "../ui.js";
import { RuleList } from "./ruleset.js";

const METHODS = ["GET", "HEAD", "PUT", "POST", "DELETE"];

/** @param {Element | undefined} rule @param {string} name */
const values = (rule, name) => [...(rule?.querySelectorAll(name) ?? [])].map(({ textContent }) => textContent ?? "");

/** @param {{ stored: import("../configuration.js").Document }} props */
export const Cors = ({ stored }) =>
  html`<${RuleList}
    stored=${stored}
    set=${CORS}
    title="CORS rules"
    hint="Allow web pages on other origins to send requests to this bucket. The first matching rule applies."
    summary=${Summary}
    editor=${Editor}
  />`;

/** @param {{ rule: Element }} props */
function Summary({ rule }) {
  const list = (/** @type {string} */ name) => values(rule, name).join(", ");
  const details = [
    list("AllowedMethod"),
    list("AllowedHeader") && `allows headers ${list("AllowedHeader")}`,
    list("ExposeHeader") && `exposes ${list("ExposeHeader")}`,
    list("MaxAgeSeconds") && `cached for ${list("MaxAgeSeconds")} s`,
  ];
  return html`<strong><${Name} text=${list("AllowedOrigin")} /></strong>
    <div class="hint"><${Name} text=${details.filter(Boolean).join(" · ")} /></div>`;
}

/** Browsers send an origin in lower case, without a path or a default port, so any other form would never match.
 * @param {string} text
 */
function origin(text) {
  const [, scheme, host] = /^([\w+.*-]+:\/\/)?([^/?#]+)\/?$/.exec(text.toLowerCase()) ?? [];
  if (!host || !(scheme || host.startsWith("*") || host === "null")) {
    throw new Error(
      `“${text}” is not an origin. Enter a scheme and a host without a path, such as https://example.org.`,
    );
  }
  return `${scheme ?? ""}${host}`.replace(/^(https:.*):443$|^(http:.*):80$/, "$1$2");
}

/** @param {Element | undefined} rule */
function fieldsOf(rule) {
  const stored = (/** @type {string} */ name, /** @type {string[]} */ initial) => (rule ? values(rule, name) : initial);
  return {
    AllowedOrigin: stored("AllowedOrigin", []).join("\n"),
    AllowedMethod: stored("AllowedMethod", ["GET", "HEAD"]),
    AllowedHeader: stored("AllowedHeader", ["*"]).join(", "),
    ExposeHeader: stored("ExposeHeader", ["ETag"]).join(", "),
    MaxAgeSeconds: stored("MaxAgeSeconds", ["3600"]).join(),
  };
}

/** @param {import("../form.js").Draft} draft @param {Element | undefined} rule */
function buildRule(draft, rule) {
  if (draft.values.AllowedMethod.length === 0) throw new Error("Select at least one method.");
  const words = (/** @type {string} */ text) => text.match(/[^\s,]+/g) ?? [];
  if (words(draft.values.AllowedOrigin).length === 0) throw new Error("Enter at least one origin, or * for all.");
  // Origins that an S3 client has stored stay as they are.
  const keptOrigin = (/** @type {string} */ text) =>
    values(rule, "AllowedOrigin").includes(text) ? text : origin(text);
  const changes = draft.changes({
    AllowedOrigin: (text) => words(text).map(keptOrigin),
    AllowedMethod: (methods) => methods,
    AllowedHeader: words,
    ExposeHeader: words,
    MaxAgeSeconds: words,
  });
  const elements = (/** @type {[string, string[]]} */ [name, texts]) => [
    name,
    texts.map((text) => textElement(name, text)).join(""),
  ];
  return withChildren(CORS.rule, rule, Object.fromEntries(Object.entries(changes).map(elements)));
}

/** @param {import("./ruleset.js").EditorProps} props */
const Editor = ({ rule, form }) => html`<${Form}
  ...${form}
  title=${rule ? "Edit CORS rule" : "New CORS rule"}
  fields=${() => fieldsOf(rule)}
  build=${(/** @type {import("../form.js").Draft} */ draft) => buildRule(draft, rule)}
>${Fields}<//>`;

/** @param {import("../form.js").Draft} draft */
const Fields = ({ field, choice }) => html`
  <label>
    Allowed origins, one per line, or * for all
    <textarea ...${field("AllowedOrigin")} required autofocus rows="3" spellcheck="false" placeholder="https://app.example.org"></textarea>
  </label>
  <fieldset class="inline">
    <legend>Allowed methods</legend>
    ${METHODS.map((method) => html`<label><input ...${choice("AllowedMethod", method)} />${method}</label>`)}
  </fieldset>
  <label>Allowed request headers <input ...${field("AllowedHeader")} spellcheck="false" /></label>
  <label>Exposed response headers <input ...${field("ExposeHeader")} spellcheck="false" /></label>
  <label>Preflight cache time in seconds <input ...${field("MaxAgeSeconds")} type="number" min="0" /></label>
  <p class="hint">CORS grants no access: a request still needs a signature or a public object.</p>
`;
