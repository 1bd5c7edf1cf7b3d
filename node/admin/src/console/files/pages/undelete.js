// The dialog that undeletes objects, and the deleted objects in folders.

import { COPY_OBJECT_MAX_BYTES } from "../copy.js";
import { expandDeleted } from "../selection.js";
import { bytes, count, some } from "../text.js";
import { ConfirmButton, Dialog, html, Names, Problem, useLoad, useUnmountSignal } from "../ui.js";
import { forget, itemsOf, Remaining, remember, runEach, useTask } from "../unfinished.js";
import { useState } from "../vendor/hooks.mjs";
import { mayDeleteVersions, removeMarkers, undelete, visibleVersioning } from "../versions.js";

/** @param {{ bucket: string, keys: string[], folders?: string[], onDone: () => Promise<void>, onClose: () => void }} props */
export function UndeleteDialog({ bucket, keys, folders = [], onDone, onClose }) {
  const closed = useUnmountSignal();
  const { value: plan, error: unloaded } = useLoad(async () => {
    const all = await expandDeleted(bucket, keys, folders, closed);
    const isSuspended = (await visibleVersioning(bucket))?.status === "Suspended";
    return { all, isSuspended, mayRemove: all[0] !== undefined && (await mayDeleteVersions(bucket, all[0])) };
  }, []);
  const [remainder, setRemainder] = useState(/** @type {import("../unfinished.js").Remainder<string> | null} */ (null));
  const [finished, setFinished] = useState(0);
  const { isBusy, error, start, stopOr } = useTask();
  const all = plan?.all ?? [];
  const remaining = remainder ? itemsOf(remainder) : all;
  const failed = remainder?.failures.map(({ item }) => item) ?? [];
  // While versioning is suspended, a copy can itself replace a version or a delete marker.
  const offersCopy = !(plan?.isSuspended && plan.mayRemove);
  const offersRemoval = plan?.mayRemove && (plan.isSuspended || failed.length > 0);

  /** @param {(key: string, stop: AbortSignal) => Promise<void>} method @param {string[]} chosen */
  const run = (method, chosen) =>
    start(async (stop) => {
      const others = [...new Set(remaining).difference(new Set(chosen))];
      const report = (/** @type {number} */ number) => setFinished(all.length - remaining.length + number);
      const names = [...folders, ...keys].map((name) => `${bucket}/${name}`);
      const job = {
        place: bucket,
        noun: "recovery",
        verb: "undeleted",
        names,
        dialog: { undelete: { keys, folders } },
      };
      if (all.length > 1) remember(job);
      report(0);
      const { failures, untried } = await runEach(chosen, (key) => method(key, stop), report, stop);
      const next = { failures, untried: [...untried, ...others] };
      if (itemsOf(next).length === 0) forget(job);
      await onDone();
      if (itemsOf(next).length) setRemainder(next);
      else onClose();
    });
  const copy = () => run((key, stop) => undelete(bucket, key, stop), remaining);
  const remove = () => run((key) => removeMarkers(bucket, key), offersCopy ? failed : remaining);

  return html`<${Dialog} title=${plan ? `Undelete ${some(all.length, "object")}?` : "Undelete"} onClose=${stopOr(onClose)}>
    ${
      remainder
        ? html`<p>${count(all.length - remaining.length)} of ${some(all.length, "object")} undeleted.</p>
            <${Remaining} remainder=${remainder} verb="undeleted" nameOf=${String} />`
        : html`<${Names} names=${all} />`
    }
    ${folders.length > 0 && !remainder && html`<p>This includes every deleted object in the selected folders, whenever it was deleted.</p>`}
    ${
      plan &&
      offersCopy &&
      !remainder &&
      html`<p>
        The newest version is copied${!plan.isSuspended && ", and the deletion stays in the history"}. The copy does not keep
        the version ID, the modification time, the retention or the legal hold, nor the annotations of an object above${" "}
        ${bytes(COPY_OBJECT_MAX_BYTES)}.
      </p>`
    }
    ${!remainder && html`<p>An object keeps its ACL, so one that was public or shared is so again.</p>`}
    ${
      offersRemoval &&
      html`<p class="notice warning">
        ${plan.isSuspended ? "Versioning is suspended, so undeleting removes" : "Instead of a copy, you can remove"} the delete
        markers. That <strong>permanently erases the deletion from the history</strong>: a later restore treats the object as if
        it had never been deleted.
      </p>`
    }
    ${failed.length > 0 && !plan?.mayRemove && html`<p class="hint">The bucket's owner can remove the delete markers instead.</p>`}
    <p role="status">${isBusy ? `${count(finished)} of ${some(all.length, "object")}` : !plan && !unloaded && "Listing objects…"}</p>
    <${Problem} error=${error ?? unloaded} />
    <footer>
      <button type="button" onClick=${stopOr(onClose)}>${isBusy ? "Stop" : remainder ? "Close" : "Cancel"}</button>
      ${offersRemoval && html`<${ConfirmButton} about=${remainder} disabled=${isBusy || !remaining.length} onClick=${remove}>Remove delete markers<//>`}
      ${offersCopy && html`<button type="button" class="primary" disabled=${isBusy || !remaining.length} onClick=${copy}>${remainder ? "Continue" : "Undelete"}</button>`}
    </footer>
  <//>`;
}
