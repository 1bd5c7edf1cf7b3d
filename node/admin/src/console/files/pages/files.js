// Files and folders that people drop or choose, with their paths.

/** @typedef {{ path: string, file: File }} Found */

/** What a field for files holds. @param {FileList} files @returns {Found[]} */
export const picked = (files) => [...files].map((file) => ({ path: file.webkitRelativePath || file.name, file }));

/** What was dropped, with all that is in its folders. @param {DataTransfer} transfer @returns {Promise<Found[]>} */
export async function dropped(transfer) {
  // The list is empty again after the event.
  const entries = [...transfer.items].map((item) => item.webkitGetAsEntry?.()).filter((entry) => entry != null);
  if (!entries.length) return picked(transfer.files);
  return (await Promise.all(entries.map((entry) => within(entry)))).flat();
}

/** @param {FileSystemEntry} entry @returns {Promise<Found[]>} */
async function within(entry) {
  const path = entry.fullPath.replace(/^\//, "");
  if (entry.isFile) {
    const file = await new Promise((done, fail) => /** @type {FileSystemFileEntry} */ (entry).file(done, fail));
    return [{ path, file }];
  }
  const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
  /** @type {Found[]} */
  const found = [];
  // It gives a hundred at a time.
  for (;;) {
    /** @type {FileSystemEntry[]} */
    const some = await new Promise((done, fail) => reader.readEntries(done, fail));
    if (!some.length) return found;
    for (const inner of some) found.push(...(await within(inner)));
  }
}
