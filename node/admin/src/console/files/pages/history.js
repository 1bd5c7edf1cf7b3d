// The versions of one object, and the actions on a single version.

import { ReviewDialog } from "../confirm.js";
import { COPY_OBJECT_MAX_BYTES, restoreVersion } from "../copy.js";
import { removeObjects } from "../s3.js";
import { bytes, versionDate } from "../text.js";
import { Dialog, FormDialog, html, Name, Pager, Problem, useDialog, useLoad } from "../ui.js";
import { useEffect, useRef, useState } from "../vendor/hooks.mjs";
import { copyReplacesVersion, listHistory, visibleVersioning } from "../versions.js";
import { Bypass, LockDialog, LockFacts, loadLock } from "./lock.js";
import { Details, DownloadButton, nameOf } from "./object.js";
import { UndeleteDialog } from "./undelete.js";

/**
 * @typedef {import("../versions.js").Version} Version
 * @typedef {import("../versions.js").Versioning} Versioning
 * @typedef {{ bucket: string, version: Version, versioning: Versioning, onDone: () => Promise<void>, onClose: () => void }} ActionProps
 */

const PAGE_VERSIONS = 20;

/** The dialog of an action replaces the list, which returns at the same page.
 * @param {{ bucket: string, objectKey: string, versioning: Versioning, canWrite: boolean, onChanged: () => Promise<void>,
 *   onClose: () => void }} props
 */
export function HistoryDialog({ bucket, objectKey: key, versioning, canWrite, onChanged, onClose }) {
  const [pages, setPages] = useState(/** @type {(string | null)[]} */ ([null]));
  const after = pages.at(-1) ?? null;
  const {
    value: page,
    error,
    reload,
  } = useLoad(() => listHistory(bucket, key, after, PAGE_VERSIONS), [bucket, key, after]);
  const { dialog, open, close } = useDialog();
  useEffect(() => {
    // The last version of this page was deleted.
    if (page?.versions.length === 0 && after) setPages(pages.slice(0, -1));
  }, [page]);
  const changed = async () => {
    await Promise.all([reload(), onChanged()]);
  };
  const restored = async () => {
    await changed();
    setPages([null]);
  };
  const shared = { bucket, versioning, canWrite, onClose: close };
  if (dialog.show) return html`<${VersionDialog} ...${shared} version=${dialog.show} />`;
  if (dialog.lock) return html`<${LockDialog} ...${shared} version=${dialog.lock} />`;
  if (dialog.restore) return html`<${RestoreDialog} ...${shared} version=${dialog.restore} onDone=${restored} />`;
  if (dialog.undelete) return html`<${UndeleteDialog} ...${shared} keys=${[key]} onDone=${changed} />`;
  if (dialog.delete) return html`<${DeleteVersionDialog} ...${shared} version=${dialog.delete} onDone=${changed} />`;

  const actions = (/** @type {Version} */ version) => {
    const { isCurrent, isDeleted } = version;
    const button = (/** @type {string} */ label, /** @type {() => unknown} */ run) =>
      html`<button type="button" class="quiet" onClick=${run}>${label}</button>`;
    return [
      canWrite && isDeleted && isCurrent && button("Undelete", () => open({ undelete: true })),
      canWrite && !isDeleted && !isCurrent && button("Restore…", () => open({ restore: version })),
      !isDeleted && html`<${DownloadButton} class="quiet" bucket=${bucket} entries=${[{ key, item: version }]} />`,
      !isDeleted && versioning.hasLock && button("Lock…", () => open({ lock: version })),
      canWrite && button("Delete…", () => open({ delete: version })),
    ];
  };
  return html`<${Dialog} title=${html`Versions of <${Name} text=${nameOf(key)} />`} isWide=${true} onClose=${onClose}>
    <${Problem} error=${error} />
    ${page?.versions.length === 0 && html`<p class="empty">This object has no versions.</p>`}
    ${
      page?.versions[0] &&
      html`<div class="scroll history"><table>
        <thead>
          <tr><th>Time</th><th class="number">Size</th><th><span class="unseen">Actions</span></th></tr>
        </thead>
        <tbody>
          ${page.versions.map(
            (version) => html`<tr key=${version.version}>
              <th scope="row">
                ${
                  version.isDeleted
                    ? html`${versionDate(version.modified)} <span class="tag bad">delete marker</span>`
                    : html`<button type="button" class="link" onClick=${() => open({ show: version })}>${versionDate(version.modified)}</button>`
                }
                ${version.isCurrent && html`${" "}<span class="tag">current</span>`}
              </th>
              <td class="number">${!version.isDeleted && bytes(version.size)}</td>
              <td class="actions">${actions(version)}</td>
            </tr>`,
          )}
        </tbody>
      </table></div>`
    }
    <${Pager} label="Pages of versions" pages=${pages} next=${page?.next} onTurn=${setPages} />
    <footer><button type="button" onClick=${onClose}>Close</button></footer>
  <//>`;
}

/** @param {{ bucket: string, version: Version, onClose: () => void }} props */
const VersionDialog = ({ bucket, version, onClose }) =>
  html`<${Dialog} title=${html`Version of <${Name} text=${nameOf(version.key)} />`} isWide=${true} onClose=${onClose}>
    <${Details} bucket=${bucket} item=${version} />
    <footer>
      <button type="button" onClick=${onClose}>Back</button>
      <${DownloadButton} class="primary" bucket=${bucket} entries=${[{ key: version.key, item: version }]} />
    </footer>
  <//>`;

/** @param {{ version: Version, children?: any }} props */
const Facts = ({ version, children }) => html`<dl class="facts">
  <dt>Key</dt><dd><${Name} text=${version.key} /></dd>
  <dt>Time</dt><dd>${versionDate(version.modified)}</dd>
  ${!version.isDeleted && html`<dt>Size</dt><dd>${bytes(version.size)}</dd>`}
  ${children}
</dl>`;

/** @param {ActionProps} props */
function RestoreDialog({ bucket, version, onDone, onClose }) {
  const [copied, setCopied] = useState(0);
  const stopper = useRef(new AbortController());
  const stop = () => stopper.current.abort(new Error("The restore was stopped, and no version was added."));
  useEffect(() => stop, []);
  const restore = () => {
    stopper.current = new AbortController();
    return restoreVersion(bucket, version, setCopied, stopper.current.signal).then(onDone);
  };
  const read = async () => ({
    status: (await visibleVersioning(bucket))?.status,
    replacesVersion: await copyReplacesVersion(bucket, version),
  });
  const describe = (/** @type {Awaited<ReturnType<typeof read>>} */ { replacesVersion }) => html`
    <${Facts} version=${version} />
    ${
      replacesVersion
        ? html`<p class="notice warning">
            Versioning is suspended, so the copy of this version <strong>permanently replaces</strong> the version that was
            written while versioning was not enabled. To keep that version, enable versioning first.
          </p>`
        : html`<p>A copy of this version becomes the current version. The content of all existing versions is kept.</p>`
    }
    <p>
      The copy does not keep the ACL, the retention or the legal hold. It is <strong>private</strong> unless the bucket's settings
      give access to it.
    </p>
    ${copied > 0 && html`<progress aria-label="Bytes copied" max=${version.size} value=${copied}></progress>`}
  `;
  const onStop = version.size > COPY_OBJECT_MAX_BYTES ? stop : undefined;
  return html`<${ReviewDialog} title="Restore this version?" button="Restore" save=${restore} ...${{ read, describe, onStop, onClose }} />`;
}

/** @param {ActionProps} props */
function DeleteVersionDialog({ bucket, version, versioning, onDone, onClose }) {
  const isLockable = versioning.hasLock && !version.isDeleted;
  const { value: lock, error } = useLoad(
    async () => (isLockable ? loadLock(bucket, version) : null),
    [bucket, version],
  );
  const [bypasses, setBypasses] = useState(false);
  const remove = async () => {
    const [failed] = await removeObjects(bucket, [version], bypasses);
    if (failed) throw new Error(failed.message);
    await onDone();
  };
  const kind = version.isDeleted ? "delete marker" : "version";
  return html`<${FormDialog} title="Permanently delete this ${kind}?" button="Delete permanently" isDanger=${true} save=${remove} onClose=${onClose}>
    <${Facts} version=${version}>${lock && html`<${LockFacts} lock=${lock} />`}<//>
    <p class="notice warning">
      This ${kind} is deleted <strong>permanently</strong>. This cannot be undone.
      ${version.isCurrent && " The previous version, if there is one, becomes current."}
    </p>
    <${Problem} error=${error} />
    ${lock?.retention?.mode === "GOVERNANCE" && html`<${Bypass} checked=${bypasses} onChange=${setBypasses} />`}
  <//>`;
}
