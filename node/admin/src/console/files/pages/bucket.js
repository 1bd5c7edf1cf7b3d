// One bucket: its objects and K2V items, who may use it, its settings and its shards.

import { hasItems } from "../k2v.js";
import { html, Name, useLoad } from "../ui.js";
import { useEffect, useState } from "../vendor/hooks.mjs";
import { loadBucket } from "./buckets.js";
import { Items } from "./items.js";
import { Objects } from "./objects.js";
import { Settings } from "./settings.js";
import { Shards } from "./shards.js";
import { Sharing } from "./sharing.js";

/** @typedef {import("../main.js").PageProps & { bucket: string, mine: import("../main.js").MyBucket, manages: boolean }} BucketProps */

/** The optional tabs come last, so that no other tab moves when they appear. */
const PARTS = [
  { name: "objects", title: "Objects", view: Objects },
  { name: "sharing", title: "Sharing", view: Sharing, isForManagers: true },
  { name: "settings", title: "Settings", view: Settings, isForManagers: true },
  { name: "items", title: "K2V items", view: Items, needsWholeBucket: true, isOptional: true },
  { name: "shards", title: "Shards", view: Shards, isForOperators: true, isOptional: true },
];

/** Whether the bucket uses the feature of each optional tab. Only managers may read the bucket's counters, and those can
 * be unknown, so the fallback is the first entry of the K2V index. No request is sent that the key has no permission for.
 * @param {string} bucket @param {{ manages: boolean, reads: boolean }} permissions
 * @returns {Promise<Record<string, boolean>>}
 */
async function loadFeatures(bucket, { manages, reads }) {
  const details = manages ? await loadBucket(bucket) : null;
  const items = details?.counts ? details.counts.items > 0 : reads && (await hasItems(bucket).catch(() => false));
  return { items, shards: Boolean(details?.is_sharded) };
}

/** The features in use, which are checked again on each change of tab. The tabs stay as they are during a check.
 * A failure is not shown, because the open tab reports its own errors.
 * @param {string} bucket @param {string | undefined} tab @param {{ manages: boolean, reads: boolean }} permissions
 */
function useFeatures(bucket, tab, permissions) {
  const [features, setFeatures] = useState(/** @type {Record<string, boolean>} */ ({}));
  useEffect(() => {
    let isCurrent = true;
    loadFeatures(bucket, permissions).then(
      (loaded) => isCurrent && setFeatures(loaded),
      () => {},
    );
    return () => {
      isCurrent = false;
    };
  }, [bucket, tab, permissions.manages, permissions.reads]);
  return features;
}

/** @param {import("../main.js").PageProps} props */
export function Bucket(props) {
  const { me, path, refreshMe } = props;
  const bucket = path[1] ?? "";
  // It may have been made, or shared, since this key signed in.
  const { value: isFresh } = useLoad(() => refreshMe().then(() => true), [bucket]);
  const none = { name: bucket, created_ms: 0, owns: false, reads: false, writes: false, folders: [] };
  const known = me.buckets.find(({ name }) => name === bucket);
  const mine = known ?? none;
  const manages = me.operator || (mine.owns && !me.restricted);
  const hasOnlyFolders = mine.folders.length > 0 && !mine.reads && !manages;
  const part = PARTS.find(({ name }) => name === path[2]) ?? PARTS[0];
  const features = useFeatures(bucket, part?.name, { manages, reads: mine.reads });
  const tabs = PARTS.filter(
    (tab) =>
      (manages || !tab.isForManagers) &&
      (me.operator || !tab.isForOperators) &&
      !(hasOnlyFolders && tab.needsWholeBucket) &&
      (!tab.isOptional || features[tab.name] || tab === part),
  );
  return html`
    <header class="page">
      <h1><a href="#/buckets">Buckets</a> / <${Name} text=${bucket} /></h1>
    </header>
    <nav class="tabs" aria-label="Bucket">
      ${tabs.map(
        ({ name, title }) =>
          html`<a key=${name} href="#/buckets/${bucket}/${name}" aria-current=${name === part?.name ? "page" : null}>${title}</a>`,
      )}
    </nav>
    ${(known || isFresh) && html`<${part?.view} key=${part?.name} ...${props} bucket=${bucket} mine=${mine} manages=${manages} />`}
  `;
}
