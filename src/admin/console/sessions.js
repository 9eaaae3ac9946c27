// The table of sessions, and the dialog that closes one.

import { $, dialog, field, make, number, showError, whileLocked } from "./dom.js";
import { askAsOperator } from "./requests.js";

const commands = document.body.dataset.commands;

/** The session that the dialog was opened for. */
let chosen = "";

/** @param {Session} row */
function confirmClose(row) {
  chosen = row.session;
  $("closer-title").textContent = `Close session ${row.session}${row.address ? ` of ${row.address}` : ""}`;
  $("closer-ephemerals").textContent = number(row.ephemerals);
  $("closer-trouble").hidden = true;
  dialog("closer").showModal();
}

/** @param {Session} row @param {boolean} mayClose */
function sessionRow(row, mayClose) {
  const button = make("button", "Close", { type: "button", id: `close-${row.session}`, disabled: !mayClose, onclick: () => confirmClose(row) });
  const texts = [row.session, row.address ?? "not on this server", row.identities?.join(" ") ?? ""].map((text) => make("td", text));
  const numbers = [row.requests_per_second, row.watches, row.ephemerals].map((value) => make("td", number(value), { className: "number" }));
  return make("tr", [...texts, ...numbers, make("td", [button])]);
}

export async function showSessions() {
  const sort = field("sessions-sort").value;
  $("sessions-note").textContent = "Counting requests for a second…";
  try {
    /** @type {SessionList} */
    const list = await askAsOperator(`${commands}/sessions?sort=${sort}`);
    if (sort !== field("sessions-sort").value) return;
    $("sessions").replaceChildren(...list.sessions.map((row) => sessionRow(row, list.is_console_writable)));
    $("sessions-note").textContent = [
      list.is_cut ? `The first ${list.sessions.length} are shown.` : "",
      list.members.length > 1 ? "zkfast sessions list shows the connections of all members." : "",
      list.is_console_writable ? "" : "To close sessions here, set admin.console.writable=true.",
    ].join(" ");
  } catch (error) {
    $("sessions").replaceChildren();
    showError($("sessions-note"), error);
    $("sessions-note").prepend("Sessions are shown to users with all permissions on /. ");
  }
}

$("sessions-sort").addEventListener("change", showSessions);
$("closer-cancel").addEventListener("click", () => dialog("closer").close());
$("closer-do").addEventListener("click", async () => {
  const close = () => askAsOperator(`${commands}/close_session?session=${chosen}`, "");
  try {
    await whileLocked(dialog("closer"), close);
    dialog("closer").close();
    showSessions();
  } catch (error) {
    showError($("closer-trouble"), error);
  }
});
