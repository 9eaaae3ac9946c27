// The view of the tree: a node with its data, stat and ACL, a page of its children, a search below it.

import {
  $, clientsLink, date, duration, field, make, number, pairs, patch, placeOf, saveFile, showError,
} from "../dom.js";
import { download, isDenied, readZnode } from "../requests.js";
import { aclRow } from "./acl.js";
import { descendants, nextPage, order, showChildren, subtreeSize, visiblePage } from "./children.js";
import { showData } from "./data.js";
import { openEditor } from "./editor.js";
import { noteChange, resetHistory } from "./history.js";
import { confirmDeletion, isSystem } from "./subtree.js";
import { decode, fromBase64, readable } from "./value.js";

/** What is asked for. `isNew` holds until it is shown, and `turn` counts the requests. */
const wanted = { path: "/", find: "", deep: false, isNew: true, turn: 0, isLoading: false };
/** @type {Znode} */
let node = { path: "/", may_read: false, is_writable: false, bytes_max: 0 };
/**
 * Its data, if that may be read.
 * @type {DecodedValue | null}
 */
let value = null;

/** @param {string} path */
const parentOf = (path) => path.slice(0, path.lastIndexOf("/")) || "/";

const fileName = () => node.path.slice(node.path.lastIndexOf("/") + 1) || "root";

/** @param {string} path */
function showCrumbs(path) {
  const parts = path === "/" ? [] : path.slice(1).split("/");
  const links = parts.flatMap((part, index) => {
    const href = placeOf(`/${parts.slice(0, index + 1).join("/")}`);
    return [index > 0 ? "/" : "", make("a", readable(part), { href, title: part })];
  });
  $("crumbs").replaceChildren(make("a", "/", { href: placeOf("/") }), ...links);
}

/** @param {ZnodeStat} stat */
function lifetime({ kind, ttl_ms: ttl, ephemeral_owner: owner }) {
  if (kind === "ephemeral") return ["ephemeral: deleted when session ", clientsLink(owner), " ends"];
  if (kind === "container") return "container: deleted after its last child is deleted";
  if (ttl === null) return kind;
  return `TTL of ${number(ttl)} ms: deleted when it has no children and is unchanged for ${duration(ttl)}`;
}

function showNode() {
  const { stat, path } = node;
  $("browser").classList.toggle("missing", Boolean(node.is_missing));
  $("browser").classList.toggle("writable", node.is_writable && Boolean(node.may_read || node.is_missing));
  $("missing").hidden = !node.is_missing;
  $("edits").hidden = !node.is_writable;
  $("do-acl").hidden = !node.is_writable || !node.acl;
  $("export").hidden = !node.may_read;
  $("download").hidden = !value?.stored;
  field("do-set").disabled = !node.may_read;
  patch($("do-delete"), [new Text(stat?.num_children ? "Delete subtree" : "Delete")]);
  field("do-delete").disabled = Boolean(stat?.num_children) && isSystem(path);
  patch($("stat"), pairs(!stat ? {} : {
    "type": lifetime(stat),
    "created": `${date(stat.ctime)}, ${stat.czxid}`,
    "changed": `${date(stat.mtime)}, ${stat.mzxid}`,
    "children changed": stat.pzxid,
    "version": `${stat.version} of data, ${stat.cversion} of children, ${stat.aversion} of ACL`,
    "data": `${number(stat.data_length)} bytes`,
    "children": number(stat.num_children),
    ...(node.may_read ? { descendants: descendants(node), subtree: subtreeSize(node) } : {}),
    ...(path.includes("%") ? { "stored path": path } : {}),
  }));
  patch($("acl"), (node.acl ?? []).map(aclRow));
}

/**
 * A page that was shown stays while the server does not answer, so that the user keeps the place.
 * @param {Error} error
 */
function showFailure(error) {
  wanted.isNew ||= isDenied(error);
  $("browser").hidden = wanted.isNew;
  $("browser").classList.add("stale");
  patch($("tree-error"), [new Text(error.message)]);
  $("tree-error").hidden = false;
}

/**
 * Loads the node and a page of its children.
 * @param {string} after the name after which the page begins
 * @param {boolean} isPoll
 */
async function load(after, isPoll) {
  const turn = ++wanted.turn;
  const { path, find, deep, isNew } = wanted;
  wanted.isLoading = true;
  const reply = await readZnode({
    path,
    find: deep && !isNew ? "" : find,
    // A search of the whole subtree is too costly to repeat.
    deep: String(deep && isNew),
    after: isNew || deep ? "" : after,
    sort: deep ? "name" : order(),
    poll: String(isPoll),
    known: isNew ? "" : node.data_tag ?? "",
  }).catch((/** @type {Error} */ error) => error);
  const nextValue = "data" in reply ? await decode(fromBase64(reply.data)) : value;
  // Another node was asked for meanwhile.
  if (turn !== wanted.turn) return;
  wanted.isLoading = false;
  if (reply instanceof Error) return showFailure(reply);
  wanted.isNew = false;
  const hasChanged = reply.stat?.mzxid !== node.stat?.mzxid || reply.stat?.aversion !== node.stat?.aversion;
  if (hasChanged && !isNew) noteChange();
  node = reply;
  value = reply.may_read ? nextValue : null;
  $("tree-error").hidden = true;
  Object.assign($("browser"), { hidden: false, inert: false });
  $("browser").classList.remove("stale");
  showNode();
  showData(value, isPoll && !isNew);
  if (isNew) $("children").replaceChildren();
  if (isNew || !deep || !reply.may_read) showChildren(reply, isNew ? "" : after, find !== "");
}

/** Loads the node from scratch, as after a login. */
export async function showTree() {
  wanted.isNew = true;
  // The buttons would still act on the last znode.
  $("browser").inert = node.path !== wanted.path;
  $("export-error").hidden = true;
  showCrumbs(wanted.path);
  resetHistory(wanted.path, (old) => openEditor("set", node, value, reload, old));
  await load("", false);
}

const reload = () => load(visiblePage(), false);

/** Follows the changes of other clients. */
export async function pollTree() {
  if (!wanted.isLoading) await load(visiblePage(), true);
}

/**
 * Sets the node that `showTree` loads.
 * @param {string} path
 */
export function moveTo(path) {
  Object.assign(wanted, { path: `/${path.split("/").filter(Boolean).join("/")}`, find: "", deep: false });
  field("wanted").value = "";
}

/**
 * Handles a key of this view; whether it was one.
 * @param {KeyboardEvent} event
 */
export function treeKey({ key, target }) {
  if (key === "/") {
    $("wanted").focus();
  } else if (key === "Backspace") {
    location.hash = placeOf(parentOf(wanted.path));
  } else if (["ArrowDown", "ArrowUp"].includes(key) && !(target instanceof HTMLPreElement)) {
    const links = [...$("children").querySelectorAll("a")];
    const next = links.findIndex((link) => link === document.activeElement) + (key === "ArrowDown" ? 1 : -1);
    links[Math.max(0, Math.min(next, links.length - 1))]?.focus();
  } else {
    return false;
  }
  return true;
}

$("more").addEventListener("click", () => load(nextPage(), false));
$("children-sort").addEventListener("change", () => {
  wanted.isNew = true;
  load("", false);
});
$("find").addEventListener("submit", (event) => {
  event.preventDefault();
  // A path that was copied from a log or a command may have quotes.
  const find = field("wanted").value.trim().replace(/^(["'`])(\/.*)\1$/, "$2");
  if (find.startsWith("/")) {
    history.pushState(null, "", placeOf(find));
    moveTo(find);
    // The keys now act on the opened znode.
    $("wanted").blur();
    showTree();
  } else {
    Object.assign(wanted, { find, deep: find !== "" && field("deep").checked, isNew: true });
    load("", false);
  }
});
for (const action of ["set", "create", "delete", "acl"]) {
  $(`do-${action}`).addEventListener("click", () => {
    const parent = placeOf(parentOf(node.path));
    const leave = () => { location.hash = parent; };
    if (action === "delete" && node.stat?.num_children) confirmDeletion(node, leave);
    else openEditor(action, node, value, action === "delete" ? leave : reload);
  });
}
$("download").addEventListener("click", () => {
  saveFile(new Blob([value?.stored ?? ""]), fileName() + (value?.isGzip ? ".gz" : ""));
});
$("export").addEventListener("click", () => {
  $("export-error").hidden = true;
  download(`/console/export?${new URLSearchParams({ path: node.path })}`, `${fileName()}.jsonl`)
    .catch((error) => showError($("export-error"), error));
});
