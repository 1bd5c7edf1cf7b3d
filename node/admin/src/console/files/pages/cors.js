// The CORS rules of a bucket.

import { CORS, serialize } from "../ruleset.js";
import { inXml, read } from "../s3.js";
import { FormDialog, html, Name } from "../ui.js";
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

/** @param {import("./ruleset.js").EditorProps} props */
function Editor({ rule, save, onClose }) {
  const stored = (/** @type {string} */ name, /** @type {string[]} */ initial) => (rule ? values(rule, name) : initial);
  const submit = async (/** @type {FormData} */ form) => {
    const entered = (/** @type {string} */ name) =>
      form
        .getAll(name)
        .join(" ")
        .match(/[^\s,]+/g) ?? [];
    if (!form.has("AllowedMethod")) throw new Error("Select at least one method.");
    const elements = ["AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader", "MaxAgeSeconds"].flatMap(
      (name) =>
        entered(name).map((text) => `<${name}>${inXml(name === "AllowedOrigin" ? origin(text) : text)}</${name}>`),
    );
    const id = rule?.querySelector("ID");
    await save(`<CORSRule>${id ? serialize(id) : ""}${elements.join("")}</CORSRule>`);
  };
  return html`<${FormDialog} title=${rule ? "Edit CORS rule" : "New CORS rule"} button="Save" save=${submit} onClose=${onClose}>
    <label>
      Allowed origins, one per line, or * for all
      <textarea name="AllowedOrigin" required autofocus rows="3" spellcheck="false" placeholder="https://app.example.org" defaultValue=${stored("AllowedOrigin", []).join("\n")}></textarea>
    </label>
    <fieldset class="inline">
      <legend>Allowed methods</legend>
      ${METHODS.map(
        (method) =>
          html`<label><input type="checkbox" name="AllowedMethod" value=${method} defaultChecked=${stored("AllowedMethod", ["GET", "HEAD"]).includes(method)} />${method}</label>`,
      )}
    </fieldset>
    <label>Allowed request headers <input name="AllowedHeader" spellcheck="false" defaultValue=${stored("AllowedHeader", ["*"]).join(", ")} /></label>
    <label>Exposed response headers <input name="ExposeHeader" spellcheck="false" defaultValue=${stored("ExposeHeader", ["ETag"]).join(", ")} /></label>
    <label>Preflight cache time in seconds <input name="MaxAgeSeconds" type="number" min="0" defaultValue=${rule ? read(rule, "MaxAgeSeconds") : "3600"} /></label>
    <p class="hint">CORS grants no access: a request still needs a signature or a public object.</p>
  <//>`;
}
