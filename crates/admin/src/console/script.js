// The console's page: which view is shown, the keys, and the refresh.

import { filterClients, pollClients, showClients } from "./clients.js";
import { $ } from "./dom.js";
import { takeLoginLink } from "./login.js";
import { showOverview } from "./overview.js";
import { moveTo, pollTree, showTree, treeKey } from "./znodes/tree.js";

const REFRESH_MS = 2000;
const POLL_MS = 1000;

/**
 * In the order of the keys 1, 2 and 3.
 * @type {Map<string, () => Promise<void>>}
 */
const VIEWS = new Map([["overview", showOverview], ["tree", showTree], ["clients", showClients]]);
let view = "overview";

function go() {
  const [place, query] = location.hash.slice(2).split("?");
  view = VIEWS.has(place) ? place : "overview";
  if (view === "tree") moveTo(new URLSearchParams(query).get("path") || "/");
  if (view === "clients") filterClients(new URLSearchParams(query).get("filter") ?? "");
  for (const name of VIEWS.keys()) $(name).hidden = name !== view;
  for (const link of $("views").querySelectorAll("a")) {
    if (link.dataset.view === view) link.setAttribute("aria-current", "page"); else link.removeAttribute("aria-current");
  }
  VIEWS.get(view)?.();
}

addEventListener("hashchange", ({ oldURL }) => {
  takeLoginLink(new URL(oldURL).hash);
  go();
});
addEventListener("login", () => VIEWS.get(view)?.());

addEventListener("keydown", (event) => {
  if (event.target instanceof HTMLSelectElement && event.key.startsWith("Arrow")) return;
  const isTyping = event.target instanceof HTMLInputElement || document.querySelector("dialog[open]");
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  const chosen = [...VIEWS.keys()][Number(event.key) - 1];
  if (chosen) location.hash = `#/${chosen === "overview" ? "" : chosen}`;
  if (chosen || (view === "tree" && treeKey(event))) event.preventDefault();
});

takeLoginLink("");
go();
setInterval(() => {
  if (!document.hidden && view === "tree") pollTree();
  if (!document.hidden && view === "clients") pollClients();
}, POLL_MS);
if (view !== "overview") showOverview();
// The next request waits for the last reply, so that a slow server is not asked twice at a time.
for (;;) {
  await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
  if (!document.hidden) await showOverview();
}
