// The cards that empty or delete a bucket.

import { call } from "../s3.js";
import { admin, Refused } from "../session.js";
import { some } from "../text.js";
import { FormDialog, html, Name, SettingCard, useDialog, useUnmountSignal } from "../ui.js";
import { forget, remember, remembered, UnfinishedWork } from "../unfinished.js";
import { useRef, useState } from "../vendor/hooks.mjs";
import { EmptyBucketDialog } from "./delete.js";
import { LockedVersions } from "./locked.js";

/**
 * @typedef {import("../main.js").MyBucket} MyBucket
 * @typedef {{ bucket: import("./buckets.js").BucketDetails, onDone: () => Promise<void> }} ItemProps
 */

/** @param {{ bucket: MyBucket, isVersioned: boolean, onDone: () => Promise<void> }} props */
export function EmptyBucket({ bucket: { name, reads, writes }, isVersioned, onDone }) {
  const { dialog, open, close } = useDialog();
  return html`<${SettingCard} title="Empty bucket">
    <p class="hint">
      Permanently deletes all objects${isVersioned && ", noncurrent versions and delete markers"}.
      ${!(reads && writes) && html` Your key needs <a href="#/buckets/${name}/sharing">read and write access</a> first.`}
    </p>
    <button type="button" class="danger" disabled=${!(reads && writes)} onClick=${() => open({ empty: true })}>Empty…</button>
    ${dialog.empty && html`<${EmptyBucketDialog} bucket=${name} onDone=${onDone} onClose=${close} />`}
  <//>`;
}

/** @param {string} bucket */
const itemsPlace = (bucket) => `${bucket}/items`;

/** @param {ItemProps} props */
export function DeleteItems({ bucket, onDone }) {
  const { dialog, open, close } = useDialog();
  const place = itemsPlace(bucket.name);
  return html`<${SettingCard} title="Delete K2V items" isInUse=${remembered(place).length > 0}>
    ${!dialog.confirm && html`<${UnfinishedWork} place=${place} open=${open} />`}
    <p class="hint">Permanently deletes all K2V items. Objects are kept.</p>
    <button type="button" class="danger" onClick=${() => open({ confirm: true })}>Delete items…</button>
    ${dialog.confirm && html`<${DeleteItemsDialog} bucket=${bucket} onDone=${onDone} onClose=${close} />`}
  <//>`;
}

/** @param {ItemProps & { onClose: () => void }} props */
function DeleteItemsDialog({ bucket: { name, id }, onDone, onClose }) {
  const [deleted, setDeleted] = useState(0);
  const closed = useUnmountSignal();
  const isStopped = useRef(false);
  const run = async (/** @type {FormData} */ form) => {
    if (String(form.get("name")).trim() !== name) throw new Error(`Enter “${name}” to confirm.`);
    const job = {
      place: itemsPlace(name),
      noun: "deletion",
      verb: "deleted",
      names: [`the K2V items of ${name}`],
      dialog: { confirm: true },
    };
    remember(job);
    isStopped.current = false;
    try {
      let cursor = null;
      do {
        if (isStopped.current || closed.aborted) throw new Error("Stopped. The other items are not deleted yet.");
        /** @type {{ items: number, cursor: object | null }} */
        const page = await admin("POST", `/v1/buckets/${name}/delete-items`, { id, cursor });
        setDeleted((before) => before + page.items);
        cursor = page.cursor;
      } while (cursor);
      forget(job);
    } finally {
      await onDone();
    }
  };
  const stop = () => {
    isStopped.current = true;
  };
  return html`<${FormDialog} title="Delete all K2V items of ${name}?" button="Delete items" isDanger=${true} save=${run} onStop=${stop} onClose=${onClose}>
    <p>K2V items have no versions, so <strong>this cannot be undone</strong>.</p>
    <label>Enter the name of the bucket to confirm <input name="name" required autofocus spellcheck="false" autocapitalize="off" /></label>
    <p role="status">${deleted > 0 && `${some(deleted, "item")} deleted`}</p>
  <//>`;
}

/** @param {{ bucket: MyBucket, hasLock: boolean, onDone: () => Promise<void> }} props */
export function DeleteBucket({ bucket: { name, owns, reads }, hasLock, onDone }) {
  const { dialog, open, close } = useDialog();
  const remove = async () => {
    await (owns ? call("DELETE", `/${name}`) : admin("DELETE", `/v1/buckets/${name}`)).catch((error) => {
      if (!(hasLock && error instanceof Refused && error.message.includes("not empty"))) throw error;
      throw new Error(
        "The bucket is not empty, and has Object Lock. Empty it first. A locked version keeps the bucket from being deleted until its retention ends and its legal hold is removed.",
      );
    });
    location.hash = "/buckets";
    await onDone();
  };
  return html`<${SettingCard} title="Delete bucket">
    <p class="hint">The bucket must be empty. Incomplete multipart uploads are aborted.</p>
    <button type="button" class="danger" onClick=${() => open({ confirm: true })}>Delete bucket…</button>
    ${
      dialog.confirm &&
      html`<${FormDialog} title=${html`Delete <${Name} text=${name} />?`} button="Delete" isDanger=${true} save=${remove} onClose=${close}>
        <p>The bucket name becomes available to other users.</p>
        ${hasLock && reads && html`<${LockedVersions} bucket=${name} keys=${[]} folders=${[""]} />`}
      <//>`
    }
  <//>`;
}
