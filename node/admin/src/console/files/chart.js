// A line chart of values over time. The legend shows the values under the pointer, and otherwise a summary of the period.

import { html } from "./ui.js";
import { useState } from "./vendor/hooks.mjs";

/**
 * @typedef {{ name: string, style: string, values: (number | null)[], summary: string }} Series A null value is a gap.
 */

const WIDTH = 600;
const HEIGHT = 100;

const clock = (/** @type {number} */ ms, /** @type {"short" | "medium"} */ timeStyle = "short") =>
  new Date(ms).toLocaleTimeString("en-GB", { timeStyle });

/** The end of the axis: a round number in decimal or in binary units. @param {number} max @param {boolean} isBinary */
function axisEnd(max, isBinary) {
  if (isBinary) return 2 ** Math.ceil(Math.log2(Math.max(max, 1024)));
  const power = 10 ** Math.floor(Math.log10(max || 1));
  return power * ([1, 2, 4, 6, 8].find((step) => step * power >= max) ?? 10);
}

/** @param {{ title: string, series: Series[], startMs: number, stepMs: number, format: (value: number) => string,
 *   isBinary?: boolean }} props
 */
export function Chart({ title, series, startMs, stepMs, format, isBinary = false }) {
  const [pointed, setPointed] = useState(/** @type {number | null} */ (null));
  const last = (series[0]?.values.length ?? 0) - 1;
  const peak = Math.max(0, ...series.flatMap(({ values }) => values.map((value) => value ?? 0)));
  const top = axisEnd(peak, isBinary);
  const x = (/** @type {number} */ index) => (index * WIDTH) / last;
  // A value between two gaps has no line, so it is drawn as a dot: a segment of zero length with round caps.
  const trace = (/** @type {Series} */ { style, values }) => {
    const has = (/** @type {number} */ index) => typeof values[index] === "number";
    let [line, dots] = ["", ""];
    for (const [index, value] of values.entries()) {
      if (value === null) continue;
      const position = `${x(index)} ${HEIGHT * (1 - value / top)}`;
      line += `${has(index - 1) ? "L" : "M"}${position}`;
      if (!has(index - 1) && !has(index + 1)) dots += `M${position}h0`;
    }
    return html`<g class="line ${style}"><path d=${line} /><path class="dots" d=${dots} /></g>`;
  };
  const point = (/** @type {PointerEvent} */ { clientX, currentTarget }) => {
    const { left, width } = /** @type {Element} */ (currentTarget).getBoundingClientRect();
    setPointed(Math.max(0, Math.min(last, Math.round(((clientX - left) / width) * last))));
  };
  const legend = (/** @type {Series} */ { values, summary }) => {
    if (pointed === null) return summary;
    const value = values[pointed] ?? null;
    return value === null ? "–" : format(value);
  };
  return html`<section class="card chart">
    <div class="row">
      <h3>${title}</h3>
      <span class="push"></span>
      <span class="hint">${pointed !== null && clock(startMs + pointed * stepMs, "medium")}</span>
    </div>
    <ul class="legend">
      ${series.map((one) => html`<li key=${one.name} class=${one.style}>${one.name} <strong>${legend(one)}</strong></li>`)}
    </ul>
    <div class="plot">
      <div class="axis y" aria-hidden="true">${[top, top / 2, 0].map((value) => html`<span>${format(value)}</span>`)}</div>
      <svg viewBox="0 0 ${WIDTH} ${HEIGHT}" preserveAspectRatio="none" role="img" aria-label="${title}: peak of ${format(peak)}" onPointerMove=${point} onPointerLeave=${() => setPointed(null)}>
        <path class="grid" d="M0 0H${WIDTH}M0 ${HEIGHT / 2}H${WIDTH}M0 ${HEIGHT}H${WIDTH}" />
        ${series.toReversed().map(trace)}
        ${pointed !== null && html`<path class="cursor" d="M${x(pointed)} 0V${HEIGHT}" />`}
      </svg>
      <div class="axis x" aria-hidden="true">${[0, last / 2, last].map((index) => html`<span>${clock(startMs + index * stepMs)}</span>`)}</div>
    </div>
  </section>`;
}
