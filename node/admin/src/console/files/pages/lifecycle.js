// The lifecycle rules of a bucket. The editor keeps the filters and actions that it has no field for.

import { confirmed } from "../confirm.js";
import { Form } from "../form.js";
import { parsePrefix, Reading } from "../input.js";
import { LIFECYCLE, serialize, textElement, withChildren } from "../ruleset.js";
import { inXml, parse, read } from "../s3.js";
import { inquire, now } from "../session.js";
import { bytes, count, some } from "../text.js";
import { html, Name } from "../ui.js";
import { versionPages } from "../versions.js";
import { loadBucket } from "./buckets.js";
import { RuleList } from "./ruleset.js";

/**
 * @typedef {import("../form.js").Draft} Draft
 * @typedef {import("./buckets.js").BucketDetails["versioning"]} Versioning
 * @typedef {import("../main.js").MyBucket} MyBucket
 */

const ACTIONS = /Expiration|Transition|AbortIncompleteMultipartUpload/;
/** The number of listing pages that the confirmation scans for expired objects. */
const IMPACT_PAGES = 10;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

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
  parsePrefix(draft.typed("prefix"));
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
    if (!deletesData(next)) return true;
    return confirmed({
      title: "Delete data automatically?",
      button: "Save and apply rule",
      read: () => loadImpact(bucket, next),
      covers: deletesNoMore,
      describe: (impact) =>
        html`<div class="part"><${Summary} rule=${next} /></div><${Impact} rule=${next} ...${impact} />`,
    });
  };
  const content = (/** @type {Draft} */ { field, checkbox, typed }) => {
    const number = (/** @type {string} */ name, /** @type {string} */ label, placeholder = "never") =>
      html`<label>${label} <input ...${field(name)} type="number" min="1" placeholder=${placeholder} /></label>`;
    return html`
      <label>Rule name <input ...${field("id")} required=${!rule || stored.id !== ""} autofocus maxlength="255" /></label>
      <label>Key prefix <input ...${field("prefix")} placeholder="all objects" spellcheck="false" /></label>
      <${Reading} as="prefix" text=${typed("prefix")} />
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

/** Yields the versions below a prefix in pages. An operator without read access gets only the current ones, from the admin API.
 * @param {MyBucket} bucket @param {string} prefix
 * @returns {AsyncGenerator<Omit<import("../versions.js").Version, "version">[]>}
 */
async function* listPages({ name, reads }, prefix) {
  if (reads) return yield* versionPages(name, { prefix });
  let cursor = null;
  do {
    /** @type {{ objects: { key: string, size: number, modified_ms: number }[], cursor: string | null }} */
    const page = await inquire(`/v1/buckets/${name}/search`, { query: "size >= 0", prefix, cursor });
    yield page.objects.map(({ key, size, modified_ms: ms }) => ({
      key,
      size,
      modified: new Date(ms),
      isCurrent: true,
      isDeleted: false,
    }));
    cursor = page.cursor;
  } while (cursor);
}

/** Whether a rule deletes a version now, apart from its tag filters. The node rounds each deadline up to midnight, so it can act
 * up to a day later.
 * @param {Element} rule @param {{ size: number, modified: Date }} version
 * @param {{ since: Date, newer: number } | null} noncurrent When the version was superseded, and the number of newer noncurrent ones.
 */
function isExpired(rule, { size, modified }, noncurrent) {
  const number = (/** @type {string} */ name, absent = Number.NaN) => Number(read(rule, name) || absent);
  // With the exact time, the count for a bucket in use would grow between any two scans, and could never be confirmed.
  const hourMs = Math.floor(now() / HOUR_MS) * HOUR_MS;
  const isOlder = (/** @type {Date} */ time, /** @type {number} */ days) => time.getTime() + days * DAY_MS <= hourMs;
  if (size <= number("ObjectSizeGreaterThan") || size >= number("ObjectSizeLessThan")) return false;
  if (!noncurrent)
    return isOlder(modified, number("Expiration > Days")) || Date.parse(read(rule, "Expiration > Date")) <= now();
  const days = number("NoncurrentVersionExpiration > NoncurrentDays");
  return (
    rule.querySelector("NoncurrentVersionExpiration") !== null &&
    noncurrent.newer >= number("NoncurrentVersionExpiration > NewerNoncurrentVersions", 0) &&
    (Number.isNaN(days) || isOlder(noncurrent.since, days))
  );
}

/** Counts the objects and the noncurrent versions that a rule deletes now. `noncurrent` is null if they cannot be listed.
 * @param {MyBucket} bucket @param {Element} rule
 */
async function loadImpact(bucket, rule) {
  const { versioning } = await loadBucket(bucket.name);
  const current = { scanned: 0, expired: 0, bytes: 0 };
  const noncurrent = { ...current };
  let pages = 0;
  let successor = { since: new Date(), newer: 0 };
  const scans = rule.querySelector("Expiration > Days, Expiration > Date, NoncurrentVersionExpiration");
  for await (const page of scans ? listPages(bucket, read(rule, "Prefix")) : []) {
    if (++pages > IMPACT_PAGES) break;
    // The versions of a key are listed from the newest to the oldest.
    for (const version of page) {
      const position = version.isCurrent ? null : successor;
      // Delete markers count as newer versions here, so the result is an upper bound.
      successor = { since: version.modified, newer: position ? position.newer + 1 : 0 };
      if (version.isDeleted) continue;
      const tally = version.isCurrent ? current : noncurrent;
      tally.scanned++;
      if (!isExpired(rule, version, position)) continue;
      tally.expired++;
      tally.bytes += version.size;
    }
  }
  return { versioning, current, noncurrent: bucket.reads ? noncurrent : null, isPartial: pages > IMPACT_PAGES };
}

/** @param {Awaited<ReturnType<typeof loadImpact>>} shown @param {typeof shown} latest */
function deletesNoMore(shown, latest) {
  const isWithin = (/** @type {"current" | "noncurrent"} */ kind) =>
    (latest[kind]?.expired ?? 0) <= (shown[kind]?.expired ?? 0) &&
    (latest[kind]?.bytes ?? 0) <= (shown[kind]?.bytes ?? 0);
  const isAsComplete = shown.isPartial || !latest.isPartial;
  return shown.versioning === latest.versioning && isAsComplete && isWithin("current") && isWithin("noncurrent");
}

/** @param {Awaited<ReturnType<typeof loadImpact>> & { rule: Element }} props */
function Impact({ rule, versioning, current, noncurrent, isPartial }) {
  const expires = rule.querySelector("Expiration > Days, Expiration > Date") !== null;
  const erasesVersions = rule.querySelector("NoncurrentVersionExpiration") !== null;
  const isPermanent = versioning !== "enabled" || erasesVersions;
  /** @param {typeof current} tally @param {string} noun */
  const describe = ({ scanned, expired, bytes: size }, noun) =>
    `${rule.querySelector("Tag") ? "up to " : ""}${count(expired)} of ${isPartial ? "the first " : ""}${some(scanned, noun)} (${bytes(size)})`;
  const counts = [
    expires && describe(current, "object"),
    erasesVersions && noncurrent && describe(noncurrent, "noncurrent version"),
  ].filter(Boolean);
  return html`
    <p class="notice warning">
      The rule also applies to existing data, starting within an hour.
      ${isPermanent ? html` Deleted data <strong>cannot be recovered</strong>.` : expires && " While versioning is enabled, expired objects become noncurrent versions."}
      ${expires && versioning === "suspended" && " Versioning is suspended, so only versions that were written while it was enabled survive their expiry."}
    </p>
    <p role="status">
      ${counts.length > 0 && `Already old enough to be deleted: ${counts.join(", and ")}.`}
      ${erasesVersions && !noncurrent && " The noncurrent versions cannot be counted without read access to this bucket."}
    </p>
  `;
}
