// The overview's section on backups, the feature level, certificates, pause and recovery.

import { counted, date, duration, el, facts, setText, size, table, time } from "./elements.js";

/** @typedef {{ node_ms: number, authority_ms: number }} Certificates */
/** @typedef {{ certificates: Certificates | null, state?: string }} Member */
/** @typedef {{ backup: number, begun_ms: number, expires_ms: number, complete: boolean }} Hold */
/** @typedef {{ metadata_time_ms: number, unknown_chunks: number, unknown_bytes: number, matching: boolean }} Recovery */
/**
 * @typedef {object} Status
 * @property {number} time_ms
 * @property {number} level
 * @property {boolean} paused
 * @property {Recovery | null} recovery
 * @property {number | null} last_backup_ms
 * @property {Hold[]} holds
 * @property {{ chunks_held: number, chunks_held_unavailable: number }} counts
 * @property {Member[]} namenodes
 * @property {Member[]} datanodes
 */

/** @type {{ title: string, of: (hold: Hold) => string }[]} */
const HOLDS = [
  { title: "Backup", of: (hold) => String(hold.backup) },
  { title: "State", of: (hold) => (hold.complete ? "complete" : "incomplete") },
  { title: "Begun", of: (hold) => time(hold.begun_ms) },
  { title: "Held until", of: (hold) => time(hold.expires_ms) },
];

/**
 * When the first certificate of one kind expires.
 * @param {Status} status
 * @param {keyof Certificates} kind
 */
function earliestExpiry(status, kind) {
  const members = [...status.namenodes, ...status.datanodes].filter((node) => node.state !== "decommissioned");
  const ends = members.flatMap((node) => (node.certificates ? [node.certificates[kind]] : []));
  if (!ends.length) return "–";
  const end = Math.min(...ends);
  return end > status.time_ms ? date(end) : `expired on ${date(end)}`;
}

/** @param {Status} status */
function backupAge(status) {
  if (status.last_backup_ms === null) return "never";
  return `${duration((status.time_ms - status.last_backup_ms) / 1000)} ago`;
}

/** @param {Status} status */
function heldChunks({ counts }) {
  const held = counts.chunks_held.toLocaleString();
  return counts.chunks_held_unavailable ? `${held} (${counts.chunks_held_unavailable.toLocaleString()} unavailable)` : held;
}

/** @param {Status} status */
function mode(status) {
  const modes = [status.recovery ? "in recovery" : "", status.paused ? "paused" : ""];
  return modes.filter(Boolean).join(", ") || "normal";
}

/** @param {Recovery} recovery */
function recoveryText(recovery) {
  const unknown = `${counted(recovery.unknown_chunks, "chunk", "chunks")} (${size(recovery.unknown_bytes)})`;
  const matching = recovery.matching ? " The leader is still checking the datanodes' replicas." : "";
  return `The cluster is read-only, with the metadata of ${time(recovery.metadata_time_ms)}. Ending recovery deletes ${unknown} that this metadata does not know.${matching}`;
}

export function maintenanceSection() {
  const summary = facts(["Mode", "Feature level", "Last backup", "Held chunks", "Node certificates expire", "CA certificate expires"]);
  const recovery = el("p", {});
  const holds = table("Backup holds", HOLDS, (/** @type {Hold} */ hold) => hold.backup);
  holds.node.hidden = true;

  /** @param {Status} status */
  function show(status) {
    summary.set("Mode", mode(status));
    summary.set("Feature level", String(status.level));
    summary.set("Last backup", backupAge(status));
    summary.set("Held chunks", heldChunks(status));
    summary.set("Node certificates expire", earliestExpiry(status, "node_ms"));
    summary.set("CA certificate expires", earliestExpiry(status, "authority_ms"));
    setText(recovery, status.recovery ? recoveryText(status.recovery) : "");
    holds.show(status.holds);
    holds.node.hidden = !status.holds.length;
  }

  return { node: el("div", {}, summary.node, recovery, holds.node), show };
}
