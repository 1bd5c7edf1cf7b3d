// The dialog that deletes objects and folders: their current versions, or all versions permanently.

import { listAll, removeObjects } from "../s3.js";
import { some } from "../text.js";
import { Checkbox, Dialog, html, Name, Problem, useAction, useLoad } from "../ui.js";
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
 * `alreadyDeleted` lists the keys and folders that have no current version.
 * @param {{ bucket: string, keys: string[], folders?: string[], alreadyDeleted?: string[], onDone: () => Promise<void>,
 *   onClose: () => void }} props
 */
export function DeleteDialog({ bucket, keys, folders = [], alreadyDeleted = [], onDone, onClose }) {
  // The dialog promises that a deletion can be undone, so it does not rely on the state that the page loaded earlier.
  const { value: loaded, error: unloaded } = useLoad(
    async () => ({ state: await visibleVersioning(bucket) }),
    [bucket],
  );
  const [deleted, setDeleted] = useState(0);
  const [wantsPermanent, setPermanent] = useState(false);
  const [bypasses, setBypasses] = useState(false);
  const stop = useRef(false);
  const { isBusy, error, act } = useAction();
  const names = [...folders, ...keys];
  const exists = (/** @type {string} */ name) => !alreadyDeleted.includes(name);
  const isPermanent = wantsPermanent || !names.some(exists);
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
  return html`<${Dialog} title=${`Delete ${some(names.length, "item")}?`} onClose=${dismiss}>
    <ul class="names">${names.slice(0, 10).map((name) => html`<li><${Name} text=${name} /></li>`)}</ul>
    ${names.length > 10 && html`<p>and ${some(names.length - 10, "other")}</p>`}
    ${folders.length > 0 && html`<p>All objects in the selected folders are deleted.</p>`}
    ${
      loaded?.state?.status &&
      names.some(exists) &&
      html`<${Checkbox} label="Delete all versions permanently" checked=${isPermanent} disabled=${isBusy} onChange=${setPermanent} />`
    }
    ${loaded?.state && html`<${Consequence} status=${loaded.state.status} isPermanent=${isPermanent} />`}
    ${isPermanent && loaded?.state?.hasLock && html`<${Bypass} checked=${bypasses} disabled=${isBusy} onChange=${setBypasses} />`}
    <p role="status">${(isBusy || (error && deleted > 0)) && `${some(deleted, unit)} deleted${isBusy ? "…" : "."}`}</p>
    <${Problem} error=${error ?? unloaded} />
    <footer>
      <button type="button" autofocus onClick=${cancel}>${isBusy ? "Stop" : "Cancel"}</button>
      <button type="button" class="danger" disabled=${isBusy || !loaded} onClick=${() => act(work)}>
        ${isPermanent ? "Delete permanently" : "Delete"}
      </button>
    </footer>
  <//>`;
}

/** Whether the deletion can be undone. @param {{ status: string, isPermanent: boolean }} props */
function Consequence({ status, isPermanent }) {
  if (isPermanent) {
    return html`<p class="notice warning">
      All versions and delete markers are deleted <strong>permanently</strong>. This cannot be undone.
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
