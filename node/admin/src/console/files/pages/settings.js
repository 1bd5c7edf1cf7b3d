// The settings page of a bucket.

import { documentOf, loadConfiguration } from "../configuration.js";
import { html, Problem, useLoad } from "../ui.js";
import { Aliases } from "./aliases.js";
import { loadBucket } from "./buckets.js";
import { Redundancy } from "./coding.js";
import { ContentAddressing, ReadMode } from "./consistency.js";
import { Cors } from "./cors.js";
import { Lifecycle } from "./lifecycle.js";
import { AccessControl, Notifications, Tags } from "./properties.js";
import { Quota } from "./quota.js";
import { DeleteBucket, DeleteItems, EmptyBucket } from "./removal.js";
import { Encryption, Policy } from "./rules.js";
import { ObjectLock, Versioning } from "./versioning.js";
import { Website } from "./website.js";

/** @param {import("./bucket.js").BucketProps} props */
export function Settings({ me, bucket, mine, refreshMe }) {
  const { value, error, reload } = useLoad(
    () => Promise.all([loadBucket(bucket), loadConfiguration(bucket)]),
    [bucket],
  );
  if (!value) return html`<${Problem} error=${error} />`;
  const [details, configuration] = value;
  const stored = (/** @type {import("../configuration.js").Kind} */ kind) =>
    documentOf(mine, configuration, kind, reload);
  const isVersioned = details.versioning !== null;
  const groups = {
    General: html`
      <${Quota} bucket=${details} canEdit=${me.operator} reload=${reload} />
      <${Aliases} bucket=${details} canEdit=${me.operator} reload=${reload} />
      <${ReadMode} bucket=${details} reload=${reload} />
      ${details.content_addressing && html`<${ContentAddressing} bucket=${details} />`}
      <${Tags} tags=${configuration.tags} />
      <${Notifications} text=${configuration.notification} />`,
    "Data protection": html`
      ${
        !details.content_addressing &&
        html`<${Versioning} bucket=${details} reload=${reload} /><${ObjectLock} bucket=${details} reload=${reload} />`
      }
      <${Redundancy} bucket=${details} canEdit=${me.operator} reload=${reload} />
      <${Encryption} bucket=${mine} configuration=${configuration} onSaved=${reload} />
      <${Lifecycle} bucket=${mine} stored=${stored("lifecycle")} versioning=${details.versioning} isPaused=${configuration.lifecycle_paused} />`,
    Access: html`
      <${Website} bucket=${details} stored=${stored("website")} />
      <${AccessControl} bucket=${bucket} configuration=${configuration} />
      <${Cors} stored=${stored("cors")} />
      <${Policy} bucket=${details} stored=${stored("policy")} />`,
    Deletion: html`
      ${details.content_addressing?.allow_delete !== false && html`<${EmptyBucket} bucket=${mine} isVersioned=${isVersioned} onDone=${reload} />`}
      ${me.operator && html`<${DeleteItems} bucket=${details} onDone=${reload} />`}
      <${DeleteBucket} bucket=${mine} hasLock=${details.object_lock !== null} onDone=${refreshMe} />`,
  };
  // A link cannot be used, because the fragment of the URL selects the page.
  const jumpTo = (/** @type {number} */ index) => {
    const heading = document.getElementById(`settings-${index}`);
    heading?.scrollIntoView();
    heading?.focus();
  };
  return html`<${Problem} error=${error} />
    <nav class="row" aria-label="Groups of settings">
      ${Object.keys(groups).map((title, index) => html`<button type="button" class="quiet" onClick=${() => jumpTo(index)}>${title}</button>`)}
    </nav>
    <div class="cards halves settings">
      ${Object.entries(groups).map(
        ([title, cards], index) => html`<div key=${title} role="group" aria-labelledby="settings-${index}">
          <h2 class="section" id="settings-${index}" tabindex="-1">${title}</h2>
          ${cards}
        </div>`,
      )}
    </div>`;
}
