// What the status of a cluster means for people: what is wrong, and what to do about it.

import { bytes, duration, shortId, some } from "./text.js";

/**
 * @typedef {{ rows: number, blocks: number, bytes: number }} Amount
 * @typedef {{ at_least: Amount, at_most: Amount, uncounted: number }} Missing
 * @typedef {{ id: string, partitions: number, why: string, reason?: string, missing: Missing, seconds_left: number | null,
 *   cannot_reach: string[], away_seconds?: number }} Lack
 * @typedef {"this-node" | "connected" | "connecting" | "lost" | "failing" | "no-address"} LinkState
 * @typedef {{ id: string, name: string, role: "storage" | "gateway" | "absent" | "none", no_role: string | null, zone: string, capacity_bytes: number,
 *   tags: string[], host: string | null, address: string | null, state: LinkState, round_trip_ms: number | null, problem: string | null
 *   }} Node
 * @typedef {{ folder: string, holds: string, size_bytes: number | null, free_bytes: number | null, state: string, why: string | null }} Disk
 * @typedef {{ id: string, told: "told" | "older-version" | "no-answer", disks: Disk[] }} NodeDisks
 * @typedef {{ state: "done" | "moving" } | { state: "copying", shares: number } | { state: "waiting", nodes: string[] }} Transition
 * @typedef {{ bucket: string | null, key: string }} LostObject
 * @typedef {{ id: string, version: string, health: { state: "well" | "unwell", reason: string }, nodes: Node[], disks?: NodeDisks[],
 *   copies: { state: "full" | "lacking", partitions: number, partitions_below: number, worst_missing: number, missing: Missing, seconds_left: number | null,
 *     lacks: Lack[] },
 *   layout: { version: number, replication_factor: number, transition?: Transition },
 *   storage: { taking: "everything" | "upkeep" | "nothing" }, warnings?: string[], lost?: { objects: LostObject[], more: number } | null,
 *   uploads?: { unfinished: number, bytes: number } | null }} Status
 * @typedef {{ what: string, next?: string, node?: Node, isBad: boolean }} Trouble
 */

/** Copies that only were not compared lately: nothing is known to be missing. */
const UNSEEN = ["starting", "outdated"];

/** @type {Record<string, string>} */
const WHY = {
  "old-copy": "its data folder is an older copy, so it serves no more",
  lost: "it lacks blocks that no node has any more",
  behind: "it has not heard of the newest layout yet",
  syncing: "it is copying what the newest layout gave it",
  "disk-away": "a disk with blocks is missing there",
  "disk-full": "it has no room for them",
  failing: "it could not store them after an error of its own; its log says more",
  clock: "its clock is behind",
  missed: "it was not reached when something was written, and copies what it missed",
  comparing: "it found a difference to others, and copies what is missing",
};

/** @type {Record<string, string>} */
export const DISK = {
  "in-use": "in use",
  "nearly-full": "nearly full: it takes no new data",
  full: "full",
  "read-only": "only read, since a write failed",
  away: "missing",
  resting: "resting",
};

/** @type {Record<string, string>} */
const NO_ROLE = {
  new: "is new and has no role yet.",
  "left-out": "was left out of the layout while it was away. Apply the layout to give it a part again.",
  leaving: "is leaving. Keep it running until nothing moves.",
  removed: "was removed and is not needed any more. Stop it, and have the others forget it.",
  kept: "has no part any more, and may have what others lost. Stop it, and keep its folders.",
  lost: "was declared lost. Stop it.",
};

export const isUp = (/** @type {Node} */ node) => node.state === "this-node" || node.state === "connected";

/** What tells a node from the others, in commands too. @param {Node | undefined} node @param {string} [id] */
export function called(node, id = "") {
  const short = shortId(node?.id ?? id);
  return node?.name || (node?.host ? `${node.host} (${short})` : short);
}

/** Is nothing known to be missing? @param {Status} status */
export const isWhole = ({ copies }) => copies.lacks.every((lack) => isUnseen(lack));

/** Why, as exactly as it was said. @param {Lack} lack */
const reasonOf = ({ reason, why }) => reason ?? why;

const isUnseen = (/** @type {Lack} */ lack) => UNSEEN.includes(reasonOf(lack)) && !lack.cannot_reach.length;

/** How much is missing, as far as that is known. @param {Missing} missing */
export function amount({ at_least: least, at_most: most }) {
  if (least.bytes) return `at least ${bytes(least.bytes)}`;
  if (least.rows) return `at least ${some(least.rows, "entry", "entries")}`;
  return most.bytes ? `at most ${bytes(most.bytes)}` : "";
}

/** Everything that somebody should know, the worst first. @param {Status} status @returns {Trouble[]} */
export function troubles(status) {
  const byId = new Map(status.nodes.map((node) => [node.id, node]));
  const name = (/** @type {string} */ id) => called(byId.get(id), id);
  /** @type {Trouble[]} */
  const found = [];
  const say = (/** @type {string} */ what, /** @type {Partial<Trouble>} */ more = {}) =>
    found.push({ what, isBad: true, ...more });

  if (status.health.state === "unwell") say(`This node does not serve: ${status.health.reason}`);
  const lost = (status.lost?.objects.length ?? 0) + (status.lost?.more ?? 0);
  if (lost) say(`No node has all of ${some(lost, "object")} any more.`, { next: "`trellis repair lost` names them." });
  for (const node of status.nodes) {
    if (["storage", "gateway"].includes(node.role) && !isUp(node)) {
      const held = status.copies.lacks.find((lack) => lack.id === node.id && reasonOf(lack) === "away");
      const missing = held
        ? ` ${some(held.partitions, "partition")} ${held.partitions === 1 ? "has" : "have"} one copy less.`
        : "";
      say(`The node ${called(node)} cannot be reached.${missing}`, { next: node.problem ?? undefined, node });
    } else if (node.no_role && isUp(node)) {
      say(`The node ${called(node)} ${NO_ROLE[node.no_role] ?? "has no role."}`, { isBad: false, node });
    }
  }
  for (const { id, disks } of status.disks ?? []) {
    for (const disk of disks.filter(({ state }) => !["in-use", "other"].includes(state))) {
      say(`The disk ${disk.folder} of ${name(id)} is ${DISK[disk.state] ?? disk.state}.`, {
        next: disk.why ?? undefined,
      });
    }
  }
  // Who is away was named above, and what others may have missed of it.
  const others = status.copies.lacks.filter((lack) => !["away", ...UNSEEN].includes(reasonOf(lack)));
  for (const lack of others) {
    const missing = amount(lack.missing);
    const left = lack.seconds_left ? ` About ${duration(lack.seconds_left)} to go.` : "";
    const many = `${some(lack.partitions, "partition")}${missing && ` (${missing})`}`;
    say(`The node ${name(lack.id)} lacks copies of ${many}: ${WHY[reasonOf(lack)] ?? lack.why}.${left}`);
  }
  for (const warning of status.warnings ?? []) say(warning);
  return found;
}
