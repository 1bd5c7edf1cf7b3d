// A map of the zones and their nodes, as seen from the node that serves the console.

import { called, isUp, linkState, offers } from "../health.js";
import { milliseconds, shortId, some } from "../text.js";
import { html, Name } from "../ui.js";

/**
 * @typedef {import("../health.js").Node} Node
 * @typedef {import("../health.js").Status} Status
 */

const SIGNS = { good: "✓", warning: "!", bad: "✕" };

/** @param {Node} node @param {Status} status @returns {{ style: keyof typeof SIGNS, text: string }} */
function healthOf(node, status) {
  if (!isUp(node)) return { style: "bad", text: linkState(node, status) };
  const worst = status.overall.problems.find((problem) => problem.node === node.id);
  if (!worst) return { style: "good", text: "healthy" };
  return {
    style: worst.severity === "warning" ? "warning" : "bad",
    text: (worst.code ?? worst.kind).replaceAll("-", " "),
  };
}

/** @param {{ status: Status, sources: import("./traffic.js").Source[] }} props */
export function ZoneMap({ status, sources }) {
  const zones = [...new Set(status.nodes.map(({ zone }) => zone))].sort((a, b) => +!a - +!b || a.localeCompare(b));
  const versionOf = (/** @type {Node} */ { id }) => {
    const source = sources.find((source) => source.id === id);
    return source?.version && source.version !== status.version ? `version ${source.version}` : null;
  };
  return html`<div class="zones">
    ${zones.map((zone) => {
      const nodes = status.nodes.filter((node) => node.zone === zone);
      return html`<section key=${zone} class="zone">
        <h3><${Name} text=${zone || "No zone"} /> <span class="hint">${some(nodes.length, "node")}</span></h3>
        <ul>
          ${nodes.map((node) => html`<${Tile} key=${node.id} node=${node} health=${healthOf(node, status)} version=${versionOf(node)} witness=${status.shares?.witness} />`)}
        </ul>
      </section>`;
    })}
  </div>`;
}

/** The name of a node, with its ID unless that is the name. @param {{ node: Node }} props */
export const NodeName = ({ node }) =>
  html`<${Name} text=${called(node)} />${node.name && html` <code class="hint" title=${node.id}>${shortId(node.id)}</code>`}`;

/** @param {{ node: Node, health: ReturnType<typeof healthOf>, version: string | null, witness?: string | null }} props */
function Tile({ node, health: { style, text }, version, witness }) {
  const roundTrip = isUp(node) && node.round_trip_ms !== null && milliseconds(node.round_trip_ms);
  return html`<li class="node">
    <span class="sign ${style}" aria-hidden="true">${SIGNS[style]}</span>
    <div class="push">
      <${NodeName} node=${node} />
      <div class="hint"><span class=${style}>${text}</span> · ${offers(node, witness)}${version && ` · ${version}`}</div>
    </div>
    ${node.state === "this-node" ? html`<span class="tag">this node</span>` : roundTrip && html`<span class="tag" title="Round-trip time">⇄ ${roundTrip}</span>`}
  </li>`;
}
