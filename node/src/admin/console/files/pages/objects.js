// The objects of a bucket, by folder and page by page.

import { list } from "../s3.js";
import { admin } from "../session.js";
import { bytes, date, some } from "../text.js";
import { Checkbox, FormDialog, html, Name, Pager, Problem, useAction, useDialog, useLoad } from "../ui.js";
import { add } from "../uploads.js";
import { useEffect, useRef, useState } from "../vendor/hooks.mjs";
import { listWithDeleted, undelete, visibleVersioning } from "../versions.js";
import { DeleteDialog } from "./delete.js";
import { dropped, picked } from "./files.js";
import { HistoryDialog } from "./history.js";
import { LinkDialog, ObjectDialog, save } from "./object.js";
import { RestoreFolderDialog } from "./restore.js";
import { useUploads } from "./uploads.js";

/** @typedef {import("../s3.js").Item} Item */

const RELOAD_AFTER_MS = 400;

/** Where a folder is shown. @param {string} bucket @param {string} prefix */
const place = (bucket, prefix) => `#/buckets/${bucket}${prefix && `?prefix=${encodeURIComponent(prefix)}`}`;

/** @param {import("./bucket.js").BucketProps} props */
export function Objects(props) {
  const { me, bucket, mine, query, refreshMe } = props;
  const { value, error } = useLoad(async () => (mine.reads ? visibleVersioning(bucket) : null), [bucket, mine.reads]);
  const [showsDeleted, setShowsDeleted] = useState(false);
  if (mine.reads || mine.writes) {
    return html`<${Problem} error=${error} />
      <${Folder}
        key=${query.get("prefix")}
        ...${props}
        prefix=${query.get("prefix") ?? ""}
        versioning=${value?.status ? value : null}
        showsDeleted=${showsDeleted}
        setShowsDeleted=${setShowsDeleted}
      />`;
  }
  const allow = async () => {
    await admin("POST", `/v1/buckets/${bucket}/rights`, { key: me.id, change: "allow-write" });
    await refreshMe();
  };
  return html`<${NotMine} allow=${me.operator && allow} />`;
}

/** @param {{ allow: false | (() => Promise<void>) }} props */
function NotMine({ allow }) {
  const { isBusy, error, act } = useAction();
  return html`<p>Your access key has no permissions for this bucket.</p>
    <${Problem} error=${error} />
    ${allow && html`<button type="button" disabled=${isBusy} onClick=${() => act(allow)}>Grant my key read and write access</button>`}`;
}

/** `versioning` is null unless the bucket can have versions.
 * @param {import("./bucket.js").BucketProps & { prefix: string, versioning: import("../versions.js").Versioning | null,
 *   showsDeleted: boolean, setShowsDeleted: (shows: boolean) => void }} props
 */
function Folder({ me, bucket, mine, manages, prefix, versioning, showsDeleted, setShowsDeleted }) {
  const [begin, setBegin] = useState("");
  const [pages, setPages] = useState(/** @type {(string | null)[]} */ ([null]));
  const [chosen, setChosen] = useState(/** @type {Set<string>} */ (new Set()));
  const { dialog, open, close } = useDialog();
  const token = pages.at(-1) ?? null;
  const undeletion = useAction();
  /** @returns {Promise<import("../s3.js").Page>} */
  const load = async () => {
    if (!mine.reads) return { folders: [], items: [], next: null };
    return (showsDeleted ? listWithDeleted : list)(bucket, prefix + begin, token);
  };
  const { value: page, error, reload } = useLoad(load, [bucket, prefix, begin, token, showsDeleted]);
  const changed = async () => {
    setChosen(new Set());
    await reload();
  };

  const done = useUploads().filter((upload) => upload.state === "done" && upload.bucket === bucket).length;
  useEffect(() => {
    const timer = done ? setTimeout(reload, RELOAD_AFTER_MS) : undefined;
    return () => clearTimeout(timer);
  }, [done, reload]);

  const upload = (/** @type {{ path: string, file: File }[]} */ files) =>
    add(
      bucket,
      files.map(({ path, file }) => ({ key: prefix + path, file })),
    );
  const turn = (/** @type {(string | null)[]} */ next) => {
    setPages(next);
    setChosen(new Set());
  };
  const search = (/** @type {any} */ { target }) => {
    turn([null]);
    setBegin(target.value);
  };
  const showDeleted = (/** @type {boolean} */ shows) => {
    turn([null]);
    setShowsDeleted(shows);
  };
  // The object that stands for the folder itself has nothing to show, unless somebody put something into it.
  const items = page?.items.filter(({ key, size }) => key !== prefix || size) ?? [];
  const names = [...(page?.folders ?? []), ...items.map(({ key }) => key)];
  const deletedKeys = items.filter(({ isDeleted }) => isDeleted).map(({ key }) => key);
  const alreadyDeleted = [...(page?.deletedFolders ?? []), ...deletedKeys];
  const choose = (/** @type {string} */ name) => {
    const next = new Set(chosen);
    if (!next.delete(name)) next.add(name);
    setChosen(next);
  };
  const remove = () => {
    const folders = page?.folders.filter((name) => chosen.has(name)) ?? [];
    open({ delete: { folders, alreadyDeleted, keys: [...chosen].filter((name) => !folders.includes(name)) } });
  };
  const areAllChosen = names.length > 0 && names.every((name) => chosen.has(name));
  const relative = (/** @type {string} */ key) => key.slice(prefix.length) || key;
  const cells = (/** @type {Item} */ item) => {
    const shared = { item, name: relative(item.key), open };
    if (!item.isDeleted) return html`<${ItemCells} ...${shared} bucket=${bucket} isVersioned=${Boolean(versioning)} />`;
    const onUndelete = () => undeletion.act(() => undelete(bucket, item.key).then(changed));
    return html`<${DeletedCells} ...${shared} isBusy=${undeletion.isBusy} onUndelete=${mine.writes && onUndelete} />`;
  };

  return html`<${DropZone} onFiles=${mine.writes && upload}>
    <div class="bar">
      <${Trail} bucket=${bucket} prefix=${prefix} />
      <span class="push"></span>
      ${
        chosen.size > 0 && mine.writes
          ? html`<button type="button" class="danger" onClick=${remove}>
              Delete ${some(chosen.size, "item")}
            </button>`
          : html`<input
              type="search"
              placeholder="Filter by prefix"
              aria-label="Filter by prefix"
              value=${begin}
              onInput=${search}
            />`
      }
      ${
        mine.writes &&
        html`<button type="button" onClick=${() => open({ folder: true })}>New folder</button>
          <${Pick} label="Upload folder" isFolder=${true} onFiles=${upload} />
          <${Pick} label="Upload files" isPrimary=${true} onFiles=${upload} />`
      }
    </div>
    ${
      versioning &&
      html`<div class="bar">
        <${Checkbox} label="Show deleted objects" role="switch" checked=${showsDeleted} onChange=${showDeleted} />
        <span class="push"></span>
        ${manages && html`<button type="button" onClick=${() => open({ restore: true })}>Restore folder…</button>`}
      </div>`
    }
    <${Problem} error=${undeletion.error ?? error} />
    ${
      names.length > 0 &&
      html`<div class="scroll"><table class="objects">
        <thead>
          <tr>
            ${
              mine.writes &&
              html`<th class="check">
                <input
                  type="checkbox"
                  aria-label="Select all on this page"
                  checked=${areAllChosen}
                  onChange=${() => setChosen(new Set(areAllChosen ? [] : names))}
                />
              </th>`
            }
            <th>Name</th>
            <th class="number">Size</th>
            <th>Last modified</th>
            <th><span class="unseen">Actions</span></th>
          </tr>
        </thead>
        <tbody>
          ${names.map((name) => {
            const item = items.find(({ key }) => key === name);
            return html`<tr key=${name} class=${chosen.has(name) ? "chosen" : ""}>
              ${
                mine.writes &&
                html`<td class="check">
                  <input type="checkbox" aria-label=${relative(name)} checked=${chosen.has(name)} onChange=${() => choose(name)} />
                </td>`
              }
              ${
                item
                  ? cells(item)
                  : html`<th scope="row">
                        <a class="folder" href=${place(bucket, name)}><${Name} text=${relative(name)} /></a>
                        ${alreadyDeleted.includes(name) && html`<${DeletedTag} />`}
                      </th>
                      <td></td><td></td><td></td>`
              }
            </tr>`;
          })}
        </tbody>
      </table></div>`
    }
    ${page && !names.length && html`<${Nothing} begin=${begin} mine=${mine} />`}
    <${Pager} label="Pages of this folder" pages=${pages} next=${page?.next} onTurn=${turn} />
    ${dialog?.show && html`<${ObjectDialog} bucket=${bucket} item=${dialog.show} isVersioned=${Boolean(versioning)} open=${open} mine=${mine} onClose=${close} />`}
    ${dialog?.history && html`<${HistoryDialog} bucket=${bucket} objectKey=${dialog.history} versioning=${versioning} canWrite=${mine.writes} onChanged=${changed} onClose=${close} />`}
    ${dialog?.restore && html`<${RestoreFolderDialog} bucket=${bucket} prefix=${prefix} onChanged=${changed} onClose=${close} />`}
    ${dialog?.link && html`<${LinkDialog} me=${me} bucket=${bucket} item=${dialog.link} onClose=${close} />`}
    ${dialog?.delete && html`<${DeleteDialog} bucket=${bucket} ...${dialog.delete} onDone=${changed} onClose=${close} />`}
    ${dialog?.folder && html`<${FolderDialog} bucket=${bucket} prefix=${prefix} onClose=${close} />`}
  <//>`;
}

/** @param {{ item: Item, name: string, bucket: string, isVersioned: boolean, open: (dialog: any) => void }} props */
const ItemCells = ({ item, name, bucket, isVersioned, open }) => html`
  <th scope="row">
    <button type="button" class="link" onClick=${() => open({ show: item })}><${Name} text=${name} /></button>
  </th>
  <td class="number">${bytes(item.size)}</td>
  <td>${date(item.modified)}</td>
  <td class="actions">
    ${isVersioned && html`<button type="button" class="quiet" aria-label=${`Versions of ${name}`} onClick=${() => open({ history: item.key })}>Versions</button>`}
    <button type="button" class="quiet" aria-label=${`Link to ${name}`} onClick=${() => open({ link: item })}>Link</button>
    <button type="button" class="quiet" aria-label=${`Download ${name}`} onClick=${() => save(bucket, item.key)}>Download</button>
  </td>
`;

const DeletedTag = () => html`${" "}<span class="tag bad">deleted</span>`;

/** @param {{ item: Item, name: string, isBusy: boolean, onUndelete: false | (() => void), open: (dialog: any) => void }} props */
const DeletedCells = ({ item, name, isBusy, onUndelete, open }) => html`
  <th scope="row">
    <button type="button" class="link" onClick=${() => open({ history: item.key })}><${Name} text=${name} /></button>
    <${DeletedTag} />
  </th>
  <td></td>
  <td>${date(item.modified)}</td>
  <td class="actions">
    <button type="button" class="quiet" aria-label=${`Versions of ${name}`} onClick=${() => open({ history: item.key })}>Versions</button>
    ${onUndelete && html`<button type="button" class="quiet" aria-label=${`Undelete ${name}`} disabled=${isBusy} onClick=${onUndelete}>Undelete</button>`}
  </td>
`;

/** @param {{ begin: string, mine: import("../main.js").MyBucket }} props */
const Nothing = ({ begin, mine }) => {
  if (!mine.reads)
    return html`<p class="empty">You can upload objects but not list them. Drop files here to upload them.</p>`;
  if (begin) return html`<p class="empty">No objects match the prefix “<${Name} text=${begin} />”.</p>`;
  return html`<p class="empty">This folder is empty.${mine.writes && " Drop files or folders here to upload them."}</p>`;
};

/** The folders above. @param {{ bucket: string, prefix: string }} props */
function Trail({ bucket, prefix }) {
  const parts = prefix.split("/").slice(0, -1);
  return html`<nav class="trail" aria-label="Folders">
    <a href=${place(bucket, "")}>All</a>
    ${parts.map((part, index) => {
      const above = `${parts.slice(0, index + 1).join("/")}/`;
      return html`<span key=${above}> / <a href=${place(bucket, above)}><${Name} text=${part || "(no name)"} /></a></span>`;
    })}
  </nav>`;
}

/** Takes files that are dropped anywhere in it.
 * @param {{ onFiles: false | ((files: { path: string, file: File }[]) => void), children?: any }} props
 */
function DropZone({ onFiles, children }) {
  const [isOver, setOver] = useState(false);
  const over = (/** @type {DragEvent} */ event) => {
    if (!onFiles || !event.dataTransfer?.types.includes("Files")) return;
    event.preventDefault();
    setOver(true);
  };
  const leave = (/** @type {DragEvent} */ event) => {
    const to = event.relatedTarget;
    if (!(to instanceof Node && event.currentTarget instanceof Node && event.currentTarget.contains(to)))
      setOver(false);
  };
  const drop = (/** @type {DragEvent} */ event) => {
    event.preventDefault();
    setOver(false);
    if (onFiles && event.dataTransfer) void dropped(event.dataTransfer).then(onFiles);
  };
  return html`<div class="drop ${isOver ? "over" : ""}" onDragOver=${over} onDragLeave=${leave} onDrop=${drop}>${children}</div>`;
}

/** A button that asks for files. @param {{ label: string, isFolder?: boolean, isPrimary?: boolean, onFiles: (files: any[]) => void }} props */
function Pick({ label, isFolder, isPrimary, onFiles }) {
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  const change = (/** @type {any} */ { target }) => {
    onFiles(picked(target.files));
    target.value = "";
  };
  return html`
    <button type="button" class=${isPrimary ? "primary" : "spare"} onClick=${() => input.current?.click()}>${label}</button>
    <input ref=${input} type="file" hidden multiple webkitdirectory=${Boolean(isFolder)} aria-label=${label} onChange=${change} />
  `;
}

/** @param {{ bucket: string, prefix: string, onClose: () => void }} props */
const FolderDialog = ({ bucket, prefix, onClose }) => {
  const make = async (/** @type {FormData} */ form) => {
    const name = String(form.get("name")).replace(/\/+$/, "");
    add(bucket, [{ key: `${prefix}${name}/`, file: new File([], `${name}/`) }]);
    location.hash = place(bucket, `${prefix}${name}/`);
  };
  return html`<${FormDialog} title="New folder" button="Create" save=${make} onClose=${onClose}>
    <label>Name <input name="name" required autofocus spellcheck="false" /></label>
  <//>`;
};
