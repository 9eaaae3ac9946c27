// The dialog that counts a subtree, asks for a confirmation, and shows the progress of its deletion.

import { $, bytes, clock, dialog, field, number, showError } from "../dom.js";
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

/**
 * A deletion that has left a part of its subtree. Undoing it alone fails once the parents are gone, and
 * undoing the next deletion alone restores only the rest. So the next one's command covers both.
 * @typedef {{ root: string, earlier: string, begunAt: number, endedAt: number }} Unfinished
 */
const UNFINISHED_KEY = "zkfast-unfinished";
/** A deletion that follows later is a decision of its own. */
const UNFINISHED_MS = 3600 * 1000;
/** @type {Unfinished[]} */
let unfinished = [];
try {
  unfinished = JSON.parse(sessionStorage.getItem(UNFINISHED_KEY) ?? "[]");
} catch {
  // The user has blocked storage.
}
addEventListener("pagehide", () => {
  if (unfinished.length > 0) sessionStorage.setItem(UNFINISHED_KEY, JSON.stringify(unfinished));
  else sessionStorage.removeItem(UNFINISHED_KEY);
});

/**
 * Merges the unfinished deletions above and below `path` into one entry, which the new deletion continues.
 * @param {string} path
 * @returns {Unfinished}
 */
function continueUnfinished(path) {
  const now = Date.now();
  const recent = unfinished.filter(({ earlier, endedAt }) => earlier && now - endedAt < UNFINISHED_MS);
  const related = recent.filter(({ root }) => `${root}/`.startsWith(`${path}/`) || path.startsWith(`${root}/`));
  const merged = {
    root: related.find(({ root }) => root.length < path.length)?.root ?? path,
    earlier: related.map(({ earlier }) => earlier).join(","),
    begunAt: Math.min(now, ...related.map(({ begunAt }) => begunAt)),
    endedAt: now,
  };
  unfinished = [...recent.filter((one) => !related.includes(one)), merged];
  return merged;
}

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
  $("subtree-error").hidden = true;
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
  showError($("subtree-error"), reason);
  $("subtree-do").hidden = true;
}

/**
 * Repeats the request until the subtree is gone, or the user or an error stops it. Returns the report.
 * @param {Deletion} own
 */
async function run(own) {
  const whole = continueUnfinished(own.path);
  const { root, earlier, begunAt } = whole;
  const query = new URLSearchParams({ do: "deleteall", path: own.path, through: own.through, earlier, undo_root: root });
  $("subtree-earlier").textContent = earlier && ` and the unfinished one of ${clock(begunAt)} in ${root}`;
  const total = { znodes: 0, bytes: 0 };
  /** @param {Partial<SubtreeDeletion>} reply @param {boolean} isUnconfirmed more may have been deleted */
  const add = (reply, isUnconfirmed = false) => {
    total.znodes += reply.deleted_znodes ?? 0;
    total.bytes += reply.deleted_bytes ?? 0;
    if (reply.earlier) query.set("earlier", reply.earlier);
    if (reply.undo && (total.znodes > 0 || isUnconfirmed || earlier)) {
      Object.assign(whole, { earlier: reply.earlier, endedAt: Date.now() });
      if (own === deletion) {
        $("subtree-command").textContent = reply.undo;
        $("subtree-undo").hidden = false;
      }
    }
    return `${znodes(total.znodes)}, ${bytes(total.bytes)}`;
  };
  try {
    for (;;) {
      /** @type {SubtreeDeletion} */
      const reply = await ask(`/console/tree?${query}`, "");
      const deleted = add(reply);
      if (reply.remains === "nothing") {
        if (root === own.path) unfinished = unfinished.filter((one) => one !== whole);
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
    showError($("subtree-error"), error);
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
