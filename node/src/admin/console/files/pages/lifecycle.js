// The lifecycle rules that the console manages. Each form edits one rule, and keeps all that it does not show.

import { call, inXml, parse, read } from "../s3.js";
import { some } from "../text.js";
import { html, Problem, SaveButton, useAction, useLoad } from "../ui.js";
import { nullOn } from "../versions.js";

/** @typedef {import("../sign.js").Texts} Texts */

const QUERY = { lifecycle: "" };
/** This setting of the configuration is a header, and a PUT without it resets it. */
const MINIMUM_SIZE = "x-amz-transition-default-minimum-object-size";
const ACTIONS = /Expiration|Transition|AbortIncompleteMultipartUpload/;

/** @param {string} bucket @param {string} id */
async function loadRules(bucket, id) {
  const response = await call("GET", `/${bucket}`, { query: QUERY }).catch(nullOn(404));
  const rules = response ? [...parse(response.text).querySelectorAll("Rule")] : [];
  const own = rules.find((rule) => read(rule, "ID") === id);
  return { own, others: rules.filter((rule) => rule !== own), minimumSize: response?.headers.get(MINIMUM_SIZE) };
}

/** A parser would turn a literal carriage return into a line feed. @param {Element} element */
const serialize = (element) => new XMLSerializer().serializeToString(element).replaceAll("\r", "&#13;");

/** Changes one rule, and removes it if it has no action left. Other rules may have changed since the form was loaded, so
 * the configuration is read again.
 * @param {string} bucket @param {string} id @param {string} prefix
 * @param {Texts} changes The new XML content of each changed action; an empty text removes the action.
 */
async function saveRule(bucket, id, prefix, changes) {
  const { own, others, minimumSize } = await loadRules(bucket, id);
  const children = [...(own?.children ?? [])];
  const actions = [
    ...children.filter(({ localName }) => ACTIONS.test(localName) && !(localName in changes)).map(serialize),
    ...Object.entries(changes).flatMap(([name, content]) => (content ? [`<${name}>${content}</${name}>`] : [])),
  ];
  const conditions = [...(own?.querySelectorAll("Tag, ObjectSizeGreaterThan, ObjectSizeLessThan") ?? [])];
  const all = `<Prefix>${inXml(prefix)}</Prefix>${conditions.map(serialize).join("")}`;
  const filter = `<Filter>${conditions.length ? `<And>${all}</And>` : all}</Filter>`;
  const rule = actions.length ? `<Rule><ID>${id}</ID>${filter}<Status>Enabled</Status>${actions.join("")}</Rule>` : "";
  const rules = others.map(serialize).join("") + rule;
  if (!rules) return call("DELETE", `/${bucket}`, { query: QUERY });
  const body = `<LifecycleConfiguration>${rules}</LifecycleConfiguration>`;
  return call("PUT", `/${bucket}`, { query: QUERY, headers: minimumSize ? { [MINIMUM_SIZE]: minimumSize } : {}, body });
}

/** A card for one rule. `fields` maps the names of form fields to their places in the rule, `actions` builds the content of
 * the actions from the values of the fields, and `inputs` renders the fields.
 * @param {{ bucket: string, id: string, title: string, fields: Texts, actions: (values: Texts) => Texts,
 *   inputs: (values: Texts) => any }} props
 */
function RuleCard({ bucket, id, title, fields, actions, inputs }) {
  const { value, error, reload } = useLoad(() => loadRules(bucket, id), [bucket]);
  const { isBusy, isDone, error: failed, act } = useAction();
  if (!value) return html`<${Problem} error=${error} />`;
  const stored = Object.fromEntries(Object.entries(fields).map(([name, place]) => [name, read(value.own, place)]));
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const entered = Object.fromEntries(Object.keys(fields).map((name) => [name, String(form.get(name) ?? "")]));
    void act(async () => {
      const before = actions(stored);
      const changes = Object.entries(actions(entered)).filter(([name, content]) => content !== before[name]);
      await saveRule(bucket, id, String(form.get("prefix")), Object.fromEntries(changes));
      await reload();
    });
  };
  return html`<section class="card">
    <h2>${title}</h2>
    <form onSubmit=${submit}>
      ${inputs(stored)}
      <label>Key prefix <input name="prefix" placeholder="all objects" defaultValue=${read(value.own, "Prefix")} /></label>
      ${value.others.length > 0 && html`<p class="hint">Saving keeps ${some(value.others.length, "other lifecycle rule")} unchanged.</p>`}
      <${Problem} error=${failed ?? error} />
      <${SaveButton} isBusy=${isBusy} isDone=${isDone} />
    </form>
  </section>`;
}

/** An element with a number, or nothing if the field is empty. @param {string} name @param {string} [value] */
const number = (name, value) => (value ? `<${name}>${Number(value)}</${name}>` : "");

/** @param {{ bucket: string, isVersioned: boolean }} props */
export const Expiration = ({ bucket, isVersioned }) =>
  html`<${RuleCard}
    bucket=${bucket}
    id="console-expiration"
    title="Object expiration"
    fields=${{ days: "Expiration > Days" }}
    actions=${(/** @type {Texts} */ { days }) => ({ Expiration: number("Days", days) })}
    inputs=${(/** @type {Texts} */ { days }) => html`
      ${isVersioned && html`<p class="hint">With versioning, an expired object becomes a noncurrent version and still uses storage.</p>`}
      <label>
        Days until objects are deleted
        <input name="days" type="number" min="1" placeholder="never" defaultValue=${days} />
      </label>`}
  />`;

/** @param {Texts} values @returns {Texts} */
function versionActions({ days, retained, markers }) {
  if (retained && !days) throw new Error("Enter the number of days as well, or clear the number of versions to keep.");
  return {
    NoncurrentVersionExpiration: number("NoncurrentDays", days) + number("NewerNoncurrentVersions", retained),
    Expiration: markers === "true" ? "<ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>" : "",
  };
}

/** @param {{ bucket: string }} props */
export const VersionExpiration = ({ bucket }) =>
  html`<${RuleCard}
    bucket=${bucket}
    id="console-noncurrent-expiration"
    title="Version expiration"
    fields=${{
      days: "NoncurrentVersionExpiration > NoncurrentDays",
      retained: "NoncurrentVersionExpiration > NewerNoncurrentVersions",
      markers: "ExpiredObjectDeleteMarker",
    }}
    actions=${versionActions}
    inputs=${(/** @type {Texts} */ { days, retained, markers }) => html`
      <p class="hint">Permanently deletes noncurrent versions. The days count from when a version was replaced or deleted.</p>
      <label>
        Days until noncurrent versions are deleted
        <input name="days" type="number" min="1" placeholder="never" defaultValue=${days} />
      </label>
      <label>
        Newest noncurrent versions to keep
        <input name="retained" type="number" min="1" max="100" placeholder="none" defaultValue=${retained} />
      </label>
      <label>
        <input name="markers" type="checkbox" value="true" defaultChecked=${markers === "true"} />
        Remove delete markers that have no versions left
      </label>`}
  />`;
