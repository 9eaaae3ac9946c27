// The history of the open znode. It is searched only on request, because a search reads the server's logs.

import { $, date, field, make, number, saveFile, showError } from "../dom.js";
import { ask, explainDenial } from "../requests.js";
import { textDiff, valueDiff } from "./diff.js";
import { decode, fromBase64 } from "./value.js";

/** @type {Record<string, string>} */
const ACTIONS = {
  create: "Created",
  set: "Data set",
  setAcl: "ACL set",
  delete: "Deleted",
  deleteContainer: "Expired",
  closeSession: "Session ended",
};
/** The actions that set each part of a znode. */
const SETTERS = { data: ["create", "set"], acl: ["create", "setAcl"] };
const HIDDEN = {
  denied: "an ACL of that time or of today does not let you read it",
  unknown: "the logs no longer show who could read it",
};
/** Older changes are unpacked and compared when the user opens them. */
const OPEN_CHANGES = 3;

let path = "/";
/** @type {(value: DecodedValue) => void} */
let edit = () => {};
/**
 * Newest first. Each new search has its own array.
 * @type {ZnodeHistory[]}
 */
let pages = [];

/** @param {string} text */
const hint = (text) => make("p", text, { className: "hint" });

/** @param {string} what @param {keyof typeof HIDDEN} reason */
const hiddenHint = (what, reason) => hint(`${what} is hidden: ${HIDDEN[reason]}.`);

/** @param {string} text */
const command = (text) => make("code", text, { className: "command" });

/**
 * The last state before `change` that has this part, as far as the logs were searched without a gap.
 * @param {ZnodeChange} change
 * @param {"data" | "acl"} part
 * @returns {PastZnode | undefined}
 */
function stateBefore(change, part) {
  if (change.action === "create") return { data: null, acl: "" };
  for (const page of pages.slice(pages.findIndex(({ changes }) => changes.includes(change)))) {
    const older = page.changes.slice(page.changes.indexOf(change) + 1);
    /** @type {PastZnode | null} */
    const state = older.find((one) => SETTERS[part].includes(one.action)) ?? page.base;
    if (state?.hidden) return state;
    // A log file that was removed leaves a hole in the versions.
    if (state && (change.version ?? 0) > (state.version ?? 0) + 1) return undefined;
    if (state || page.gap) return state ?? undefined;
  }
}

/** @param {ZnodeChange} change */
async function dataChange(change) {
  const before = stateBefore(change, "data");
  const [old, next] = await Promise.all([before?.data, change.data].map((data) => decode(fromBase64(data))));
  const buttons = make("div", [], { className: "buttons" });
  if (before && !before.hidden && change.action !== "create") {
    const save = () => saveFile(new Blob([old.stored ?? ""]), `before-${change.zxid}`);
    buttons.append(make("button", "Edit old value", { className: "load", onclick: () => edit(old) }));
    buttons.append(make("button", "Download old value", { onclick: save }));
  }
  return [
    before ? "" : hint("The old value is not in the searched logs."),
    before?.hidden ? hiddenHint("The old value", before.hidden) : "",
    "data" in change || old.plain.length > 0 ? valueDiff(old, next) : "",
    buttons,
  ];
}

/** @param {ZnodeChange} change */
function aclChange(change) {
  const before = stateBefore(change, "acl");
  if (before?.hidden) return [hiddenHint("The old ACL", before.hidden), textDiff("", change.acl ?? "")];
  const old = before?.acl;
  if (old === change.acl) return [hint("The users and their permissions are unchanged.")];
  const note = old === undefined ? hint("The old ACL is not in the searched logs.") : "";
  return [note, textDiff(old ?? "", change.acl ?? "")];
}

/** @param {ZnodeChange} change @param {boolean} open */
function changeRow(change, open) {
  const { action, undo } = change;
  const level = action === "create" ? "ok" : action.startsWith("set") ? "" : "critical";
  const summary = make("summary", [
    make("span", ACTIONS[action] ?? action, { className: `badge ${level}` }),
    make("time", date(change.time)),
    make("div", `${change.zxid} by ${change.who}`),
  ]);
  const body = make("div");
  const row = make("details", [summary, body], { open });
  row.addEventListener("toggle", async () => {
    if (!row.open) return body.replaceChildren();
    if (change.hidden) body.replaceChildren(hiddenHint("The content of this change", change.hidden));
    else body.replaceChildren(...(action === "setAcl" ? aclChange(change) : await dataChange(change)));
    if (!undo) return;
    const { count = 0 } = undo;
    const what = count > 1 ? `all ${number(count)} changes of this operation`
      : count === 1 ? "this change" : "the operation that made this change";
    body.append(hint(`To undo ${what}, run on this server's host:`), command(undo.command));
    if (!change.is_partial) return;
    const partial = "The same multi changed other znodes. The command reverses "
      + "only the changes at and below its path. To reverse the whole multi, use the path /.";
    body.append(make("p", partial, { className: "problem warning" }));
  });
  return row;
}

function render() {
  const wasOpen = [...$("changes").querySelectorAll("details")].map((row) => row.open);
  const changes = pages.flatMap((page) => page.changes);
  const rows = changes.map((change, at) => changeRow(change, wasOpen[at] ?? at < OPEN_CHANGES));
  $("changes").replaceChildren(...pages.flatMap((page) => [
    ...rows.splice(0, page.changes.length),
    page.gap ? make("p", `Changes may be missing here. ${page.gap}`, { className: "problem warning" }) : "",
  ]));
  const last = pages[pages.length - 1];
  const from = pages.flatMap((page) => page.searched_from ?? []).at(-1);
  const servers = [...new Set(changes.flatMap((change) => change.unknown_at ?? []))];
  $("history-note").textContent = [
    changes.length === 0 ? "No change was found." : "",
    from ? `Searched back to ${date(from.time)} (${from.zxid}).` : "",
    last.next ? "" : "This server has no older log.",
    servers.length > 0 ? `For the missing users, try the console of server ${servers.join(" or ")}.` : "",
    servers.length > 0 ? "A server that ran Apache at that time has not recorded them." : "",
  ].join(" ");
  $("history-more").hidden = !last.next;
  $("history-all").replaceChildren(hint("For the whole subtree, run:"), command(last.history_command));
}

/** Searches the next older page. */
async function search() {
  const own = pages;
  const through = own.at(-1)?.next;
  const query = new URLSearchParams(through ? { path, through } : { path });
  $("history-note").textContent = "Searching the logs…";
  $("history-more").hidden = true;
  field("history-show").disabled = true;
  /** @type {ZnodeHistory | Error} */
  const page = await ask(`/console/history?${query}`).catch((error) => error);
  if (own !== pages) return;
  field("history-show").disabled = false;
  if (page instanceof Error) {
    showError($("history-note"), explainDenial(page, "History"));
    $("history-more").hidden = !through;
    return;
  }
  pages.push(page);
  $("history-show").textContent = "Refresh";
  render();
}

/**
 * Empties the history, for another znode or another user.
 * @param {string} nextPath
 * @param {(value: DecodedValue) => void} loadIntoEditor
 */
export function resetHistory(nextPath, loadIntoEditor) {
  [path, edit, pages] = [nextPath, loadIntoEditor, []];
  for (const id of ["changes", "history-note", "history-all"]) $(id).replaceChildren();
  for (const id of ["history-more", "history-stale"]) $(id).hidden = true;
  Object.assign($("history-show"), { textContent: "Show history", disabled: false });
}

/** Marks a shown history as out of date. */
export function noteChange() {
  $("history-stale").hidden = pages.length === 0 && !field("history-show").disabled;
}

$("history-show").addEventListener("click", () => {
  resetHistory(path, edit);
  search();
});
$("history-more").addEventListener("click", search);
