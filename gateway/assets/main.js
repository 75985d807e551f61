// The console: which page is shown, who looks, and what comes in live.

import { clientsPage } from "./clients.js";
import { ask, el, field, say, setText } from "./elements.js";
import { directoryPage, filePage } from "./files.js";
import { keysPage } from "./keys.js";
import { finishLogin, loginActions } from "./login.js";
import { overviewPage, safetyLine } from "./overview.js";
import { events, theme, who } from "./server.js";
import { snapshotsPage } from "./snapshots.js";
import { spacePage } from "./space.js";
import { trashPage } from "./trash.js";

const main = document.getElementById("main");
const safety = document.getElementById("safety");
const live = document.getElementById("live");
const THEMES = ["auto", "light", "dark"];
const HISTORY = 40;

let page = null;
let last = null;
let listening = null;
let history = [];

function route(first) {
  const hash = location.hash || "#/";
  // The skip link leads into the page, not to another one.
  if (hash === "#main") return main.focus();
  page?.close();
  const at = (prefix) => (hash.startsWith(prefix) ? hash.slice(prefix.length) || "/" : null);
  const tidy = (path) => (path.length > 1 ? path.replace(/\/+$/, "") : path);
  const [file, directory, space, trash] = [at("#/file/"), at("#/files"), at("#/space"), at("#/trash")];
  const snapshots = at("#/snapshots");
  if (file !== null) page = filePage(main, tidy(`/${file}`));
  else if (directory !== null) page = directoryPage(main, tidy(directory));
  else if (space !== null) page = spacePage(main, tidy(space));
  else if (trash !== null) page = trashPage(main, tidy(trash));
  else if (snapshots !== null) page = snapshotsPage(main, snapshots === "/" && !hash.endsWith("/") ? null : tidy(snapshots));
  else if (hash === "#/clients") page = clientsPage(main);
  else if (hash === "#/keys") page = keysPage(main);
  else page = overviewPage(main);
  const onFiles = file !== null || directory !== null;
  let current = document.getElementById(trash === null ? "to-overview" : "to-trash");
  if (space !== null) current = document.getElementById("to-space");
  if (snapshots !== null) current = document.getElementById("to-snapshots");
  if (hash === "#/clients") current = document.getElementById("to-clients");
  if (hash === "#/keys") current = document.getElementById("to-keys");
  if (onFiles) current = document.getElementById("to-files");
  document.querySelector(".top [aria-current]")?.removeAttribute("aria-current");
  current.setAttribute("aria-current", "page");
  document.title = current.id === "to-overview" ? "Cairn" : `${current.textContent} – Cairn`;
  if (last) page.show(last);
  if (!onFiles) history.forEach((set) => page.changed(set, false));
  if (!first) main.focus();
}

function told(name, data) {
  if (name === "overview") {
    last = data;
    safetyLine(safety, data);
    showWho();
    page?.show(data);
  } else if (name === "changes") {
    // After a break the feed begins with recent changes again.
    if (data.index <= listening.told) return;
    history = [...history, data].slice(-HISTORY);
    page?.changed(data, Date.now() - listening.since > 2000);
  } else if (name === "lost") {
    page?.refresh();
  }
}

function listen() {
  listening?.stop.abort();
  history = [];
  const mine = { stop: new AbortController(), since: Date.now(), told: 0, lostAt: 0 };
  listening = mine;
  events("/events", mine.stop.signal, told, (state, error) => {
    if (mine !== listening) return;
    setText(live, state === "live" ? "live" : "not connected");
    mine.since = Date.now();
    if (state === "live") {
      mine.told = history.at(-1)?.index ?? 0;
      // Of what changed meanwhile nobody tells.
      if (mine.lostAt) page?.refresh();
      mine.lostAt = 0;
    } else if (state === "refused" && who.token()) {
      who.signIn(who.user(), "");
      showWho();
      say(`${error.message}. Sign in again.`, true);
      listen();
    } else {
      mine.lostAt ||= Date.now();
      const finding = { code: "no-answer", text: "This gateway does not answer: this page is out of date.", advice: "Retrying. You can also open the console of another namenode." };
      safetyLine(safety, { safety: { level: "bad", margin: null, findings: [finding], since_ms: mine.lostAt, since_seen: true, repair: { seconds_left: null } } });
    }
  });
}

function showWho() {
  const believed = last?.user;
  let text = "Sign in";
  if (who.token()) text = believed ? `Signed in: ${believed}` : "Signed in";
  else if (who.user()) text = last && !believed ? `${who.user()} is not known here` : `User: ${who.user()}`;
  setText(document.getElementById("who"), text);
}

function onSignedIn() {
  last = null;
  showWho();
  listen();
  route(true);
}

document.getElementById("who").addEventListener("click", async () => {
  const logins = location.protocol === "https:" ? await loginActions(onSignedIn) : [];
  const name = field("User name", who.user());
  const secret = field("Token, if the gateway requires one", who.token(), "password");
  ask("Who are you?", el("div", {}, name.node, secret.node), [...logins, ["Sign in", () => {
    who.signIn(name.input.value.trim(), secret.input.value.trim());
    onSignedIn();
  }, "main"]]);
});

function showTheme() {
  const chosen = theme.get();
  if (chosen === "auto") delete document.documentElement.dataset.theme;
  else document.documentElement.dataset.theme = chosen;
  setText(document.getElementById("theme"), `Theme: ${chosen}`);
}

document.getElementById("theme").addEventListener("click", () => {
  theme.set(THEMES[(THEMES.indexOf(theme.get()) + 1) % THEMES.length]);
  showTheme();
});

window.addEventListener("hashchange", () => route(false));
showTheme();
await finishLogin().catch((error) => say(`The sign-in failed: ${error.message}`, true));
showWho();
route(true);
listen();
