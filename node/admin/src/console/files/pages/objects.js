// The objects of a bucket, by folder and page by page.

import { parsePath } from "../input.js";
import { sorted, useListing } from "../listing.js";
import { admin, Refused, who } from "../session.js";
import { count, some } from "../text.js";
import { Checkbox, FormDialog, html, Name, Problem, useAction, useDialog, useLoad } from "../ui.js";
import { UnfinishedWork } from "../unfinished.js";
import { add } from "../uploads.js";
import { useEffect, useMemo, useRef, useState } from "../vendor/hooks.mjs";
import { visibleVersioning } from "../versions.js";
import { DeleteDialog } from "./delete.js";
import { DownloadDialog } from "./download.js";
import { Entries, place, targetsOf } from "./entries.js";
import { dropped, picked } from "./files.js";
import { canWriteSomewhere, OwnFolders, permissionsAt } from "./folders.js";
import { HistoryDialog } from "./history.js";
import { DownloadButton, LinkDialog, ObjectPane } from "./object.js";
import { RestoreFolderDialog } from "./restore.js";
import { TransferDialog } from "./transfer.js";
import { UndeleteDialog } from "./undelete.js";
import { useUploads } from "./uploads.js";

/**
 * @typedef {import("../listing.js").Entry} Entry
 * @typedef {import("../listing.js").Order} Order
 * @typedef {{ text: string, scope: import("../listing.js").Scope }} Search
 */

const RELOAD_AFTER_MS = 400;
const SEARCH_AFTER_MS = 250;
const PAGE_ROWS = 200;
const QUERY_EXAMPLE = 'tags.project = "moon" AND size > 65536';

/** @param {import("./bucket.js").BucketProps} props */
export function Objects(props) {
  const { bucket, query } = props;
  const { folders } = props.mine;
  // A user who has one folder starts in it.
  const home = folders.length === 1 && !props.mine.reads ? folders[0]?.prefix : undefined;
  const prefix = query.get("prefix") ?? home ?? "";
  const mine = permissionsAt(props.mine, prefix);
  const { value, error } = useLoad(async () => (mine.reads ? visibleVersioning(bucket) : null), [bucket, mine.reads]);
  const [showsDeleted, setShowsDeleted] = useState(false);
  const [order, setOrder] = useState(/** @type {Order} */ ({ column: "name", isDescending: false }));
  if (mine.reads || mine.writes) {
    return html`<${Problem} error=${error} />
      <${Folder}
        key=${prefix}
        ...${props}
        mine=${mine}
        prefix=${prefix}
        versioning=${value?.status ? value : null}
        showsDeleted=${showsDeleted}
        setShowsDeleted=${setShowsDeleted}
        order=${order}
        setOrder=${setOrder}
      />`;
  }
  if (folders.length) return html`<${OwnFolders} bucket=${bucket} folders=${folders} />`;
  return html`<${NoPermission} ...${props} />`;
}

/** @param {import("./bucket.js").BucketProps} props */
export function NoPermission({ me, bucket, refreshMe }) {
  const { isBusy, error, act } = useAction();
  const holder = who().session ? "role" : "access key";
  const allow = () =>
    admin("POST", `/v1/buckets/${bucket}/rights`, { key: me.id, change: "allow-write" }).then(refreshMe);
  return html`<p>Your ${holder} has no permissions for this bucket.</p>
    <${Problem} error=${error} />
    ${me.operator && html`<button type="button" disabled=${isBusy} onClick=${() => act(allow)}>Grant my ${who().session ? "role" : "key"} read and write access</button>`}`;
}

/** `versioning` is null unless the bucket can have versions.
 * @param {import("./bucket.js").BucketProps & { prefix: string, versioning: import("../versions.js").Versioning | null,
 *   showsDeleted: boolean, setShowsDeleted: (shows: boolean) => void, order: Order, setOrder: (order: Order) => void }} props
 */
function Folder({ me, bucket, mine, manages, prefix, versioning, showsDeleted, setShowsDeleted, order, setOrder }) {
  const [search, setSearch] = useState(/** @type {Search} */ ({ text: "", scope: "folder" }));
  const [wantedPage, setPage] = useState(0);
  const [chosenKeys, setChosenKeys] = useState(/** @type {Set<string>} */ (new Set()));
  const { dialog, open, close } = useDialog();
  const isReordered = order.column !== "name" || order.isDescending;
  const { listing, error, isLoadingMore, reload, loadMore } = useListing(
    { bucket, prefix, ...search, showsDeleted },
    mine.reads,
    isReordered,
  );
  const changed = async () => {
    setChosenKeys(new Set());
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
  const turn = (/** @type {number} */ page) => {
    setPage(page);
    setChosenKeys(new Set());
  };
  /** @template T @param {(value: T) => void} set @returns {(value: T) => void} */
  const fromStart = (set) => (value) => {
    turn(0);
    set(value);
  };
  const all = useMemo(() => sorted(listing?.entries ?? [], order), [listing, order]);
  const pages = Math.ceil(all.length / PAGE_ROWS);
  const page = Math.max(0, Math.min(wantedPage, pages - 1));
  const entries = all.slice(page * PAGE_ROWS, (page + 1) * PAGE_ROWS);
  const chosen = entries.filter(({ key }) => chosenKeys.has(key));
  const isVersioned = Boolean(versioning);
  const isQuery = search.scope === "query" && search.text !== "";
  const isUnlistable = !search.text && !showsDeleted && error instanceof Refused && error.code === "AccessDenied";
  const isWorking = dialog.transfer || dialog.delete || dialog.undelete || dialog.restore || dialog.history;
  const actions = (/** @type {Entry[]} */ targets, /** @type {string} */ deleteLabel) =>
    html`<${Actions} me=${me} mine=${mine} entries=${targets} deleteLabel=${deleteLabel} open=${open} />`;
  const pager = (/** @type {string} */ label) =>
    pages > 1 &&
    html`<nav class="pages" aria-label=${label}>
      <button type="button" disabled=${page === 0} onClick=${() => turn(page - 1)}>Previous</button>
      <span>Page ${page + 1} of ${pages}${listing?.next && "+"}</span>
      <button type="button" disabled=${page === pages - 1} onClick=${() => turn(page + 1)}>Next</button>
    </nav>`;

  return html`<${DropZone} onFiles=${mine.writes && upload}>
    <div class="bar">
      <${Trail} bucket=${bucket} prefix=${prefix} />
      <span class="push"></span>
      ${versioning && manages && html`<button type="button" onClick=${() => open({ restore: { prefix } })}>Restore folder…</button>`}
      ${
        mine.writes &&
        html`<button type="button" onClick=${() => open({ folder: true })}>New folder</button>
          <${Pick} label="Upload folder" isFolder=${true} onFiles=${upload} />
          <${Pick} label="Upload files" isPrimary=${true} onFiles=${upload} />`
      }
    </div>
    <div class="bar" hidden=${!mine.reads || chosen.length > 0}>
      <${SearchBox} onSearch=${fromStart(setSearch)} />
      <span class="push"></span>
      ${versioning && !isQuery && html`<${Checkbox} label="Show deleted objects" role="switch" checked=${showsDeleted} onChange=${fromStart(setShowsDeleted)} />`}
    </div>
    ${
      chosen.length > 0 &&
      html`<div class="bar" role="group" aria-label="Selection">
        <strong>${count(chosen.length)} selected</strong>
        ${!chosen.some(({ isDeleted }) => isDeleted) && html`<${DownloadButton} bucket=${bucket} entries=${chosen} open=${open} />`}
        ${actions(chosen, `Delete ${some(chosen.length, "item")}`)}
      </div>`
    }
    ${!isWorking && html`<${UnfinishedWork} place=${bucket} open=${open} />`}
    <${Problem} error=${isUnlistable ? null : error} />
    ${isUnlistable && html`<p class="empty">You may not list this folder. That requires the permission <code>s3:ListBucket</code>.</p>`}
    ${
      listing?.next &&
      html`<p class="notice row ${isReordered ? "warning" : ""}">
        <span class="push" role="status">${
          isQuery
            ? "The search and its order do not cover all objects yet."
            : `${search.text ? "The search" : "This list"} and its order cover only the first ${count(listing.scanned)} keys.`
        }${isLoadingMore && " Loading more…"}</span>
        <button type="button" disabled=${isLoadingMore} onClick=${loadMore}>${search.text ? "Search further" : "Load more"}</button>
      </p>`
    }
    ${pager("Pages of this folder")}
    ${
      entries.length > 0 &&
      html`<${Entries}
        ...${{ bucket, prefix, isVersioned, open, entries, order, chosen }}
        onSort=${fromStart(setOrder)}
        onChoose=${(/** @type {Entry[]} */ next) => setChosenKeys(new Set(next.map(({ key }) => key)))}
        canWrite=${mine.writes}
      />`
    }
    ${listing && !entries.length && html`<${Nothing} text=${search.text} mine=${mine} />`}
    ${!listing && !error && html`<p class="hint" role="status">${search.text ? "Searching…" : "Loading…"}</p>`}
    ${pager("Pages of this folder, below the list")}
    ${dialog.show && html`<${ObjectPane} ...${{ me, bucket, isVersioned, open }} item=${dialog.show.item} actions=${actions([dialog.show], "Delete")} onClose=${close} />`}
    ${dialog.history && html`<${HistoryDialog} bucket=${bucket} objectKey=${dialog.history} versioning=${versioning} canWrite=${mine.writes} onChanged=${changed} onClose=${close} />`}
    ${dialog.restore && html`<${RestoreFolderDialog} bucket=${bucket} ...${dialog.restore} onChanged=${changed} onClose=${close} />`}
    ${dialog.link && html`<${LinkDialog} me=${me} bucket=${bucket} item=${dialog.link} onClose=${close} />`}
    ${dialog.download && html`<${DownloadDialog} bucket=${bucket} prefix=${prefix} entries=${dialog.download} onClose=${close} />`}
    ${dialog.transfer && html`<${TransferDialog} ...${{ me, bucket, prefix, isVersioned }} ...${dialog.transfer} onDone=${changed} onClose=${close} />`}
    ${dialog.delete && html`<${DeleteDialog} bucket=${bucket} ...${dialog.delete} onDone=${changed} onClose=${close} />`}
    ${dialog.undelete && html`<${UndeleteDialog} bucket=${bucket} ...${dialog.undelete} onDone=${changed} onClose=${close} />`}
    ${dialog.folder && html`<${FolderDialog} bucket=${bucket} prefix=${prefix} onClose=${close} />`}
  <//>`;
}

/** The buttons that undelete, rename, move, copy and delete entries.
 * @param {{ me: import("../main.js").Me, mine: import("../main.js").MyBucket, entries: Entry[], deleteLabel: string,
 *   open: (dialog: any) => void }} props
 */
function Actions({ me, mine, entries, deleteLabel, open }) {
  const deleted = entries.filter(({ isDeleted }) => isDeleted);
  const alreadyDeleted = deleted.map(({ key }) => key);
  const targets = { ...targetsOf(entries), alreadyDeleted };
  const transfer = (/** @type {string} */ action) =>
    !alreadyDeleted.length &&
    html`<button type="button" onClick=${() => open({ transfer: { action, entries } })}>${action}…</button>`;
  return html`
    ${mine.writes && deleted.length > 0 && html`<button type="button" onClick=${() => open({ undelete: targetsOf(deleted) })}>Undelete…</button>`}
    ${mine.writes && entries.length === 1 && transfer("Rename")}
    ${mine.writes && transfer("Move")}
    ${me.buckets.some(canWriteSomewhere) && transfer("Copy")}
    ${mine.writes && html`<button type="button" class="danger" onClick=${() => open({ delete: targets })}>${deleteLabel}</button>`}
  `;
}

/** Reports the search once the user pauses typing. A query is invalid until it is complete, so it waits for Enter.
 * @param {{ onSearch: (search: Search) => void }} props
 */
function SearchBox({ onSearch }) {
  const [search, setSearch] = useState(/** @type {Search} */ ({ text: "", scope: "folder" }));
  const timer = useRef(0);
  const change = (/** @type {Partial<Search>} */ changes) => {
    const next = { ...search, ...changes };
    setSearch(next);
    clearTimeout(timer.current);
    const isTypingQuery = next.scope === "query" && changes.text;
    if (!isTypingQuery) timer.current = setTimeout(() => onSearch(next), SEARCH_AFTER_MS);
  };
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    clearTimeout(timer.current);
    onSearch(search);
  };
  const isQuery = search.scope === "query";
  return html`<form class="search ${isQuery ? "query" : ""}" role="search" onSubmit=${submit}>
    <input type="search" placeholder=${isQuery ? QUERY_EXAMPLE : "Search"} spellcheck=${false} aria-label="Search" value=${search.text} onInput=${(/** @type {any} */ { target }) => change({ text: target.value })} />
    <select aria-label="Search scope" value=${search.scope} onChange=${(/** @type {any} */ { target }) => change({ scope: target.value })}>
      <option value="folder">in this folder</option>
      <option value="subfolders">with subfolders</option>
      <option value="prefix">by exact prefix</option>
      <option value="query">by query</option>
    </select>
    ${isQuery && html`<button type="submit">Find</button>`}
  </form>`;
}

/** @param {{ text: string, mine: import("../main.js").MyBucket }} props */
const Nothing = ({ text, mine }) => {
  if (!mine.reads)
    return html`<p class="empty">You can upload objects but not list them. Drop files here to upload them.</p>`;
  if (text) return html`<p class="empty">No objects match “<${Name} text=${text} />”.</p>`;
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
    const name = parsePath(String(form.get("name")), "folder name").replace(/\/$/, "");
    add(bucket, [{ key: `${prefix}${name}/`, file: new File([], `${name}/`) }]);
    location.hash = place(bucket, `${prefix}${name}/`);
  };
  return html`<${FormDialog} title="New folder" button="Create" save=${make} onClose=${onClose}>
    <label>Name <input name="name" required autofocus spellcheck="false" /></label>
  <//>`;
};
