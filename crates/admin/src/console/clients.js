// The view of the clients: its filter and its refresh, the busiest paths and sessions, and the connections.

import {
  $, clientsLink, clock, date, duration, field, make, number, numberCell, patch, placeOf, setText, showError,
} from "./dom.js";
import { ask } from "./requests.js";
import { loadSessions } from "./sessions.js";

/** Between a reply and the next request. The server counts for 1 s, one caller at a time. */
const PAUSE_MS = 2000;
/** A count of the watches visits all of them, so it gets at most one part in so many of the time. */
const WATCHES_PAUSE_FACTOR = 20;
const commands = document.body.dataset.commands;

/** `isOutdated`: the user, the filter or an order has changed since the requests were sent. */
const refresh = { isLoading: false, isOutdated: false, endedAt: 0, shownAt: 0, watchesDueAt: 0 };

/** @param {(Node | string)[]} name @param {Rates} rates */
const busyRow = (name, rates) =>
  make("tr", [make("td", name), numberCell(number(rates.reads_per_second)), numberCell(number(rates.writes_per_second))]);

/** @param {BusyPath} one */
const pathRow = (one) =>
  busyRow([make("a", one.is_below ? `a hidden path below ${one.path}` : one.path, { href: placeOf(one.path) })], one);

/** @param {Connection} connection */
function connectionRow({ address, session, outstanding, received, sent }) {
  const texts = [address, session?.id ?? "none", session ? date(session.established_ms) : ""];
  const numbers = [
    session ? duration(session.timeout_ms) : "", number(outstanding), number(received), number(sent),
    session ? `${number(session.mean_latency_ms)} ms` : "",
  ];
  return make("tr", [...texts.map((text) => make("td", text)), ...numbers.map(numberCell), make("td", session?.last_operation)]);
}

/** @param {Busiest} busiest */
function showBusiest({ paths, subtrees, sessions, connections, connection_count: count = 0 }) {
  patch($("busy-paths"), paths.map(pathRow));
  patch($("busy-subtrees"), subtrees.map(pathRow));
  $("busy-sessions-part").hidden = !connections;
  patch($("busy-sessions"), sessions.map((one) => busyRow([clientsLink(one.session), ` from ${one.address}`], one)));
  $("connections-part").hidden = !connections;
  const rows = (connections ?? []).map(connectionRow);
  setText("clients-count", `Connections: ${number(count)}${count > rows.length ? `, the busiest ${rows.length} shown` : ""}`);
  patch($("connections"), rows);
}

async function showWatches() {
  const begun = Date.now();
  if (begun < refresh.watchesDueAt) return;
  refresh.watchesDueAt = Infinity;
  const summary = await ask(`${commands}/watch_summary`).catch(() => null);
  refresh.watchesDueAt = begun + (summary ? WATCHES_PAUSE_FACTOR * (Date.now() - begun) : 0);
  setText("watches", !summary ? ""
    : `Paths watched on this server: ${number(summary.num_paths)}, connections that watch: ${number(summary.num_connections)}`);
}

/** A refresh would move other rows under the selection. */
function isPaused() {
  const selection = getSelection();
  return Boolean(selection && !selection.isCollapsed && $("clients").contains(selection.anchorNode));
}

function showTime() {
  const state = isPaused() ? "Paused while text is selected." : "Refreshes every few seconds.";
  $("clients-time").textContent = refresh.shownAt ? `Updated at ${clock(refresh.shownAt)}. ${state}` : "Counting for a second…";
}

/** @param {boolean} isPoll */
async function load(isPoll) {
  const filter = field("clients-filter").value;
  /** @type {[Busiest | Error, () => void]} */
  const [busiest, showSessions] = await Promise.all([
    ask(`/console/busiest?${new URLSearchParams({ connections: filter })}`).catch((error) => error),
    loadSessions(filter, showClients),
  ]);
  if (refresh.isOutdated || (isPoll && isPaused())) return;
  showSessions();
  $("clients-error").hidden = true;
  if (busiest instanceof Error) return showError($("clients-error"), busiest);
  showBusiest(busiest);
  if (busiest.connections) showWatches();
  refresh.shownAt = Date.now();
}

/** Loads the view. A page has one listing under way, however fast its user types. */
export async function showClients(isPoll = false) {
  $("busiest").hidden = field("clients-filter").value !== "";
  refresh.isOutdated = true;
  if (refresh.isLoading) return;
  refresh.isLoading = true;
  showTime();
  for (; refresh.isOutdated; isPoll = false) {
    refresh.isOutdated = false;
    await load(isPoll);
  }
  Object.assign(refresh, { isLoading: false, endedAt: Date.now() });
  showTime();
}

/** Refreshes the view if that is due. */
export function pollClients() {
  showTime();
  if (!refresh.isLoading && Date.now() >= refresh.endedAt + PAUSE_MS && !isPaused()) showClients(true);
}

/**
 * Sets the filter that `showClients` uses.
 * @param {string} filter
 */
export function filterClients(filter) {
  // The rows of the last visit would pass for the result of this filter.
  if (filter !== field("clients-filter").value) $("sessions-part").hidden = $("connections-part").hidden = true;
  field("clients-filter").value = filter;
}

$("clients-filter").addEventListener("input", () => {
  history.replaceState(null, "", clientsLink(field("clients-filter").value).href);
  showClients();
});
for (const id of ["sessions-sort", "addresses-sort"]) $(id).addEventListener("change", () => showClients());
