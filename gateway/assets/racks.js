// The overview's table of racks. Selecting a rack narrows the table of datanodes to it.

import { el, setText, size, table } from "./elements.js";

/** @typedef {{ rack: string, alive: boolean, replicas: number, used_bytes: number, available_bytes: number }} Datanode */
/** @typedef {{ name: string, members: Datanode[], down: number, warned: number }} Rack */

/**
 * @param {Rack} rack
 * @param {(node: Datanode) => number} figure
 */
const sum = (rack, figure) => rack.members.reduce((total, node) => total + figure(node), 0);

/** @param {Rack} rack */
function stateText({ down, warned }) {
  return [down && `${down} down`, warned && `${warned} degraded`].filter(Boolean).join(", ") || "healthy";
}

/** @param {Rack} rack */
function stateClass({ down, warned }) {
  if (down) return "bad";
  return warned ? "warned" : "good";
}

/**
 * The racks, those with problems first.
 * @param {Datanode[]} datanodes
 * @param {(node: Datanode) => string} stateOf
 */
function group(datanodes, stateOf) {
  /** @type {Map<string, Rack>} */
  const racks = new Map();
  for (const node of datanodes) {
    const rack = racks.get(node.rack) ?? { name: node.rack, members: [], down: 0, warned: 0 };
    const state = stateOf(node);
    rack.members.push(node);
    rack.down += Number(state === "bad");
    rack.warned += Number(state === "warned");
    racks.set(node.rack, rack);
  }
  return [...racks.values()].sort((a, b) => b.down - a.down || b.warned - a.warned || a.name.localeCompare(b.name, "en", { numeric: true }));
}

/**
 * @param {(node: Datanode) => string} stateOf "good", "warned" or "bad"
 * @param {() => void} onSelect
 */
export function racksSection(stateOf, onSelect) {
  /** @type {string | null} */
  let selected = null;

  /** @param {string} name */
  function toggle(name) {
    selected = selected === name ? null : name;
    onSelect();
  }

  /** @type {{ title: string, kind?: string, of: (rack: Rack) => string | Node, state?: (rack: Rack) => string }[]} */
  const columns = [
    { title: "Rack", kind: "name", of: ({ name }) => el("button", { type: "button", onclick: () => toggle(name) }, name || "–") },
    { title: "Datanodes", kind: "number", of: (rack) => String(rack.members.length) },
    { title: "State", of: stateText, state: stateClass },
    { title: "Used", kind: "number", of: (rack) => size(sum(rack, (node) => node.used_bytes)) },
    { title: "Available", kind: "number wide", of: (rack) => size(sum(rack, (node) => (node.alive ? node.available_bytes : 0))) },
    { title: "Replicas", kind: "number wide", of: (rack) => sum(rack, (node) => node.replicas).toLocaleString() },
  ];
  const list = table("Racks", columns, (/** @type {Rack} */ rack) => rack.name);
  const note = el("p", { class: "quiet", "aria-live": "polite" });
  const node = el("div", { hidden: true }, list.node, note);

  /**
   * Returns the datanodes of the selected rack, or all of them.
   * @param {Datanode[]} datanodes
   */
  function show(datanodes) {
    const racks = group(datanodes, stateOf);
    const chosen = racks.find((rack) => rack.name === selected);
    node.hidden = racks.length < 2;
    list.show(node.hidden ? [] : racks);
    setText(note, chosen ? `Only rack ${chosen.name} is listed below. Select it again to list all.` : "Select a rack to list only its datanodes.");
    return chosen?.members ?? datanodes;
  }

  return { node, show };
}
