// The dialog that deletes objects and folders: their current versions, or all versions permanently.

import { listAll, removeObjects } from "../s3.js";
import { some } from "../text.js";
import { Checkbox, Dialog, html, Names, Problem, useAction, useLoad } from "../ui.js";
import { useRef, useState } from "../vendor/hooks.mjs";
import { purge, visibleVersioning } from "../versions.js";
import { Bypass } from "./lock.js";

/** Deletes the current versions, and yields the result of each batch.
 * @param {string} bucket @param {string[]} keys @param {string[]} folders
 */
async function* removeCurrent(bucket, keys, folders) {
  const remove = async (/** @type {{ key: string }[]} */ objects) => {
    const failed = await removeObjects(bucket, objects);
    return { deleted: objects.length - failed.length, failed };
  };
  yield remove(keys.map((key) => ({ key })));
  for (const folder of folders) {
    let token = /** @type {string | null} */ (null);
    do {
      const page = await listAll(bucket, folder, token);
      yield remove(page.items);
      token = page.next;
    } while (token);
  }
}

/** @param {string} bucket @param {string[]} keys @param {string[]} folders @param {boolean} bypassesGovernance */
async function* removeAllVersions(bucket, keys, folders, bypassesGovernance) {
  for (const key of keys) yield* purge(bucket, { key }, bypassesGovernance);
  for (const prefix of folders) yield* purge(bucket, { prefix }, bypassesGovernance);
}

/** Deletes objects, and all objects in folders. An object whose key ends in a slash is not a folder.
 * `alreadyDeleted` lists the keys and folders that have no current version. `isWholeBucket` empties the bucket.
 * @param {{ bucket: string, keys: string[], folders?: string[], alreadyDeleted?: string[], onDone: () => Promise<void>,
 *   onClose: () => void, isWholeBucket?: boolean }} props
 */
export function DeleteDialog({ bucket, keys, folders = [], alreadyDeleted = [], onDone, onClose, isWholeBucket }) {
  // The dialog promises that a deletion can be undone, so it does not rely on the state that the page loaded earlier.
  const { value: loaded, error: unloaded } = useLoad(
    async () => ({ state: await visibleVersioning(bucket) }),
    [bucket],
  );
  const [deleted, setDeleted] = useState(0);
  const [wantsPermanent, setPermanent] = useState(false);
  const [bypasses, setBypasses] = useState(false);
  const [typed, setTyped] = useState("");
  const stop = useRef(false);
  const { isBusy, error, act } = useAction();
  const names = [...folders, ...keys];
  const exists = (/** @type {string} */ name) => !alreadyDeleted.includes(name);
  const isPermanent = isWholeBucket ? Boolean(loaded?.state?.status) : wantsPermanent || !names.some(exists);
  const isConfirmed = !isWholeBucket || typed.trim() === bucket;
  const unit = isPermanent ? "version" : "object";
  const work = async () => {
    stop.current = false;
    setDeleted(0);
    const batches = isPermanent
      ? removeAllVersions(bucket, keys, folders, bypasses)
      : removeCurrent(bucket, keys.filter(exists), folders);
    let [failures, firstFailure] = [0, ""];
    try {
      for await (const { deleted, failed } of batches) {
        setDeleted((before) => before + deleted);
        failures += failed.length;
        if (failed[0]) firstFailure ||= `${failed[0].key}: ${failed[0].message}`;
        if (stop.current) break;
      }
      if (failures) throw new Error(`${some(failures, unit)} could not be deleted. ${firstFailure}`);
      onClose();
    } finally {
      await onDone();
    }
  };
  const cancel = () => {
    stop.current = true;
    if (!isBusy) onClose();
  };
  const dismiss = () => {
    stop.current = true;
    onClose();
  };
  return html`<${Dialog} title=${isWholeBucket ? `Empty ${bucket}?` : `Delete ${some(names.length, "item")}?`} onClose=${dismiss}>
    ${
      isWholeBucket
        ? html`<p><strong>All objects in this bucket are deleted.</strong> Its settings, K2V items and incomplete uploads are kept.</p>`
        : html`<${Names} names=${names} />${folders.length > 0 && html`<p>All objects in the selected folders are deleted.</p>`}`
    }
    ${
      loaded?.state?.status &&
      !isWholeBucket &&
      names.some(exists) &&
      html`<${Checkbox} label="Delete all versions permanently" checked=${isPermanent} disabled=${isBusy} onChange=${setPermanent} />`
    }
    ${loaded?.state && html`<${Consequence} status=${loaded.state.status} isPermanent=${isPermanent} />`}
    ${isPermanent && loaded?.state?.hasLock && html`<${Bypass} checked=${bypasses} disabled=${isBusy} onChange=${setBypasses} />`}
    ${isWholeBucket && html`<label>Enter the name of the bucket to confirm <input autofocus spellcheck="false" autocapitalize="off" disabled=${isBusy} onInput=${(/** @type {any} */ { target }) => setTyped(target.value)} /></label>`}
    <p role="status">${(isBusy || (error && deleted > 0)) && `${some(deleted, unit)} deleted${isBusy ? "…" : "."}`}</p>
    <${Problem} error=${error ?? unloaded} />
    <footer>
      <button type="button" autofocus=${!isWholeBucket} onClick=${cancel}>${isBusy ? "Stop" : "Cancel"}</button>
      <button type="button" class="danger" disabled=${isBusy || !loaded || !isConfirmed} onClick=${() => act(work)}>
        ${isWholeBucket ? "Empty bucket" : isPermanent ? "Delete permanently" : "Delete"}
      </button>
    </footer>
  <//>`;
}

/** @param {{ bucket: string, onDone: () => Promise<void>, onClose: () => void }} props */
export const EmptyBucketDialog = (props) =>
  html`<${DeleteDialog} ...${props} keys=${[]} folders=${[""]} isWholeBucket=${true} />`;

/** Whether the deletion can be undone. @param {{ status: string, isPermanent: boolean }} props */
function Consequence({ status, isPermanent }) {
  if (isPermanent) {
    return html`<p class="notice warning">
      All versions and delete markers are deleted <strong>permanently</strong>. This cannot be undone, and only the
      bucket's owner or a key that a policy allows can do it.
    </p>`;
  }
  if (status === "Enabled") {
    return html`<p class="notice">This can be undone: the versions are kept, and “Show deleted objects” lists them.</p>`;
  }
  if (status === "Suspended") {
    return html`<p class="notice warning">
      Versioning is suspended. Versions that were written while it was enabled are kept. Any other version is deleted
      permanently.
    </p>`;
  }
  return html`<p>This cannot be undone.</p>`;
}
