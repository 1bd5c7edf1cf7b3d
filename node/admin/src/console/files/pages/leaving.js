// The progress of a node's removal, and when the node may be stopped.

import { isUp } from "../health.js";
import { percent } from "../text.js";
import { html, Name } from "../ui.js";
import { NodeName } from "./zones.js";

/**
 * @typedef {import("../health.js").Node} Node
 * @typedef {import("../health.js").Status} Status
 * @typedef {import("./cluster.js").Layout} Layout
 */

/** @param {{ node: Node, layout: Layout, status: Status | null }} props */
export function Leaving({ node, layout, status }) {
  const { text, isSafe } = nextStep(node, layout, status);
  return html`<p class="notice ${isSafe ? "" : "warning"}" role="status">
    Node <${NodeName} node=${node} />, formerly in zone <strong><${Name} text=${node.former_zone ?? ""} /></strong>, ${text}
  </p>`;
}

/** `text` follows the node's name. @param {Node} node @param {Layout} layout @param {Status | null} status */
function nextStep(node, layout, status) {
  if (node.no_role === "leaving") {
    const progress = `is being removed. The migration is ${percent(layout.shares_synced, layout.shares)} complete.`;
    const advice = isUp(node) ? "Keep it running." : "It is unreachable; start it if you can, and do not erase it.";
    return { text: `${progress} ${advice}` };
  }
  if (node.no_role === "kept") {
    return {
      text: "was removed, but may hold data that a forced layout lost. Keep its disks, and keep it running while blocks are missing.",
    };
  }
  if (node.no_role === "lost") {
    return { text: "was declared lost. Stop it, and keep its disks until you have verified that no data is missing." };
  }
  if (!isUp(node)) {
    return {
      text: "was removed, and is offline. You can forget it. Keep its disks unless it had handed over all its data.",
      isSafe: true,
    };
  }
  const handover = status?.former_owners?.find(({ id }) => id === node.id);
  if (!handover) return { text: "was removed. Keep it running until it reports that it has handed over all its data." };
  if (!handover.is_empty) return { text: `was removed, and ${handover.summary}.` };
  const place = node.state === "this-node" ? " in the console of another node" : "";
  return { text: `has handed over all its data. You can stop it now, and then forget it${place}.`, isSafe: true };
}
