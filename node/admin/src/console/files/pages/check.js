// The decision for one request of a key or role, and the rule that makes it.

import { inquire } from "../session.js";
import { sentence } from "../text.js";
import { html, Name, Problem, useAction } from "../ui.js";
import { useRef, useState } from "../vendor/hooks.mjs";
import { pathOf, textOf } from "./entities.js";
import { describeConditions } from "./exposure.js";

/** @typedef {{ allowed: boolean, reason: string, depends_on?: string[] }} Decision */

const ACTIONS = [
  "s3:GetObject",
  "s3:PutObject",
  "s3:DeleteObject",
  "s3:ListBucket",
  "s3:CreateBucket",
  "s3:DeleteBucket",
];

/** Parses lines of the form `KEY=VALUE`. @param {string} text */
function parseContext(text) {
  const pair = (/** @type {string} */ line) => {
    const [, key, value] = /^([^=]+)=(.*)$/.exec(line) ?? [];
    if (!key) throw new Error(`The line “${line}” must have the form KEY=VALUE, such as aws:SourceIp=192.0.2.1.`);
    return [key.trim(), value?.trim()];
  };
  const values = new Map();
  for (const [key, value] of (text.match(/\S[^\r\n]*/g) ?? []).map(pair)) {
    values.set(key, values.has(key) ? `${values.get(key)}\n${value}` : value);
  }
  return Object.fromEntries(values);
}

/** @param {import("./identity.js").TabProps} props */
export function AccessCheck({ directory: { keys }, query }) {
  const [decision, setDecision] = useState(/** @type {Decision | null} */ (null));
  const { isBusy, error, act } = useAction();
  // A slow response must not appear below a request that was typed after it.
  const edits = useRef(0);
  const edit = () => {
    edits.current++;
    setDecision(null);
  };
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    setDecision(null);
    void act(async () => {
      const context = parseContext(textOf(form, "context"));
      const request = { action: textOf(form, "action"), resource: textOf(form, "resource"), context };
      const editsBefore = edits.current;
      const result = await inquire(`${pathOf("keys", textOf(form, "key"))}/check`, request);
      if (edits.current === editsBefore) setDecision(result);
    });
  };
  const option = (/** @type {import("./keys.js").Key} */ { id, name, qualified_name: qualifiedName, role }) =>
    html`<option key=${id} value=${id} defaultSelected=${id === query.get("key")}>${qualifiedName ?? name} (${role ? "role" : id})</option>`;
  return html`<form class="card check-access" onSubmit=${submit} onInput=${edit}>
    <p class="hint">Evaluates permissions, policies and bucket settings for a request, without sending it.</p>
    <label>Access key or role <select name="key" required>${keys.map(option)}</select></label>
    <label>Action <input name="action" required list="actions" placeholder="s3:GetObject" spellcheck="false" autocapitalize="off" /></label>
    <datalist id="actions">${ACTIONS.map((action) => html`<option key=${action} value=${action} />`)}</datalist>
    <label>Resource <input name="resource" required placeholder="photos/2026/cat.jpg" spellcheck="false" autocapitalize="off" /></label>
    <label>
      Condition keys, one per line (optional)
      <textarea name="context" rows="2" placeholder="aws:SourceIp=192.0.2.1" spellcheck="false"></textarea>
    </label>
    <button disabled=${isBusy}>Check</button>
    <${Problem} error=${error} />
    <div role="status">${decision && html`<${Verdict} ...${decision} />`}</div>
  </form>`;
}

/** @param {Decision} decision */
function Verdict({ allowed, reason, depends_on: keys }) {
  const rule = html`<${Name} text=${sentence(reason)} />`;
  if (!keys) {
    return html`<p class=${allowed ? "notice" : "problem"}><strong>${allowed ? "✓ Allowed." : "✕ Denied."}</strong> ${rule}</p>`;
  }
  const assumed = keys.map((key) => (key === "aws:SecureTransport" ? "over TLS" : `without ${key}`)).join(" and ");
  return html`<p class="notice warning">
      <strong>The result can depend on ${describeConditions(keys)}.</strong> To decide it, enter ${keys.join(" and ")} under
      “Condition keys”.
    </p>
    <p class="hint">For a request ${assumed}: ${rule}</p>`;
}
