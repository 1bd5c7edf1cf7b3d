// The versioning state of a bucket, and listing and deleting versions.

import { aclHeaders } from "./acl.js";
import { restoreVersion } from "./copy.js";
import { call, decodedKey, head, list, pathOf, read, removeObjects, resultOf } from "./s3.js";
import { Refused } from "./session.js";

/**
 * @typedef {import("./s3.js").Item & { version: string, isCurrent: boolean, isDeleted: boolean }} Version `isDeleted`: it is a
 *   delete marker.
 * @typedef {{ status: string, hasLock: boolean }} Versioning `status` is `Enabled`,
 *   `Suspended`, or empty if the bucket never had versioning.
 */

const FOLDER_PAGE_NAMES = 200;
/** A page of a folder with long histories is shown after this many requests, even if it is not full. */
const FOLDER_PAGE_REQUESTS = 10;

/** @param {string} bucket @returns {Promise<Versioning>} */
async function loadVersioning(bucket) {
  const get = (/** @type {string} */ name) => call("GET", `/${bucket}`, { query: { [name]: "" } });
  const status = read(resultOf(await get("versioning"), "VersioningConfiguration"), "Status");
  const lock = status === "Enabled" ? await get("object-lock").catch(nullOn(404)) : null;
  return { status, hasLock: lock !== null };
}

/** The versioning state, or null if the access key may not read it. @param {string} bucket */
export const visibleVersioning = (bucket) => loadVersioning(bucket).catch(nullOn(403));

/** An error handler that turns one HTTP status into null. @param {number} status */
export const nullOn = (status) => (/** @type {unknown} */ error) => {
  if (error instanceof Refused && error.status === status) return null;
  throw error;
};

/** @param {string} bucket @param {"Enabled" | "Suspended"} status */
export const setVersioning = (bucket, status) =>
  call("PUT", `/${bucket}`, {
    query: { versioning: "" },
    body: `<VersioningConfiguration><Status>${status}</Status></VersioningConfiguration>`,
  });

/** One response of ListObjectVersions. `nextKey` is its last key or folder if it is truncated.
 * @param {string} bucket @param {import("./sign.js").Texts} query Empty parameters are omitted.
 */
async function listVersions(bucket, query) {
  const given = Object.fromEntries(Object.entries(query).filter(([, value]) => value));
  const response = await call("GET", `/${bucket}`, { query: { versions: "", "encoding-type": "url", ...given } });
  const xml = resultOf(response, "ListVersionsResult");
  return {
    folders: [...xml.querySelectorAll("CommonPrefixes")].map((entry) => decodedKey(entry, "Prefix")),
    /** @type {Version[]} */
    versions: [...xml.querySelectorAll("Version, DeleteMarker")].map((entry) => ({
      key: decodedKey(entry, "Key"),
      size: Number(read(entry, "Size")),
      modified: new Date(read(entry, "LastModified")),
      version: read(entry, "VersionId"),
      isCurrent: read(entry, "IsLatest") === "true",
      isDeleted: entry.localName === "DeleteMarker",
    })),
    nextKey: read(xml, "IsTruncated") === "true" ? decodedKey(xml, "NextKeyMarker") : null,
    nextVersion: read(xml, "NextVersionIdMarker"),
  };
}

/** A page of a folder that includes deleted objects, and folders that contain only deleted objects.
 * @param {string} bucket @param {string} prefix @param {string | null} after The `next` of the previous page.
 * @param {boolean} isRecursive Whether the objects of subfolders are listed instead of the subfolders.
 * @returns {Promise<import("./s3.js").Page>}
 */
export async function listWithDeleted(bucket, prefix, after, isRecursive) {
  const delimiter = isRecursive ? "" : "/";
  /** @type {string[]} */
  const folders = [];
  /** @type {import("./s3.js").Item[]} */
  const items = [];
  let next = after;
  for (let request = 0; request < FOLDER_PAGE_REQUESTS; request++) {
    // Without a version ID marker, the listing skips the remaining versions of the last key.
    const page = await listVersions(bucket, { prefix, delimiter, "key-marker": next ?? "", "max-keys": "500" });
    folders.push(...page.folders);
    for (const { key, size, modified, isCurrent, isDeleted } of page.versions) {
      if (isCurrent) items.push({ key, size, modified, isDeleted });
    }
    next = page.nextKey;
    if (next === null || folders.length + items.length >= FOLDER_PAGE_NAMES) break;
  }
  // The names that exist are a subset of these, so one page of the same length covers them.
  const count = folders.length + items.length + 1;
  const existing = new Set(folders.length ? (await list(bucket, prefix, null, count, after)).folders : []);
  return { folders, items, next, deletedFolders: folders.filter((name) => !existing.has(name)) };
}

/** A page of the versions of one object, newest first.
 * @param {string} bucket @param {string} key @param {string | null} after The `next` of the previous page. @param {number} count
 */
export async function listHistory(bucket, key, after, count) {
  /** @type {import("./sign.js").Texts} */
  const position = after ? { "key-marker": key, "version-id-marker": after } : {};
  // The key sorts before all other keys that start with it. The extra entry shows whether there is another page.
  const page = await listVersions(bucket, { prefix: key, "max-keys": String(count + 1), ...position });
  const versions = page.versions.filter((version) => version.key === key);
  return {
    versions: versions.slice(0, count),
    next: versions.length > count ? (versions[count - 1]?.version ?? null) : null,
  };
}

/** The newest version of an object that has content, and the delete markers that hide it.
 * @param {string} bucket @param {string} key
 */
async function findHidden(bucket, key) {
  /** @type {Version[]} */
  const markers = [];
  for (let after = /** @type {string | null} */ (null); ;) {
    const page = await listHistory(bucket, key, after, 100);
    for (const version of page.versions) {
      if (!version.isDeleted) return { newest: version, markers };
      markers.push(version);
    }
    if (!page.next) throw new Error("This object cannot be undeleted, because none of its versions is left.");
    after = page.next;
  }
}

/** Whether a write or a deletion in this bucket can destroy a noncurrent version. While versioning is suspended, each
 * replaces the null version of its key. If the state is unknown, that must be assumed.
 * @param {string} bucket
 */
export async function replacesNullVersions(bucket) {
  const state = await visibleVersioning(bucket).catch(() => null);
  return state === null || state.status === "Suspended";
}

/** Whether a key has a null version with content. If the caller may neither read versions nor list the key, that is assumed
 * only while versioning is known to be suspended, because otherwise every write would need a confirmation.
 * @param {string} bucket @param {string} key
 */
export async function hasNullVersion(bucket, key) {
  try {
    return Boolean(await head(bucket, key, "null"));
  } catch (error) {
    // 405 is the response for a delete marker, and 400 that for a version with a customer-provided key.
    if (!(error instanceof Refused && [400, 403, 404, 405].includes(error.status))) throw error;
    if (error.status !== 403) return error.status === 400;
  }
  // A caller that may list the key gets 404 for a missing version, so the denial shows that this one exists.
  if (await list(bucket, key, null, 1).catch(nullOn(403))) return true;
  return (await visibleVersioning(bucket))?.status === "Suspended";
}

/** Whether a copy of `source` to its own key would permanently replace another version.
 * @param {string} bucket @param {Version} source
 */
export const copyReplacesVersion = async (bucket, { key, version }) =>
  version !== "null" && (await replacesNullVersions(bucket)) && hasNullVersion(bucket, key);

/** Makes a copy of the newest version of a deleted object current. That needs only the write permission, and keeps the
 * deletion in the history.
 * @param {string} bucket @param {string} key @param {AbortSignal} stop
 */
export async function undelete(bucket, key, stop) {
  const { newest, markers } = await findHidden(bucket, key);
  if (markers.length === 0) return;
  if (await copyReplacesVersion(bucket, newest)) {
    throw new Error("A copy would permanently replace another version, because versioning is suspended.");
  }
  const options = { acl: await aclHeaders(bucket, key, newest.version), condition: { "if-none-match": "*" } };
  // 412 means that a client has written the key meanwhile, so it is no longer deleted.
  await restoreVersion(bucket, newest, () => {}, stop, options).catch(nullOn(412));
}

/** Undeletes an object by erasing its deletion from the history. @param {string} bucket @param {string} key */
export async function removeMarkers(bucket, key) {
  const [failed] = await removeObjects(bucket, (await findHidden(bucket, key)).markers);
  if (failed) throw new Error(failed.message);
}

/** Whether the caller may delete versions and delete markers of a key. The request names an ID that no version can have,
 * which the node rejects with 400 once it has authorised the request.
 * @param {string} bucket @param {string} key
 */
export const mayDeleteVersions = (bucket, key) =>
  call("DELETE", pathOf(bucket, key), { query: { versionId: "permission-check" } }).then(
    () => true,
    (error) => error.status === 400,
  );

/** Yields all versions of one object, or of the objects below a prefix, in pages.
 * @param {string} bucket @param {{ key: string } | { prefix: string }} target
 */
export async function* versionPages(bucket, target) {
  const only = "key" in target ? target.key : null;
  const prefix = "key" in target ? target.key : target.prefix;
  for (let position = {}; ;) {
    const { versions, nextKey, nextVersion } = await listVersions(bucket, { prefix, ...position });
    yield versions.filter(({ key }) => only === null || key === only);
    if (nextKey === null || (only !== null && nextKey !== only)) return;
    position = { "key-marker": nextKey, "version-id-marker": nextVersion };
  }
}

/** Permanently deletes all versions of one object or of all objects below a prefix, and yields the result of each batch.
 * The current version of a key is deleted last, and only if all others were. Otherwise a locked version or an interruption
 * would make an old version current.
 * @param {string} bucket @param {{ key: string } | { prefix: string }} target @param {boolean} bypassesGovernance
 * @param {AbortSignal} stop
 */
export async function* purge(bucket, target, bypassesGovernance, stop) {
  const only = "key" in target ? target.key : null;
  const range = "key" in target ? { prefix: target.key, "max-keys": "100" } : target;
  for (let after = ""; ;) {
    const page = await listVersions(bucket, { ...range, "key-marker": after });
    const versions = page.versions.filter(({ key }) => only === null || key === only);
    if (versions.length) stop.throwIfAborted();
    const older = versions.filter(({ isCurrent }) => !isCurrent);
    const failed = await removeObjects(bucket, older, bypassesGovernance);
    const blocked = new Set(failed.map(({ key }) => key));
    // The last key of a truncated page may have more versions, so it is listed again.
    const unfinished = page.nextKey !== null && !blocked.has(page.nextKey) ? page.nextKey : null;
    const finished = versions.filter(({ key }) => key !== unfinished);
    const current = finished.filter(({ key, isCurrent }) => isCurrent && !blocked.has(key));
    failed.push(...(await removeObjects(bucket, current, bypassesGovernance)));
    yield { deleted: older.length + current.length - failed.length, failed };
    if (page.nextKey === null || (only !== null && unfinished !== only)) return;
    after = finished.at(-1)?.key ?? after;
  }
}
