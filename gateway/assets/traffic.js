// Plots of the cluster's bytes and requests per second over the last hour.

import { counted, el, facts, setText, size, svg } from "./elements.js";

const HOUR_MS = 3600000;

/** @typedef {"read_bytes" | "written_bytes" | "metadata_requests" | "data_requests"} Rate */
/** @typedef {Record<Rate, number | null> & { time_ms: number, uncounted_nodes: number }} Sample */
/** @typedef {{ rate: Rate, name: string, style: string }} Series */

/** @param {number} rate */
const bytesPerSecond = (rate) => `${size(Math.round(rate))}/s`;

/** @param {number} rate */
const perSecond = (rate) => `${rate.toLocaleString(undefined, { maximumFractionDigits: rate < 10 ? 2 : 0 })}/s`;

/**
 * The SVG path of one rate. An unknown value interrupts the line.
 * @param {Sample[]} samples
 * @param {Rate} rate
 * @param {number} peak
 * @param {number} nowMs
 */
function pathOf(samples, rate, peak, nowMs) {
  let path = "";
  let connected = false;
  for (const sample of samples) {
    const value = sample[rate];
    if (value !== null) {
      const x = 1000 * (1 - (nowMs - sample.time_ms) / HOUR_MS);
      const y = 95 - (90 * value) / (peak || 1);
      const point = `${x.toFixed(1)},${y.toFixed(1)}`;
      // A segment of length zero makes an isolated sample visible as a dot.
      path += connected ? `L${point}` : `M${point}h0`;
    }
    connected = value !== null;
  }
  return path;
}

/**
 * One plot, with the current value of each series as text.
 * @param {string} title
 * @param {Series[]} series
 * @param {(rate: number) => string} format
 */
function plot(title, series, format) {
  const current = facts(series.map((one) => one.name));
  const paths = series.map((one) => svg("path", { class: one.style }));
  const image = svg("svg", { class: "trend", viewBox: "0 0 1000 100", preserveAspectRatio: "none", role: "img", "aria-label": title }, paths);
  const scale = el("span", {});
  const legend = series.map((one) => `${one.name}: ${one.style} line.`).join(" ");
  const axis = el("p", { class: "axis quiet" }, el("span", {}, "1 h ago"), scale, el("span", {}, "now"));

  /**
   * @param {Sample[]} samples
   * @param {number} nowMs
   */
  function show(samples, nowMs) {
    const values = series.flatMap((one) => samples.flatMap((sample) => sample[one.rate] ?? []));
    const peak = Math.max(0, ...values);
    series.forEach((one, index) => {
      const value = samples.at(-1)?.[one.rate] ?? null;
      current.set(one.name, value === null ? "–" : format(value));
      paths[index].setAttribute("d", pathOf(samples, one.rate, peak, nowMs));
    });
    const summary = values.length ? `peak ${format(peak)}` : "not measured yet";
    setText(scale, summary);
    image.setAttribute("aria-label", `${title} over the last hour: ${summary}`);
  }

  return { node: el("div", {}, current.node, image, axis, el("p", { class: "quiet" }, legend)), show };
}

export function trafficSection() {
  const plots = [
    plot("Bytes per second", [
      { rate: "read_bytes", name: "Read", style: "solid" },
      { rate: "written_bytes", name: "Written", style: "dashed" },
    ], bytesPerSecond),
    plot("Requests per second", [
      { rate: "metadata_requests", name: "Metadata requests", style: "solid" },
      { rate: "data_requests", name: "Data requests", style: "dashed" },
    ], perSecond),
  ];
  const note = el("p", { class: "quiet" });

  /**
   * @param {Sample[]} samples
   * @param {number} nowMs
   */
  function show(samples, nowMs) {
    const recent = samples.filter((sample) => nowMs - sample.time_ms <= HOUR_MS);
    for (const one of plots) one.show(recent, nowMs);
    const uncounted = recent.at(-1)?.uncounted_nodes ?? 0;
    setText(note, uncounted ? `The current rates leave out ${counted(uncounted, "node", "nodes")}. A node is counted once it has reported its counters twice.` : "");
  }

  return { node: el("div", {}, el("div", { class: "plots" }, plots.map((one) => one.node)), note), show };
}
