// The dialog that counts a subtree, asks for a confirmation, and shows the progress of its deletion.

import { $, bytes, dialog, field, number, showError } from "../dom.js";
import { Refusal, ask, readZnode } from "../requests.js";
import { subtreeSize, znodes } from "./children.js";

/**
 * What the dialog was opened for: the page behind it may move on.
 * @typedef {object} Deletion
 * @property {string} path
 * @property {string} through the zxid of the count that the user sees
 * @property {"asking" | "deleting" | "stopping" | "ended"} stage
 * @property {() => void} done
 */
/** @type {Deletion} */
let deletion;

/** @param {string} path */
export const isSystem = (path) => path === "/" || `${path}/`.startsWith("/zookeeper/");

/** @param {string} text @param {string} cancel the label of the button that leaves */
function show(text, cancel) {
  $("subtree-text").textContent = text;
  $("subtree-cancel").textContent = cancel;
}

/** @param {Znode} counted */
function question(counted) {
  const ephemerals = `Ephemeral znodes among them: ${number(counted.ephemerals)}.`;
  return [
    `This deletes the znode and everything below it: ${subtreeSize(counted)}.`,
    counted.has_more_descendants ? "The count reached its time limit, so the subtree is larger." : "",
    counted.ephemerals ? `${ephemerals} Their clients may lose locks.` : "",
  ].filter(Boolean).join(" ");
}

/**
 * @param {Znode} node
 * @param {() => void} done called when the znode is gone
 */
export async function confirmDeletion({ path, data_tag: known = "" }, done) {
  const own = (deletion = { path, through: "", stage: "asking", done });
  $("subtree-title").textContent = `Delete ${path}`;
  $("subtree-trouble").hidden = true;
  $("subtree-undo").hidden = true;
  Object.assign(field("subtree-do"), { hidden: false, disabled: true });
  show("Counting…", "Cancel");
  dialog("subtree").showModal();
  // The sizes on the page may be old. An order by size counts the whole subtree.
  const counted = await readZnode({ path, sort: "znodes", known })
    .catch((/** @type {Error} */ error) => error);
  if (own !== deletion) return;
  if (counted instanceof Error) return refuse(counted);
  if (counted.is_missing) return refuse("Another client has deleted the znode.");
  if (!counted.counted_at || counted.has_unreadable) {
    return refuse("The ACLs do not let you read the whole subtree. Log in, perhaps.");
  }
  own.through = counted.counted_at;
  show(question(counted), "Cancel");
  field("subtree-do").disabled = false;
}

/** @param {unknown} reason */
function refuse(reason) {
  show("Nothing was deleted.", "Close");
  showError($("subtree-trouble"), reason);
  $("subtree-do").hidden = true;
}

/**
 * Repeats the request until the subtree is gone, or the user or an error stops it. Returns the report.
 * @param {Deletion} own
 */
async function run(own) {
  const query = new URLSearchParams({ do: "deleteall", path: own.path, through: own.through });
  const total = { znodes: 0, bytes: 0 };
  /** @param {Partial<SubtreeDeletion>} reply @param {boolean} isUnconfirmed more may have been deleted */
  const add = (reply, isUnconfirmed = false) => {
    total.znodes += reply.deleted_znodes ?? 0;
    total.bytes += reply.deleted_bytes ?? 0;
    if (reply.earlier) query.set("earlier", reply.earlier);
    if (reply.undo && (total.znodes > 0 || isUnconfirmed) && own === deletion) {
      $("subtree-command").textContent = reply.undo;
      $("subtree-undo").hidden = false;
    }
    return `${znodes(total.znodes)}, ${bytes(total.bytes)}`;
  };
  try {
    for (;;) {
      /** @type {SubtreeDeletion} */
      const reply = await ask(`/console/tree?${query}`, "");
      const deleted = add(reply);
      if (reply.remains === "nothing") {
        own.done();
        return `Deleted ${deleted}.`;
      }
      if (reply.remains === "newer") {
        return `Deleted ${deleted}. Znodes created after the count remain, and so do their parents.`;
      }
      if (own.stage === "stopping") return `Stopped after deleting ${deleted}. The rest remains.`;
      show(`Deleting… ${deleted} so far.`, "Stop");
    }
  } catch (error) {
    showError($("subtree-trouble"), error);
    const isKnown = error instanceof Refusal && error.status < 500;
    const reply = error instanceof Refusal ? /** @type {Partial<SubtreeDeletion>} */ (error.reply) : {};
    if (isKnown) return `Stopped after deleting ${add(reply)}. The rest remains.`;
    const deleted = add(reply, true);
    const advice = $("subtree-undo").hidden ? " To find the undo command, run zkfast history." : "";
    return `Stopped after deleting at least ${deleted}.${advice}`;
  }
}

/** Stops a deletion after its current request, or else closes the dialog. */
function leave() {
  if (deletion.stage === "deleting") {
    deletion.stage = "stopping";
    $("subtree-cancel").textContent = "Stopping…";
  } else if (deletion.stage !== "stopping") {
    dialog("subtree").close();
  }
}

$("subtree-do").addEventListener("click", async (event) => {
  // The second half of a double click must not confirm.
  if (event.detail > 1) return;
  const own = deletion;
  own.stage = "deleting";
  $("subtree-do").hidden = true;
  show("Deleting…", "Stop");
  $("subtree-cancel").focus();
  const report = await run(own);
  own.stage = "ended";
  if (own !== deletion) return;
  show(report, "Close");
  // A browser closes a dialog at the second Escape, whatever the page does.
  if (!dialog("subtree").open) dialog("subtree").showModal();
});
// Stop takes the place of the button that was just clicked.
$("subtree-cancel").addEventListener("click", (event) => event.detail > 1 || leave());
$("subtree").addEventListener("cancel", (event) => {
  event.preventDefault();
  leave();
});
