// The tables of addresses and of sessions, and the dialog that closes a session.

import { $, bytes, clientsLink, dialog, field, make, number, numberCell, patch, setText, showError, whileLocked } from "./dom.js";
import { ask, explainDenial } from "./requests.js";

const ADDRESSES_MAX = 10;
const commands = document.body.dataset.commands;

/**
 * The rows that are shown. A refresh keeps the buttons, so they must not hold a row themselves.
 * @type {Session[]}
 */
let shown = [];
/** The session that the dialog was opened for. */
let chosen = "";
let onClosed = () => {};

/** @param {string} id */
function confirmClose(id) {
  const row = shown.find(({ session }) => session === id);
  chosen = id;
  $("closer-title").textContent = `Close session ${id}${row?.address ? ` of ${row.address}` : ""}`;
  $("closer-ephemerals").textContent = number(row?.ephemerals);
  $("closer-error").hidden = true;
  dialog("closer").showModal();
}

/** @param {Session | AddressLoad} row */
const loadCells = (row) => [
  number(row.requests_per_second), row.bytes_per_second === null ? "" : bytes(row.bytes_per_second),
  number(row.watches), number(row.ephemerals),
].map(numberCell);

/** @param {Session} row @param {boolean} mayClose */
function sessionRow(row, mayClose) {
  const { session } = row;
  const button = make("button", "Close", { type: "button", id: `close-${session}`, disabled: !mayClose, onclick: () => confirmClose(session) });
  const texts = [session, row.address ?? "not on this server", row.identities?.join(" ") ?? ""].map((text) => make("td", text));
  return make("tr", [...texts, ...loadCells(row), make("td", [button])]);
}

/** @param {AddressLoad} row */
const addressRow = (row) => make("tr", [
  make("td", [clientsLink(row.address)]), ...[row.connections, row.opened_per_second].map(number).map(numberCell), ...loadCells(row),
]);

/** @param {SessionList} list @param {string} filter */
function showList(list, filter) {
  shown = list.sessions;
  patch($("addresses"), list.addresses.slice(0, ADDRESSES_MAX).map(addressRow));
  patch($("sessions"), shown.map((row) => sessionRow(row, list.is_console_writable)));
  setText("sessions-note", [
    filter && shown.length === 0 ? "No session matches the filter." : "",
    list.is_cut ? `The first ${shown.length} are shown. Use the filter to find others.` : "",
    list.is_console_writable ? "" : "To close sessions here, set admin.console.writable=true.",
  ].join(" "));
  $("sessions-all").hidden = list.members.length < 2;
  setText("sessions-command", `zkfast sessions list${filter && ` --filter='${filter.replaceAll("'", "'\\''")}'`}`);
}

/**
 * Asks the server. Returns the function that shows its reply or its refusal.
 * @param {string} filter
 * @param {() => void} reload called when the user has closed a session
 */
export async function loadSessions(filter, reload) {
  onClosed = reload;
  const query = new URLSearchParams({ sort: field("sessions-sort").value, addresses: field("addresses-sort").value, filter });
  /** @type {SessionList | Error} */
  const list = await ask(`${commands}/sessions?${query}`).catch((error) => error);
  return () => {
    $("sessions-part").hidden = list instanceof Error;
    $("sessions-error").hidden = true;
    if (!(list instanceof Error)) return showList(list, filter);
    for (const id of ["addresses", "sessions"]) $(id).replaceChildren();
    showError($("sessions-error"), explainDenial(list, "The list of sessions"));
  };
}

$("closer-cancel").addEventListener("click", () => dialog("closer").close());
$("closer-do").addEventListener("click", async () => {
  const close = () => ask(`${commands}/close_session?session=${chosen}`, "");
  try {
    await whileLocked(dialog("closer"), close);
    dialog("closer").close();
    onClosed();
  } catch (error) {
    showError($("closer-error"), explainDenial(error, "Closing a session"));
  }
});
