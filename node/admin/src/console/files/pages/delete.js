// The dialog that deletes objects and folders: their current versions, or all versions permanently.

import { Recovery, useReview } from "../confirm.js";
import { listAll, removeObjects } from "../s3.js";
import { some } from "../text.js";
import { Checkbox, ConfirmButton, Dialog, html, Names, Problem } from "../ui.js";
import { forget, remember, useTask } from "../unfinished.js";
import { useState } from "../vendor/hooks.mjs";
import { purge, visibleVersioning } from "../versions.js";
import { Bypass } from "./lock.js";
import { LockedVersions } from "./locked.js";

/** Deletes the current versions, and yields the result of each batch.
 * @param {string} bucket @param {string[]} keys @param {string[]} folders @param {AbortSignal} stop
 */
async function* removeCurrent(bucket, keys, folders, stop) {
  const remove = async (/** @type {{ key: string }[]} */ objects) => {
    if (objects.length) stop.throwIfAborted();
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

/** @param {string} bucket @param {string[]} keys @param {string[]} folders @param {boolean} bypassesGovernance
 * @param {AbortSignal} stop
 */
async function* removeAllVersions(bucket, keys, folders, bypassesGovernance, stop) {
  for (const key of keys) yield* purge(bucket, { key }, bypassesGovernance, stop);
  for (const prefix of folders) yield* purge(bucket, { prefix }, bypassesGovernance, stop);
}

/** Deletes objects, and all objects in folders. An object whose key ends in a slash is not a folder.
 * `alreadyDeleted` lists the keys and folders that have no current version. `isWholeBucket` empties the bucket.
 * `wasPermanent`: the dialog continues a deletion of all versions.
 * @param {{ bucket: string, keys: string[], folders?: string[], alreadyDeleted?: string[], onDone: () => Promise<void>,
 *   onClose: () => void, isWholeBucket?: boolean, wasPermanent?: boolean }} props
 */
export function DeleteDialog({
  bucket,
  keys,
  folders = [],
  alreadyDeleted = [],
  onDone,
  onClose,
  isWholeBucket,
  wasPermanent = false,
}) {
  const {
    state: loaded,
    error: unloaded,
    verify,
  } = useReview(async () => ({ state: await visibleVersioning(bucket) }));
  const [deleted, setDeleted] = useState(0);
  const [wantsPermanent, setPermanent] = useState(wasPermanent);
  const [bypasses, setBypasses] = useState(false);
  const [typed, setTyped] = useState("");
  const { isBusy, isStopped, error, start, stopOr } = useTask();
  const names = [...folders, ...keys];
  const exists = (/** @type {string} */ name) => !alreadyDeleted.includes(name);
  const isPermanent = isWholeBucket ? Boolean(loaded?.state?.status) : wantsPermanent || !names.some(exists);
  const isConfirmed = !isWholeBucket || typed.trim() === bucket;
  const unit = isPermanent ? "version" : "object";
  const work = async (/** @type {AbortSignal} */ stop) => {
    if (!isStopped) setDeleted(0);
    await verify();
    const job = {
      ...{ place: bucket, noun: "deletion", verb: "deleted", names: names.map((name) => `${bucket}/${name}`) },
      dialog: { delete: { keys, folders, alreadyDeleted, isWholeBucket, wasPermanent: isPermanent } },
    };
    if (isPermanent || folders.length > 0) remember(job);
    const batches = isPermanent
      ? removeAllVersions(bucket, keys, folders, bypasses, stop)
      : removeCurrent(bucket, keys.filter(exists), folders, stop);
    let [failures, firstFailure] = [0, ""];
    try {
      for await (const { deleted, failed } of batches) {
        setDeleted((before) => before + deleted);
        failures += failed.length;
        if (failed[0]) firstFailure ||= `${failed[0].key}: ${failed[0].message}`;
      }
      if (failures) throw new Error(`${some(failures, unit)} could not be deleted. ${firstFailure}`);
      forget(job);
      onClose();
    } finally {
      await onDone();
    }
  };
  return html`<${Dialog} title=${isWholeBucket ? `Empty ${bucket}?` : `Delete ${some(names.length, "item")}?`} onClose=${stopOr(onClose)}>
    ${
      isWholeBucket
        ? html`<p><strong>All objects in this bucket are deleted.</strong> Its settings, K2V items and incomplete uploads are kept.</p>`
        : html`<${Names} names=${names} />${folders.length > 0 && html`<p>All objects in the selected folders are deleted.</p>`}`
    }
    ${
      keys.some((key) => key.endsWith("/")) &&
      html`<p class="notice warning">
        For a search result that ends in a slash, only the folder's marker is deleted, and the objects in the folder stay. To
        delete those too, clear the search and select the folder.
      </p>`
    }
    ${
      loaded?.state?.status &&
      !isWholeBucket &&
      names.some(exists) &&
      html`<${Checkbox} label="Delete all versions permanently" checked=${isPermanent} disabled=${isBusy} onChange=${setPermanent} />`
    }
    ${loaded && html`<${Consequence} status=${loaded.state?.status} isPermanent=${isPermanent} />`}
    ${isPermanent && loaded?.state?.hasLock && !isBusy && html`<${LockedVersions} ...${{ bucket, keys, folders }} />`}
    ${isPermanent && loaded?.state?.hasLock && html`<${Bypass} checked=${bypasses} disabled=${isBusy} onChange=${setBypasses} />`}
    ${isWholeBucket && html`<label>Enter the name of the bucket to confirm <input autofocus spellcheck="false" autocapitalize="off" disabled=${isBusy} onInput=${(/** @type {any} */ { target }) => setTyped(target.value)} /></label>`}
    <p role="status">${(isBusy || (error && deleted > 0)) && `${some(deleted, unit)} deleted${isBusy ? "…" : "."}`}</p>
    ${isStopped && html`<p class="notice warning" role="alert">Stopped after ${some(deleted, unit)}. The other ${unit}s are not deleted yet.</p>`}
    <${Problem} error=${error ?? unloaded} />
    <footer>
      <button type="button" autofocus=${!isWholeBucket} onClick=${stopOr(onClose)}>${isBusy ? "Stop" : isStopped ? "Close" : "Cancel"}</button>
      <${ConfirmButton} about=${loaded} disabled=${isBusy || !loaded || !isConfirmed} onClick=${() => start(work)}>
        ${isStopped ? "Continue deleting" : isWholeBucket ? "Empty bucket" : isPermanent ? "Delete permanently" : "Delete"}
      <//>
    </footer>
  <//>`;
}

/** @param {{ bucket: string, onDone: () => Promise<void>, onClose: () => void }} props */
export const EmptyBucketDialog = (props) =>
  html`<${DeleteDialog} ...${props} keys=${[]} folders=${[""]} isWholeBucket=${true} />`;

/** Whether the deletion can be undone. @param {{ status?: string, isPermanent: boolean }} props */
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
  return html`<${Recovery} status=${status} />`;
}
