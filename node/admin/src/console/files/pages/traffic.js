// Graphs of the cluster's client traffic during the last hour.

import { Chart } from "../chart.js";
import { called } from "../health.js";
import { bytes, count, milliseconds, rounded } from "../text.js";
import { html } from "../ui.js";

/**
 * @typedef {"requests" | "client_errors" | "server_errors" | "received_bytes" | "sent_bytes"} Counter
 * @typedef {"latency_p50_us" | "latency_p99_us"} Percentile
 * @typedef {Record<Counter, number> & Record<Percentile, number | null>} Totals
 * @typedef {{ id: string, state: "included" | "unreachable", version: string | null }} Source
 * @typedef {{ start_ms: number, end_ms: number, interval_ms: number, intervals: Totals[], total: Totals,
 *   nodes: Source[] }} Traffic
 */

/** Dividing by the first moments of the interval in progress would turn one request into a spike. */
const RATE_PERIOD_MIN_MS = 10_000;

/** @param {{ traffic: Traffic, nodes: import("../health.js").Node[] }} props */
export function TrafficCharts({ traffic, nodes }) {
  const { start_ms: startMs, end_ms: endMs, interval_ms: stepMs, intervals, total } = traffic;
  const seconds = (/** @type {number} */ index) =>
    Math.min(stepMs, Math.max(RATE_PERIOD_MIN_MS, endMs - startMs - index * stepMs)) / 1000;
  /** @param {string} name @param {string} style @param {Counter} counter @param {(total: number) => string} format */
  const rate = (name, style, counter, format) => {
    const values = intervals.map((totals, index) => totals[counter] / seconds(index));
    return { name, style, values, summary: format(total[counter]) };
  };
  const latency = (/** @type {number} */ us) => milliseconds(us / 1000);
  /** @param {string} name @param {string} style @param {Percentile} field */
  const percentile = (name, style, field) => {
    const values = intervals.map((totals) => totals[field]);
    return { name, style, values, summary: total[field] === null ? "–" : latency(total[field]) };
  };
  const perSecond = (/** @type {number} */ value) => `${rounded(value)}/s`;
  const charts = [
    { title: "Requests", format: perSecond, series: [rate("Total", "first", "requests", count)] },
    {
      title: "Errors",
      format: perSecond,
      series: [
        rate("Server (5xx)", "failed", "server_errors", count),
        rate("Client (4xx)", "second", "client_errors", count),
      ],
    },
    {
      title: "Latency",
      format: latency,
      series: [
        percentile("Median", "first", "latency_p50_us"),
        percentile("99th percentile", "second", "latency_p99_us"),
      ],
    },
    {
      title: "Throughput",
      format: (/** @type {number} */ value) => `${bytes(value)}/s`,
      isBinary: true,
      series: [rate("Downloaded", "first", "sent_bytes", bytes), rate("Uploaded", "second", "received_bytes", bytes)],
    },
  ];
  const name = (/** @type {Source} */ { id }) => {
    const node = nodes.find((node) => node.id === id);
    return `${called(node, id)} (no response)`;
  };
  const omitted = traffic.nodes.filter(({ state }) => state !== "included");
  return html`
    ${omitted.length > 0 && html`<p class="notice warning">The graphs omit the traffic of ${omitted.map(name).join(", ")}.</p>`}
    <div class="cards halves">
      ${charts.map((chart) => html`<${Chart} key=${chart.title} ...${chart} startMs=${startMs} stepMs=${stepMs} />`)}
    </div>
  `;
}
