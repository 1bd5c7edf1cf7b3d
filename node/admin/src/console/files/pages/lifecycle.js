// The lifecycle rules of a bucket. The editor keeps the filters and actions that it has no field for.

import { confirmed } from "../confirm.js";
import { Form } from "../form.js";
import { LIFECYCLE, serialize, textElement, withChildren } from "../ruleset.js";
import { inXml, listAll, parse, read } from "../s3.js";
import { admin, now } from "../session.js";
import { bytes, count, some } from "../text.js";
import { html, Name, Problem, useLoad } from "../ui.js";
import { RuleList } from "./ruleset.js";

/**
 * @typedef {import("../form.js").Draft} Draft
 * @typedef {import("./buckets.js").BucketDetails["versioning"]} Versioning
 * @typedef {import("../main.js").MyBucket} MyBucket
 */

const ACTIONS = /Expiration|Transition|AbortIncompleteMultipartUpload/;
/** The number of listing pages that the confirmation scans for expired objects. */
const IMPACT_PAGES = 10;
const DAY_MS = 86_400_000;

/** @param {{ bucket: MyBucket, stored: import("../configuration.js").Document, versioning: Versioning, isPaused: boolean }} props */
export const Lifecycle = ({ bucket, stored, versioning, isPaused }) =>
  html`<${RuleList}
    stored=${stored}
    set=${LIFECYCLE}
    title="Lifecycle rules"
    hint="Delete old objects, noncurrent versions and incomplete uploads automatically."
    summary=${Summary}
    editor=${Editor}
    editorProps=${{ bucket, versioning }}
  >
    ${
      isPaused &&
      html`<p class="notice warning">
        These rules are paused after a forced layout. Saving a change resumes all of them, and so does${" "}
        <code>trellis bucket confirm-lifecycle ${bucket.name}</code>.
      </p>`
    }
  <//>`;

/** @param {Element | undefined} rule */
const fieldsOf = (rule) => ({
  id: read(rule, "ID"),
  prefix: read(rule, "Prefix"),
  days: read(rule, "Expiration > Days"),
  markers: read(rule, "ExpiredObjectDeleteMarker") === "true",
  noncurrentDays: read(rule, "NoncurrentVersionExpiration > NoncurrentDays"),
  retained: read(rule, "NoncurrentVersionExpiration > NewerNoncurrentVersions"),
  uploadDays: read(rule, "DaysAfterInitiation"),
  enabled: read(rule, "Status") !== "Disabled",
});

/** The objects that a rule applies to, in words. @param {Element} rule */
function describeFilter(rule) {
  const [prefix, larger, smaller] = ["Prefix", "ObjectSizeGreaterThan", "ObjectSizeLessThan"].map((name) =>
    read(rule, name),
  );
  const conditions = [
    prefix && `whose key starts with “${prefix}”`,
    ...[...rule.querySelectorAll("Tag")].map((tag) => `tagged ${read(tag, "Key")}=${read(tag, "Value")}`),
    larger && `larger than ${bytes(Number(larger))}`,
    smaller && `smaller than ${bytes(Number(smaller))}`,
  ].filter(Boolean);
  return conditions.length ? `Objects ${conditions.join(", ")}` : "All objects in the bucket";
}

/** @param {Element} rule */
function describeActions(rule) {
  const when = (/** @type {Element} */ action) =>
    read(action, "Date")
      ? `from ${read(action, "Date").slice(0, 10)} on`
      : read(action, "Days, NoncurrentDays, DaysAfterInitiation")
        ? `after ${some(Number(read(action, "Days, NoncurrentDays, DaysAfterInitiation")), "day")}`
        : "at once";
  return [...rule.children].flatMap((action) => {
    const [storageClass, retained] = [read(action, "StorageClass"), read(action, "NewerNoncurrentVersions")];
    const except = retained && `, except the newest ${retained}`;
    switch (action.localName) {
      case "Expiration":
        if (read(action, "Days, Date")) return `delete objects ${when(action)}`;
        return read(action, "ExpiredObjectDeleteMarker") === "true" ? "remove expired delete markers" : [];
      case "NoncurrentVersionExpiration":
        return `permanently delete noncurrent versions ${when(action)}${except}`;
      case "AbortIncompleteMultipartUpload":
        return `abort incomplete uploads ${when(action)}`;
      case "Transition":
        return `transition objects to ${storageClass} ${when(action)}`;
      case "NoncurrentVersionTransition":
        return `transition noncurrent versions to ${storageClass} ${when(action)}${except}`;
      default:
        return [];
    }
  });
}

/** @param {{ rule: Element }} props */
const Summary = ({ rule }) => html`
  <strong><${Name} text=${read(rule, "ID") || "Unnamed rule"} /></strong>
  ${read(rule, "Status") !== "Enabled" && html` <span class="tag warning">disabled</span>`}
  <div class="hint"><${Name} text=${`${describeFilter(rule)}: ${describeActions(rule).join("; ")}.`} /></div>
`;

/** @param {Draft} draft @param {Element | undefined} old */
function checkActions({ values: { days, markers, noncurrentDays, retained } }, old) {
  // An imported rule can have only a number of versions. In a new one, the days were probably forgotten.
  const hasOnlyCount = fieldsOf(old).retained && !fieldsOf(old).noncurrentDays;
  if (retained && !noncurrentDays && !hasOnlyCount) {
    throw new Error("Enter the days for noncurrent versions as well, or clear the number of versions to keep.");
  }
  if (markers && (days || read(old, "Expiration > Date"))) {
    throw new Error(
      "A rule cannot both delete objects and remove delete markers. Add a separate rule for the markers.",
    );
  }
}

/** @param {Draft} draft @param {Element | undefined} old */
function buildRule(draft, old) {
  checkActions(draft, old);
  const { id, prefix, days, markers, noncurrentDays, retained, uploadDays, enabled } = draft.values;
  const number = (/** @type {string} */ name, /** @type {string} */ text) =>
    textElement(name, text && `${Number(text)}`);
  const conditions = [...(old?.querySelectorAll("Tag, ObjectSizeGreaterThan, ObjectSizeLessThan") ?? [])];
  const filter = `<Prefix>${inXml(prefix)}</Prefix>${conditions.map(serialize).join("")}`;
  /** The name of each child, its content, and the fields that it is made of. @type {[string, string, ...string[]][]} */
  const children = [
    ["ID", inXml(id.trim()), "id"],
    ["Prefix", "", "prefix"],
    ["Filter", conditions.length ? `<And>${filter}</And>` : filter, "prefix"],
    ["Status", enabled ? "Enabled" : "Disabled", "enabled"],
    [
      "Expiration",
      markers ? textElement("ExpiredObjectDeleteMarker", "true") : number("Days", days),
      "days",
      "markers",
    ],
    [
      "NoncurrentVersionExpiration",
      number("NoncurrentDays", noncurrentDays) + number("NewerNoncurrentVersions", retained),
      "noncurrentDays",
      "retained",
    ],
    ["AbortIncompleteMultipartUpload", number("DaysAfterInitiation", uploadDays), "uploadDays"],
  ];
  const changed = children.filter(([, , ...fields]) => !old || draft.isChanged(...fields));
  const replacements = changed.map(([name, content]) => [name, content && `<${name}>${content}</${name}>`]);
  const xml = withChildren(LIFECYCLE.rule, old, Object.fromEntries(replacements));
  const hasAction = [...parse(xml).documentElement.children].some(({ localName }) => ACTIONS.test(localName));
  if (!hasAction) throw new Error("Enter at least one action.");
  return xml;
}

/** @param {Element} rule */
const deletesData = (rule) =>
  read(rule, "Status") === "Enabled" &&
  rule.querySelector(
    "Expiration > Days, Expiration > Date, NoncurrentVersionExpiration, AbortIncompleteMultipartUpload",
  );

/** @param {import("./ruleset.js").EditorProps & { bucket: MyBucket, versioning: Versioning }} props */
function Editor({ bucket, rule, versioning, form }) {
  const stored = fieldsOf(rule);
  const expiryDate = read(rule, "Expiration > Date").slice(0, 10);
  const confirm = (/** @type {string} */ xml) => {
    const next = parse(xml).documentElement;
    const body = html`<div class="part"><${Summary} rule=${next} /></div>
      <${Impact} bucket=${bucket} rule=${next} versioning=${versioning} />`;
    return (
      !deletesData(next) || confirmed({ title: "Delete data automatically?", button: "Save and apply rule", body })
    );
  };
  const content = (/** @type {Draft} */ { field, checkbox }) => {
    const number = (/** @type {string} */ name, /** @type {string} */ label, placeholder = "never") =>
      html`<label>${label} <input ...${field(name)} type="number" min="1" placeholder=${placeholder} /></label>`;
    return html`
      <label>Rule name <input ...${field("id")} required=${!rule || stored.id !== ""} autofocus maxlength="255" /></label>
      <label>Key prefix <input ...${field("prefix")} placeholder="all objects" spellcheck="false" /></label>
      ${number("days", "Days until objects are deleted", expiryDate || "never")}
      ${expiryDate && html`<p class="notice">This rule deletes objects from ${expiryDate} on. A number of days replaces that date.</p>`}
      <div hidden=${!versioning && !stored.noncurrentDays && !stored.markers}>
        ${number("noncurrentDays", "Days until noncurrent versions are deleted")}
        ${number("retained", "Number of newest noncurrent versions to keep", "none")}
        <label><input ...${checkbox("markers")} />Remove delete markers that hide no version</label>
      </div>
      ${number("uploadDays", "Days until incomplete uploads are aborted", "cluster default")}
      <label><input ...${checkbox("enabled")} />Enabled</label>
      ${rule?.querySelector("Tag, ObjectSizeGreaterThan, ObjectSizeLessThan, StorageClass") && html`<p class="hint">The rule keeps its tag filters, size filters and transitions.</p>`}
    `;
  };
  return html`<${Form}
    ...${form}
    title=${rule ? "Edit lifecycle rule" : "New lifecycle rule"}
    fields=${() => stored}
    build=${(/** @type {Draft} */ draft) => buildRule(draft, rule)}
    confirm=${confirm}
  >${content}<//>`;
}

/** A page of the objects below a prefix. An operator without read access gets it from the admin API.
 * @param {MyBucket} bucket @param {string} prefix @param {string | null} cursor
 * @returns {Promise<{ items: { size: number, modified: Date }[], next: string | null }>}
 */
async function listPage({ name, reads }, prefix, cursor) {
  if (reads) return listAll(name, prefix, cursor);
  /** @type {{ objects: { size: number, modified_ms: number }[], cursor: string | null }} */
  const page = await admin("POST", `/v1/buckets/${name}/search`, { query: "size >= 0", prefix, cursor });
  const items = page.objects.map(({ size, modified_ms: modifiedMs }) => ({ size, modified: new Date(modifiedMs) }));
  return { items, next: page.cursor };
}

/** Counts the current objects that are already old enough to expire. Tags are not evaluated.
 * @param {MyBucket} bucket @param {Element} rule
 */
async function countExpired(bucket, rule) {
  const [days, date] = [Number(read(rule, "Expiration > Days")), Date.parse(read(rule, "Expiration > Date"))];
  const larger = Number(read(rule, "ObjectSizeGreaterThan") || -1);
  const smaller = Number(read(rule, "ObjectSizeLessThan") || Infinity);
  const found = { scanned: 0, objects: 0, bytes: 0, next: /** @type {string | null} */ (null) };
  for (let pages = 0; pages < IMPACT_PAGES && (pages === 0 || found.next); pages++) {
    const page = await listPage(bucket, read(rule, "Prefix"), found.next);
    for (const { size, modified } of page.items) {
      const expiry = days ? modified.getTime() + days * DAY_MS : date;
      if (expiry > now() || size <= larger || size >= smaller) continue;
      found.objects++;
      found.bytes += size;
    }
    found.scanned += page.items.length;
    found.next = page.next;
  }
  return found;
}

/** @param {{ bucket: MyBucket, rule: Element, versioning: Versioning }} props */
function Impact({ bucket, rule, versioning }) {
  const expires = rule.querySelector("Expiration > Days, Expiration > Date") !== null;
  const { value: found, error } = useLoad(async () => (expires ? countExpired(bucket, rule) : null), [rule]);
  const isPermanent = versioning !== "enabled" || rule.querySelector("NoncurrentVersionExpiration");
  const among = found && `${found.next ? "the first " : ""}${some(found.scanned, "object")}`;
  return html`
    <p class="notice warning">
      The rule also applies to existing data, starting within an hour.
      ${isPermanent ? html` Deleted data <strong>cannot be recovered</strong>.` : expires && " While versioning is enabled, expired objects become noncurrent versions."}
      ${expires && versioning === "suspended" && " Versioning is suspended, so only versions that were written while it was enabled survive their expiry."}
    </p>
    <${Problem} error=${error} />
    <p role="status">
      ${
        found
          ? `Already old enough to be deleted: ${rule.querySelector("Tag") ? "up to " : ""}${count(found.objects)} of ${among} (${bytes(found.bytes)}).`
          : expires && !error && "Counting the affected objects…"
      }
    </p>
  `;
}
