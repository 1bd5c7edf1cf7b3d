// The number of objects in buckets. The usage counts every version, delete marker and K2V item as an object, as quotas do.

import { some } from "./text.js";

/** @typedef {{ current_objects: number, noncurrent_versions: number, delete_markers: number, items: number }} Counts */

/** Everything other than current objects, such as `2 noncurrent versions, 1 delete marker`. @param {Counts} counts */
export const otherCounts = ({ noncurrent_versions: versions, delete_markers: markers, items }) =>
  [
    versions && some(versions, "noncurrent version"),
    markers && some(markers, "delete marker"),
    items && some(items, "K2V item"),
  ]
    .filter(Boolean)
    .join(", ");

/** The content of one or more buckets in words. @param {Pick<import("./pages/buckets.js").BucketSummary, "usage" | "counts">[]} buckets */
export function describeContent(buckets) {
  if (!buckets.every(({ counts }) => counts)) {
    const total = buckets.reduce((sum, { usage }) => sum + (usage?.objects ?? 0), 0);
    return `${some(total, "object")} including versions and K2V items`;
  }
  const sum = (/** @type {keyof Counts} */ field) =>
    buckets.reduce((sum, { counts }) => sum + (counts?.[field] ?? 0), 0);
  const others = otherCounts({
    current_objects: 0,
    noncurrent_versions: sum("noncurrent_versions"),
    delete_markers: sum("delete_markers"),
    items: sum("items"),
  });
  return [some(sum("current_objects"), "object"), others].filter(Boolean).join(", ");
}
