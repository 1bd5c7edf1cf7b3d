// The status of the cluster. The node computes the verdict, so that the console, the CLI and the metrics agree.

import { bytes, duration, shortId, some } from "./text.js";

/**
 * @typedef {{ rows: number, blocks: number, bytes: number }} Amount
 * @typedef {{ at_least: Amount, at_most: Amount, uncounted: number }} Missing
 * @typedef {{ code: string, severity: "warning" | "error" | "critical", kind: string, node: string | null, summary: string, action: string | null }} Problem
 * @typedef {"healthy" | "degraded" | "unavailable"} Verdict
 * @typedef {"this-node" | "connected" | "connecting" | "lost" | "failing" | "no-address"} LinkState
 * @typedef {{ id: string, name: string, role: "storage" | "gateway" | "absent" | "none", no_role: string | null, zone: string, capacity_bytes: number,
 *   tags: string[], host: string | null, address: string | null, state: LinkState, round_trip_ms: number | null, problem: string | null
 *   former_zone: string | null }} Node
 * @typedef {{ folder: string, holds: string, size_bytes: number | null, free_bytes: number | null, state: string, why: string | null }} Disk
 * @typedef {{ id: string, told: "told" | "no-answer", disks: Disk[] }} NodeDisks
 * @typedef {{ state: "done" | "moving" } | { state: "copying", shares: number } | { state: "waiting", nodes: string[] }} Transition
 * @typedef {{ id: string, is_empty: boolean, summary: string }} FormerOwner
 * @typedef {{ name: string, destination: string | null, node: string | null, complete_as_of_ms: number | null, checked_ms: number | null,
 *   old_damage: string | null, errors: { task: string, failed_ms: number, cause: string | null }[] }} Backup
 * @typedef {{ id: string, version: string, uptime_seconds: number, overall: { state: Verdict, problems: Problem[] }, nodes: Node[], disks: NodeDisks[],
 *   former_owners?: FormerOwner[], staged_on: Record<string, string>,
 *   backups: Backup[],
 *   health: { state: "well" | "unwell" },
 *   copies: { state: "full" | "lacking", partitions: number, partitions_below: number, worst_missing: number, missing: Missing,
 *     seconds_left: number | null, lacks: { id: string, away_seconds?: number | null }[] },
 *   work: { id: string, work: { worker: string, bytes_per_s: number, seconds_left: number }[] }[],
 *   layout: { version: number, replication_factor: number, transition: Transition },
 *   protection?: { tolerance: { summary: string }, notes: string[] },
 *   relayed_links?: { nodes: string[], relays: string[] }[],
 *   shares?: { witness: string | null, summary: string[] } | null,
 *   healing: import("./pages/healing.js").Report | null,
 *   uploads: { unfinished: number, bytes: number } | null }} Status
 */

/** How often the status and the layout are polled. */
export const POLL_SECONDS = 4;

export const VERDICTS = {
  healthy: { sign: "✓", title: "Healthy", style: "good", meaning: "No problem is known." },
  degraded: {
    sign: "!",
    title: "Degraded",
    style: "warning",
    meaning: "Reads and writes are served, but the cluster needs attention.",
  },
  unavailable: {
    sign: "✕",
    title: "Unavailable",
    style: "bad",
    meaning: "This node cannot serve some or all requests.",
  },
  unknown: { sign: "?", title: "Unknown", style: "bad", meaning: "This node has stopped reporting its status." },
};

/** A stale status has no verdict. @param {import("./ui.js").Loaded<Status>} status */
export const verdictOf = ({ value, isStale }) => VERDICTS[value && !isStale ? value.overall.state : "unknown"];

/** @type {Record<string, string>} */
export const DISK = {
  "in-use": "in use",
  "nearly-full": "nearly full",
  full: "full",
  "read-only": "read-only",
  away: "missing",
  resting: "temporarily out of use",
  stalled: "stalled",
};

/** @type {Record<string, string>} */
const LINK = {
  "this-node": "this node",
  connected: "connected",
  connecting: "connecting",
  lost: "connection lost",
  failing: "unreachable",
  "no-address": "address unknown",
};

/** The time after its start within which a node notices the peers that were already unreachable. */
const DETECTION_MAX_SECONDS = 60;

/** The state of the connection to a node, and how long that node has been unreachable.
 * @param {Node} node @param {Status | null} status
 */
export function linkState(node, status) {
  const state = LINK[node.state] ?? node.state;
  const seconds = status?.copies.lacks.find((entry) => entry.id === node.id && entry.away_seconds)?.away_seconds;
  if (!status || !seconds || isUp(node)) return state;
  // A node measures an absence only while it runs.
  const isLowerBound = status.uptime_seconds - seconds <= DETECTION_MAX_SECONDS;
  return `${state} for ${isLowerBound ? "at least " : ""}${duration(seconds)}`;
}

export const isDiskFine = (/** @type {Disk} */ { state }) => state === "in-use" || state === "other";

/** The capacity of a node, or the reason why it has none. @param {Node} node @param {string | null} [witness] */
export function offers(node, witness) {
  if (node.id === witness) return "witness";
  if (node.role === "gateway") return "gateway (no storage)";
  if (node.role === "absent") return "left out while offline";
  if (node.former_zone) return node.no_role === "leaving" ? "being removed" : "removed";
  return node.role === "none" ? "no role" : bytes(node.capacity_bytes);
}

export const isUp = (/** @type {Node} */ node) => node.state === "this-node" || node.state === "connected";

/** Whether this node reaches none of several others. It then cannot tell their failure from one of its own network.
 * @param {Status} status
 */
export function isIsolated({ nodes }) {
  const others = nodes.filter(({ role, state }) => ["storage", "gateway"].includes(role) && state !== "this-node");
  return others.length > 1 && !others.some(isUp);
}

/** The name of a node on every page, in the status and in commands. @param {Node | undefined} node @param {string} [id] */
export const called = (node, id = "") => node?.name || shortId(node?.id ?? id);

/** How much is known to be missing. A count omits later writes, so it gives no upper bound. @param {Missing} missing */
export function amount({ at_least: least }) {
  if (least.bytes) return `at least ${bytes(least.bytes)}`;
  if (least.blocks) return `at least ${some(least.blocks, "block")}`;
  return least.rows ? `at least ${some(least.rows, "row")}` : "";
}
