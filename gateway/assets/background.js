// The overview's table of background jobs, with the counts that belong to them.

import { duration, el, facts, setText, size, table } from "./elements.js";

/**
 * @typedef {object} Job
 * @property {string} kind
 * @property {number} backlog_chunks
 * @property {number} backlog_bytes
 * @property {number} running
 * @property {number} failed
 * @property {number} bytes_per_second
 * @property {number | null} seconds_left
 * @property {string | null} obstacle
 */
/**
 * @typedef {object} Background
 * @property {Job[]} jobs
 * @property {number} chunks_misplaced
 * @property {number} chunks_delayed
 * @property {number} reports_pending
 * @property {number | null} oldest_unscrubbed_ms
 * @property {boolean} scanning
 * @property {number} bandwidth
 * @property {Record<string, number>} storage
 */

/** @type {{ title: string, kind?: string, of: (job: Job) => string }[]} */
const JOBS = [
  { title: "Job", of: (job) => job.kind },
  { title: "Chunks", kind: "number wide", of: (job) => job.backlog_chunks.toLocaleString() },
  { title: "Backlog", kind: "number", of: (job) => size(job.backlog_bytes) },
  { title: "Running", kind: "number wide", of: (job) => job.running.toLocaleString() },
  { title: "Rate", kind: "number", of: (job) => `${size(job.bytes_per_second)}/s` },
  { title: "Time left", kind: "number", of: (job) => (job.seconds_left === null ? "–" : duration(job.seconds_left)) },
  { title: "Failed", kind: "number wide", of: (job) => job.failed.toLocaleString() },
];

/** @type {Record<string, (storage: Background["storage"]) => string>} */
const CODING = {
  "Stripes": (it) => it.stripes.toLocaleString(),
  "Degraded stripes": (it) => it.stripes_degraded.toLocaleString(),
  "Misplaced stripes": (it) => it.stripes_misplaced.toLocaleString(),
  "Unreadable stripes": (it) => it.stripes_unreadable.toLocaleString(),
  "Erasure-coded data": (it) => size(it.coded_bytes),
  "Estimated space saved": (it) => size(it.saved_bytes),
};

export function backgroundSection() {
  const jobs = table("Background jobs", JOBS, (/** @type {Job} */ job) => job.kind);
  const summary = facts(["Misplaced chunks", "Delayed repairs", "Pending reports", "Oldest unscrubbed replica", "Bandwidth per datanode"]);
  const coding = facts(Object.keys(CODING));
  const coded = el("div", {}, coding.node);
  const note = el("p", { class: "quiet" });
  const node = el("div", { hidden: true }, jobs.node, note, summary.node, coded);

  /** @param {Background | null} background */
  function show(background) {
    node.hidden = !background;
    if (!background) return;
    const age = background.oldest_unscrubbed_ms;
    jobs.show(background.jobs);
    summary.set("Misplaced chunks", background.chunks_misplaced.toLocaleString());
    summary.set("Delayed repairs", background.chunks_delayed.toLocaleString());
    summary.set("Pending reports", background.reports_pending.toLocaleString());
    summary.set("Oldest unscrubbed replica", age === null ? "–" : duration(age / 1000));
    summary.set("Bandwidth per datanode", `${size(background.bandwidth)}/s`);
    coded.hidden = !background.storage.stripes;
    for (const [name, of] of Object.entries(CODING)) coding.set(name, of(background.storage));
    const notes = background.jobs.filter((job) => job.obstacle).map((job) => `The ${job.kind} job waits: ${job.obstacle}.`);
    if (background.scanning) notes.push("The leader is still scanning chunks: counts may be too low.");
    setText(note, notes.join(" "));
  }

  return { node, show };
}
