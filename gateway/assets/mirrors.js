// The overview's table of mirrors.

import { duration, el, table } from "./elements.js";

/**
 * @typedef {object} Mirror
 * @property {string} path
 * @property {string} state
 * @property {string} peer
 * @property {string} pair
 * @property {number | null} data_time_ms
 * @property {number} lag_seconds
 */

/** @type {{ title: string, kind?: string, of: (mirror: Mirror) => string }[]} */
const COLUMNS = [
  { title: "Directory", of: (mirror) => mirror.path },
  { title: "State", of: (mirror) => mirror.state },
  { title: "Other side", kind: "wide", of: (mirror) => mirror.peer },
  { title: "Lag", kind: "number", of: (mirror) => (mirror.data_time_ms === null ? "no copy yet" : duration(mirror.lag_seconds)) },
];

export function mirrorsSection() {
  const mirrors = table("Mirrors", COLUMNS, (/** @type {Mirror} */ mirror) => `${mirror.pair} ${mirror.path}`);
  const node = el("div");

  /** @param {Mirror[]} all */
  function show(all) {
    mirrors.show(all);
    if (!all.length) node.replaceChildren();
    else if (!node.firstChild) node.append(el("h2", {}, "Mirrors"), mirrors.node);
  }

  return { node, show };
}
