// The dialog that creates and deletes nodes, and changes their data and ACLs.

import { $, bytes, dialog, field, make, showError, whileLocked } from "../dom.js";
import { Refusal, ask, isDenied, readZnode } from "../requests.js";
import { aclRow, addEntry, editEntries, editedEntries } from "./acl.js";
import { valueDiff } from "./diff.js";
import { brokenJson, decode, editableText, encode, fromBase64, isSame } from "./value.js";

/**
 * The title and the button of each action. `set` creates the znode if it is missing.
 * @type {Record<string, [string, string]>}
 */
const ACTIONS = {
  set: ["Data of", "Save"],
  create: ["New child of", "Create"],
  delete: ["Delete", "Delete"],
  acl: ["ACL of", "Save"],
};
/** The status with which the server asks before it locks the caller out. */
const LOCKS_OUT = 428;
const CREATES_AGAIN = "Saving creates it as a persistent znode with the ACL of its parent, which must exist. "
  + "That ACL may admit more users than the old one. The undo command restores the old ACL and the parents.";
/** A reply to getData also has a header, a length and a stat. */
const REPLY_OVERHEAD_BYTES = 88;
/** @type {DecodedValue} */
const EMPTY = { stored: new Uint8Array(), plain: new Uint8Array(), text: "", isGzip: false, note: "" };

/**
 * What the editor was opened for: the page behind it may move on.
 * @typedef {object} Edit
 * @property {string} action
 * @property {Znode} node the state that the user has seen
 * @property {DecodedValue} current the value in that state
 * @property {DecodedValue} draft the value that was loaded into the text field
 * @property {string} label the text of the button
 * @property {boolean} isForced the user has seen a warning about this input
 * @property {() => void | Promise<void>} done
 */
/** @type {Edit} */
let edit;

/** @param {boolean} isForced */
function setForced(isForced) {
  edit.isForced = isForced;
  $("edit-do").textContent = isForced ? "Save anyway" : edit.label;
}

/** @param {DecodedValue} draft */
function loadDraft(draft) {
  edit.draft = draft;
  const text = editableText(draft);
  const size = bytes(draft.stored?.length ?? 0);
  const placeholder = text === null ? `${size} of binary data or mixed line ends, kept byte for byte.` : "";
  Object.assign(field("new-data"), { value: text ?? "", readOnly: text === null, placeholder });
  const plainNote = edit.current.isGzip ? "The current value is gzip, but this one is saved without it." : "";
  $("edit-note").textContent = draft.isGzip ? "The value is saved as gzip." : plainNote;
  setForced(false);
}

/**
 * @param {string} action
 * @param {Znode} node
 * @param {DecodedValue | null} value its data
 * @param {() => void | Promise<void>} done shows the change on the page, before the editor closes
 * @param {DecodedValue} [draft] a value to begin with instead
 */
export function openEditor(action, node, value, done, draft) {
  const current = action === "set" && value ? value : EMPTY;
  const [title, label] = ACTIONS[action];
  edit = { action, node, current, draft: current, label, isForced: false, done };
  loadDraft(draft ?? current);
  $("editor-title").textContent = `${title} ${node.path}`;
  $("name-label").hidden = action !== "create";
  Object.assign(field("new-name"), { required: action === "create", value: "" });
  $("data-fields").hidden = action !== "create" && action !== "set";
  $("acl-fields").hidden = action !== "acl";
  editEntries(action === "acl" ? node.acl ?? [] : []);
  $("edit-error").hidden = true;
  $("edit-login").hidden = true;
  $("conflict").replaceChildren();
  if (node.is_missing) $("conflict").append(warning(`The znode does not exist. ${CREATES_AGAIN}`));
  dialog("editor").showModal();
}

/** @param {string} text */
function warning(text) {
  const element = make("p", text, { className: "problem warning" });
  element.setAttribute("role", "alert");
  return element;
}

/**
 * If the znode has changed, shows its new state, which the next save replaces. Returns whether it has.
 * @param {DecodedValue} typed
 */
async function showConflict(typed) {
  if (edit.action === "create") return false;
  const node = await readZnode({ path: edit.node.path, poll: "true" });
  // A znode that was deleted and created again can have the same version.
  const [seen, now] = [edit.node, node].map(({ stat, is_missing: isMissing }) =>
    [isMissing, stat?.czxid, edit.action === "acl" ? stat?.aversion : stat?.version].join());
  if (seen === now) return false;
  if (node.is_missing && edit.action !== "set") throw new Error("Another client has deleted the znode.");
  if (!node.is_missing && !node.stat) {
    const error = "You may no longer read the znode: your login has ended, or its ACL has changed.";
    throw new Refusal({ error }, 403);
  }
  const current = await decode(fromBase64(node.data));
  Object.assign(edit, { node, current });
  const shown = $("conflict");
  if (node.is_missing) {
    edit.label = "Create";
    shown.replaceChildren(warning(`Another client has deleted the znode. ${CREATES_AGAIN}`));
  } else {
    edit.label = edit.action === "delete" ? "Delete anyway" : "Overwrite";
    const theirs = edit.action === "acl"
      ? make("div", [make("table", (node.acl ?? []).map(aclRow))], { className: "wide" })
      : make("pre", current.text ?? `(${bytes(current.plain.length)} of binary data)`, { tabIndex: 0 });
    const words = "Another client has changed the znode. Your change is not saved yet.";
    shown.replaceChildren(warning(words), make("h3", "Now on the server"), theirs);
    if (edit.action === "set") shown.append(make("h3", "If you overwrite it"), valueDiff(current, typed));
  }
  $("edit-do").textContent = edit.label;
  return true;
}

/** Returns whether the edit is complete. */
async function save() {
  const { action, node, isForced } = edit;
  const typed = await decode(await encode(field("new-data").value, edit.draft));
  const body = action === "acl" ? JSON.stringify(editedEntries()) : typed.stored ?? "";
  if (action === "set" && !node.is_missing && isSame(typed.stored, edit.current.stored)) return true;
  checkSize(body.length);
  const doubts = action === "delete" || action === "acl" || isForced ? "" : doubtsAbout(typed);
  if (doubts) {
    setForced(true);
    throw new Error(doubts);
  }
  const query = new URLSearchParams({
    do: node.is_missing ? "create" : action,
    path: action === "create" ? `${node.path.replace(/^\/$/, "")}/${field("new-name").value}` : node.path,
    version: String((action === "acl" ? node.stat?.aversion : node.stat?.version) ?? -1),
    force: String(isForced),
    null: String(typed.stored === null),
  });
  if (await showConflict(typed)) return false;
  try {
    await ask(`/console/tree?${query}`, body);
    return true;
  } catch (error) {
    const status = error instanceof Refusal ? error.status : 0;
    if ([404, 409].includes(status) && await showConflict(typed)) return false;
    if (status === LOCKS_OUT) setForced(true);
    throw error;
  }
}

/**
 * The reasons why applications may fail to read the value.
 * @param {DecodedValue} typed
 */
function doubtsAbout(typed) {
  const fault = brokenJson(edit.current, typed) || brokenJson(edit.draft, typed);
  const readable = edit.node.bytes_max - REPLY_OVERHEAD_BYTES;
  const isLarge = (typed.stored?.length ?? 0) > readable;
  return [
    isLarge ? `Java clients with the same jute.maxbuffer cannot read more than ${readable} bytes.` : "",
    fault ? `The value is no longer valid JSON: ${fault}` : "",
  ].join(" ").trim();
}

const hasTypedText = () =>
  dialog("editor").open && field("new-data").value !== (editableText(edit.draft) ?? "");

/** @param {number} length */
function checkSize(length) {
  const limit = edit.node.bytes_max;
  if (length > limit) throw new Error(`The value has ${length} bytes, and jute.maxbuffer is ${limit}.`);
}

$("edit").addEventListener("submit", async (event) => {
  event.preventDefault();
  $("edit-error").hidden = true;
  try {
    const isDone = await whileLocked(dialog("editor"), async () => {
      if (!await save()) return false;
      // Until the page shows the change, the next edit would start from the old state.
      await edit.done();
      return true;
    });
    if (isDone) dialog("editor").close();
  } catch (error) {
    showError($("edit-error"), error);
    $("edit-login").hidden = !isDenied(error);
  }
});
$("upload").addEventListener("click", () => $("file").click());
$("file").addEventListener("change", async () => {
  const file = field("file").files?.[0];
  if (!file) return;
  $("edit-error").hidden = true;
  try {
    checkSize(file.size);
    loadDraft(await decode(new Uint8Array(await file.arrayBuffer())));
    $("edit-note").prepend(`Loaded ${file.name}. `);
  } catch (error) {
    showError($("edit-error"), error);
  }
  field("file").value = "";
});
// The second half of a double click must not confirm a warning.
$("edit-do").addEventListener("click", (event) => event.detail > 1 && event.preventDefault());
// The consent was for the input as it was.
for (const name of ["input", "click"]) $("acl-fields").addEventListener(name, () => setForced(false));
$("new-data").addEventListener("input", () => setForced(false));
$("add-entry").addEventListener("click", () => addEntry().focus());
$("edit-cancel").addEventListener("click", () => dialog("editor").close());
$("edit-login").addEventListener("click", () => $("login").click());
// Escape closes the uppermost dialog, even if the focus is outside it.
addEventListener("keydown", (event) => {
  if (event.key !== "Escape" || dialog("dialog").open || !hasTypedText()) return;
  event.preventDefault();
  showError($("edit-error"), new Error("Your text is not saved. To discard it, choose Cancel."));
});
addEventListener("beforeunload", (event) => {
  if (hasTypedText()) event.preventDefault();
});
