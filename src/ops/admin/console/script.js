// The console's page: it asks this server and shows what it says. Whatever comes is put in as text, never as HTML.
"use strict";

const $ = (id) => document.getElementById(id);
const commands = document.body.dataset.commands;
let login = null;

/** An element with text and what else it has. */
function make(name, text, more = {}) {
  const element = document.createElement(name);
  if (text !== undefined && text !== null) element.textContent = text;
  return Object.assign(element, more);
}

const whole = new Intl.NumberFormat("en");
const number = (value) => (value === null || value === undefined ? "" : whole.format(value));
const orNone = (shown) => (value) => (value === null ? "none" : shown(value));

function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) { value /= 1024; unit += 1; }
  return `${unit === 0 ? value : value.toFixed(1)} ${units[unit]}`;
}

function duration(ms) {
  const minutes = Math.floor(ms / 60000);
  if (minutes < 1) return `${Math.floor(ms / 1000)} s`;
  if (minutes < 60) return `${minutes} min`;
  if (minutes < 2880) return `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
  return `${Math.floor(minutes / 1440)} days`;
}

const micro = (us) => (us < 1000 ? `${us} µs` : `${number(Math.round(us / 100) / 10)} ms`);
const date = (ms) => (ms > 0 ? new Date(ms).toLocaleString() : "never");

/** The answer to a GET, or with a body to a POST; an error has the server's words. */
async function ask(path, body) {
  const headers = login ? { Authorization: `digest ${login}` } : {};
  let answer;
  try {
    answer = await fetch(path, body === undefined ? { headers } : { method: "POST", body, headers: { ...headers, "X-Console": "1" } });
  } catch {
    throw new Error("The server does not answer.");
  }
  // Sessions have 64 bits, for which a number has no room here.
  const text = (await answer.text()).replace(/^(\s*"session_id": )(-?\d+)/gm, '$1"$2"');
  let told;
  try { told = JSON.parse(text); } catch { told = { error: `The server answers with status ${answer.status}.` }; }
  if (told.error) throw new Error(told.error);
  return told;
}

// Overview

const CHARTS = [
  ["Requests a second", number, [["reads", "reads"], ["writes", "writes"]]],
  ["p99 latency", orNone(micro), [["read_us", "reads"], ["write_us", "writes"], ["flush_us", "flushes"]]],
  ["Requests in the server", number, [["outstanding", "waiting"]]],
];
const COLOURS = ["first", "second", "third"];
/** The width of a chart, and the fewest samples that fill it. */
const WIDTH = 300;
const SAMPLES_MIN = 30;

/** A round number that is no smaller. */
function ceiling(value) {
  const step = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return [1, 2, 5, 10].map((times) => times * step).find((top) => top >= value);
}

function chart([title, shown, lines], samples) {
  const figure = make("figure");
  const caption = make("figcaption");
  caption.append(make("strong", title));
  const plot = $("plot").content.firstElementChild.cloneNode(true);
  const [svg, label] = plot.children;
  const top = ceiling(Math.max(1, ...lines.flatMap(([column]) => samples[column])));
  const slots = Math.max(SAMPLES_MIN, samples.reads.length);
  const told = [];
  lines.forEach(([column, name], index) => {
    const values = samples[column];
    const x = (at) => (((slots - values.length + at + 1) / slots) * WIDTH).toFixed(1);
    // Where nothing was measured the line goes on to the next that was.
    const points = values.flatMap((value, at) => (value === null ? [] : [`${x(at)} ${(100 - (value / top) * 100).toFixed(1)}`]));
    // A point alone is a line, too, or nobody would see it.
    if (points.length > 0) svg.querySelector(`.${COLOURS[index]}`).setAttribute("d", `M${points.join("L")}h0.1`);
    const now = `${name} ${shown(values.at(-1) ?? null)}`;
    told.push(now);
    caption.append(make("span", now, { className: COLOURS[index] }));
  });
  svg.setAttribute("aria-label", `${title}: now ${told.join(", ")}`);
  label.textContent = shown(top);
  figure.append(caption, plot);
  return figure;
}

function showServers(servers) {
  $("servers").hidden = !servers;
  if (!servers) return;
  const rows = servers.map((server) => {
    const row = make("tr");
    // A follower knows of the others only what the configuration says.
    const known = server.is_linked === null && server.role === "follower" ? "voter" : server.role;
    const role = server.is_linked === false ? "not connected" : known;
    const isBad = server.is_linked === false || server.behind >= 1000;
    row.append(
      make("td", `${server.id}${server.is_self ? " (this one)" : ""}`),
      make("td", server.host),
      make("td", role, { className: server.is_linked === false ? "bad" : "" }),
      make("td", server.role === "leader" ? "" : number(server.behind), { className: `number${isBad ? " bad" : ""}` }),
      make("td", number(server.queued_packets), { className: "number" }),
    );
    return row;
  });
  $("servers").querySelector("tbody").replaceChildren(...rows);
  $("partial").hidden = servers.some((server) => server.is_self && server.role === "leader");
}

/** How the server is, at the top of every view. */
function showRole(mode, problems) {
  $("role").textContent = problems > 0 ? `${mode}, ${problems} ${problems === 1 ? "problem" : "problems"}` : mode;
  $("role").className = problems > 0 ? "badge bad" : "badge";
}

async function showOverview() {
  let status;
  try {
    status = await ask("/console/status");
  } catch (error) {
    showRole("no answer", 1);
    return $("verdict").replaceChildren(make("p", error.message, { className: "problem" }));
  }
  $("name").textContent = status.servers ? `zkfast, server ${status.server_id}` : "zkfast";
  showRole(status.mode, status.problems.length);
  document.title = `${status.problems.length > 0 ? "(!) " : ""}${$("name").textContent}, ${status.mode}`;
  const words = status.problems.map((problem) => make("p", problem, { className: "problem" }));
  const isPartial = status.servers && status.mode !== "leader";
  const well = isPartial ? "This server is well. Its leader knows how the others are." : "All is well.";
  const verdict = words.length > 0 ? words : [make("p", well)];
  // A reader of the screen speaks what changes here, so it changes only when there is news.
  if ($("verdict").textContent !== verdict.map((word) => word.textContent).join("")) $("verdict").replaceChildren(...verdict);
  const now = status.now;
  const tiles = {
    "Sessions": number(now.sessions), "Connections": number(now.connections), "Watches": number(now.watches),
    "Nodes": number(now.znodes), "Ephemerals": number(now.ephemerals), "Paths and data": bytes(now.data_bytes),
    "Up for": duration(status.uptime_ms), "Last transaction": status.last_zxid,
  };
  $("now").replaceChildren(...Object.entries(tiles).map(([name, value]) => {
    const tile = make("div");
    tile.append(make("dt", name), make("dd", value));
    return tile;
  }));
  showServers(status.servers);
  const minutes = Math.max(1, Math.round((Math.max(SAMPLES_MIN, status.samples.reads.length) * status.samples.every_ms) / 60000));
  $("span").textContent = minutes === 1 ? "The last minute" : `The last ${minutes} minutes`;
  $("charts").replaceChildren(...CHARTS.map((one) => chart(one, status.samples)));
}

// Tree

const tree = { path: "/", find: "", deep: false, last: "", data: null, form: "text", turn: 0 };
const placeOf = (path) => `#/tree?path=${encodeURIComponent(path)}`;
const parentOf = (path) => path.slice(0, path.lastIndexOf("/")) || "/";

function childRow(path, name, more) {
  const row = make("li");
  const link = make("a", null, { href: placeOf(path) });
  link.append(make("span", name), make("span", more));
  row.append(link);
  return row;
}

function crumbs(path) {
  const parts = path === "/" ? [] : path.slice(1).split("/");
  const links = [make("a", "/", { href: placeOf("/") })];
  parts.forEach((part, index) => {
    if (index > 0) links.push("/");
    links.push(make("a", part, { href: placeOf(`/${parts.slice(0, index + 1).join("/")}`) }));
  });
  $("crumbs").replaceChildren(...links);
}

function hex(data) {
  const lines = [];
  for (let at = 0; at < data.length; at += 16) {
    const row = [...data.subarray(at, at + 16)];
    const digits = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const text = row.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${digits.padEnd(47)}  ${text}`);
  }
  return lines.join("\n");
}

function showData() {
  for (const button of $("forms").children) button.setAttribute("aria-pressed", button.dataset.form === tree.form);
  const { data, length } = tree;
  let text;
  if (!data) {
    text = data === null ? "(null)" : "";
  } else if (tree.form === "hex") {
    text = hex(data);
  } else {
    text = new TextDecoder().decode(data);
    if (tree.form === "json") {
      try { text = JSON.stringify(JSON.parse(text), null, 2); } catch { text = `(This is no JSON.)\n\n${text}`; }
    }
  }
  if (data && data.length < length) text += `\n\n(The first ${bytes(data.length)} of ${bytes(length)}.)`;
  if (data && data.length === 0) text = "(empty)";
  $("data").className = tree.form === "hex" ? "hex" : "";
  $("data").textContent = text;
}

const PERMS = [[1, "read"], [2, "write"], [4, "create"], [8, "delete"], [16, "admin"]];

function showNode(told) {
  const { stat } = told;
  tree.length = stat?.data_length;
  tree.data = told.may_read ? (told.data === null ? null : Uint8Array.from(atob(told.data), (char) => char.charCodeAt(0))) : undefined;
  showData();
  tree.shown = told;
  $("edits").hidden = !told.is_writable;
  $("do-set").disabled = editable() === null;
  $("do-set").title = $("do-set").disabled ? "Only text that is shown whole can be edited here." : "";
  if (!told.may_read) $("data").textContent = "(The ACL does not let you read this. Log in, perhaps.)";
  const pairs = !stat ? {} : {
    "created": `${date(stat.ctime)}, ${stat.czxid}`, "changed": `${date(stat.mtime)}, ${stat.mzxid}`,
    "children changed": stat.pzxid, "version": `${stat.version} of data, ${stat.cversion} of children, ${stat.aversion} of ACL`,
    "data": `${number(stat.data_length)} bytes`, "children": number(stat.num_children),
    "session": stat.ephemeral_owner === "0x0" ? "none: the node stays" : `${stat.ephemeral_owner}: the node goes with it`,
  };
  $("stat").replaceChildren(...Object.entries(pairs).flatMap(([name, value]) => [make("dt", name), make("dd", value)]));
  $("acl").tBodies[0].replaceChildren(...(told.acl ?? []).map((entry) => {
    const row = make("tr");
    const perms = PERMS.filter(([bit]) => entry.perms & bit).map(([, name]) => name);
    row.append(make("td", `${entry.scheme}:${entry.id}`), make("td", perms.length === 5 ? "everything" : perms.join(", ")));
    return row;
  }));
}

async function showTree(isMore) {
  tree.turn += 1;
  const turn = tree.turn;
  const query = new URLSearchParams({ path: tree.path, find: tree.find, deep: tree.deep, after: isMore ? tree.last : "" });
  let told;
  try {
    told = await ask(`/console/tree?${query}`);
  } catch (error) {
    if (turn !== tree.turn) return;
    crumbs(tree.path);
    $("trouble").textContent = error.message;
    $("trouble").hidden = false;
    $("browser").hidden = true;
    return;
  }
  // Somebody has asked for another node meanwhile.
  if (turn !== tree.turn) return;
  $("trouble").hidden = true;
  $("browser").hidden = false;
  crumbs(told.path);
  const base = told.path === "/" ? "" : told.path;
  let rows = [];
  if (told.found) {
    rows = told.found.map((path) => childRow(path, path, ""));
    $("count").textContent = `Found below: ${number(rows.length)}${told.is_cut ? " or more" : ""}`;
  } else if (told.children) {
    rows = told.children.map((child) => {
      const more = [child.is_ephemeral ? "ephemeral" : "", child.children ? `${number(child.children)} below` : "", child.bytes === undefined ? "not readable" : bytes(child.bytes)];
      return childRow(`${base}/${child.name}`, child.name, more.filter(Boolean).join(", "));
    });
    const all = number(told.stat.num_children);
    $("count").textContent = `Children: ${tree.find ? `${number(told.matching)} of ${all}` : all}`;
    tree.last = told.children.at(-1)?.name ?? "";
  } else {
    $("count").textContent = "Children";
  }
  if (isMore) $("children").append(...rows); else $("children").replaceChildren(...rows);
  $("more").hidden = !(told.is_cut && told.children);
  if (!isMore) showNode(told);
}

// Changes

/** The data as text, or null if a text field would not give them back byte for byte. */
function editable() {
  if (tree.data === null) return "";
  if (!tree.data || tree.data.length < tree.length || tree.data.includes(13)) return null;
  try { return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(tree.data); } catch { return null; }
}

const EDITS = { set: ["Data of", "Save"], create: ["New child of", "Create"], delete: ["Delete", "Delete"] };
/** What the editor was opened for: the page behind it may move on. */
let edit = null;

function openEditor(deed) {
  edit = { do: deed, path: tree.shown.path, version: tree.shown.stat?.version ?? -1 };
  $("editor-title").textContent = `${EDITS[deed][0]} ${edit.path}`;
  $("edit-do").textContent = EDITS[deed][1];
  $("new-name").parentElement.hidden = deed !== "create";
  $("new-name").required = deed === "create";
  $("new-name").value = "";
  $("new-data").parentElement.hidden = deed === "delete";
  $("new-data").value = deed === "set" ? editable() : "";
  $("edit-trouble").hidden = true;
  $("editor").showModal();
}

async function submitEdit(event) {
  event.preventDefault();
  const path = edit.do === "create" ? `${edit.path === "/" ? "" : edit.path}/${$("new-name").value}` : edit.path;
  try {
    await ask(`/console/tree?${new URLSearchParams({ ...edit, path })}`, $("new-data").value);
  } catch (error) {
    $("edit-trouble").textContent = error.message;
    $("edit-trouble").hidden = false;
    return;
  }
  $("editor").close();
  if (edit.do === "delete") location.hash = placeOf(parentOf(path)); else showTree(false);
}

// Clients

const CLIENTS_MAX = 500;

function showBusiest(id, all, name) {
  $(id).replaceChildren(...all.map((one) => {
    const [row, first] = [make("tr"), make("td")];
    first.append(name(one));
    row.append(first, ...[one.reads_per_second, one.writes_per_second].map((rate) => make("td", number(rate), { className: "number" })));
    return row;
  }));
}

async function showClients() {
  try {
    const busiest = await ask("/console/busiest");
    showBusiest("busy-paths", busiest.paths, ({ path }) => make("a", path, { href: placeOf(path) }));
    showBusiest("busy-sessions", busiest.sessions, ({ session, address }) => `${session} from ${address}`);
    const [told, watches] = await Promise.all([ask(`${commands}/connections`), ask(`${commands}/watch_summary`)]);
    const all = told.connections.concat(told.secure_connections);
    all.sort((one, other) => other.outstanding_requests - one.outstanding_requests || other.packets_received - one.packets_received);
    $("clients-count").textContent = `Connections: ${number(all.length)}${all.length > CLIENTS_MAX ? `, the busiest ${CLIENTS_MAX} shown` : ""}`;
    $("watches").textContent = `Paths watched: ${number(watches.num_paths)}, connections that watch: ${number(watches.num_connections)}`;
    $("connections").replaceChildren(...all.slice(0, CLIENTS_MAX).map((client) => {
      const row = make("tr");
      const cells = [
        [client.remote_socket_address], [client.session_id !== "0" ? `0x${BigInt.asUintN(64, BigInt(client.session_id)).toString(16)}` : "none"],
        [date(client.established)], [duration(client.session_timeout), 1], [number(client.outstanding_requests), 1],
        [number(client.packets_received), 1], [number(client.packets_sent), 1], [`${number(client.avg_latency)} ms`, 1], [client.last_operation],
      ];
      row.append(...cells.map(([text, isNumber]) => make("td", text, { className: isNumber ? "number" : "" })));
      return row;
    }));
  } catch (error) {
    $("clients-count").textContent = error.message;
  }
}

// Where we are

const VIEWS = { overview: showOverview, tree: () => showTree(false), clients: showClients };
let view = "overview";

function go() {
  const [place, query] = location.hash.slice(2).split("?");
  view = place in VIEWS ? place : "overview";
  if (view === "tree") {
    tree.path = new URLSearchParams(query).get("path") ?? "/";
    tree.find = "";
    tree.deep = false;
    $("wanted").value = "";
  }
  for (const name of Object.keys(VIEWS)) $(name).hidden = name !== view;
  for (const link of document.querySelectorAll("header nav a")) {
    if (link.dataset.view === view) link.setAttribute("aria-current", "page"); else link.removeAttribute("aria-current");
  }
  VIEWS[view]();
}

addEventListener("hashchange", go);
$("more").addEventListener("click", () => showTree(true));
$("forms").addEventListener("click", (event) => {
  if (event.target.dataset.form) { tree.form = event.target.dataset.form; showData(); }
});
$("find").addEventListener("submit", (event) => {
  event.preventDefault();
  tree.find = $("wanted").value.trim();
  tree.deep = $("deep").checked;
  showTree(false);
});
for (const button of $("edits").children) button.addEventListener("click", () => openEditor(button.value));
$("edit").addEventListener("submit", submitEdit);
$("edit-cancel").addEventListener("click", () => $("editor").close());
$("login").addEventListener("click", () => $("dialog").showModal());
$("dialog").addEventListener("close", () => {
  const choice = $("dialog").returnValue;
  if (choice === "in" && $("user").value) login = `${$("user").value}:${$("password").value}`;
  if (choice === "out") login = null;
  $("password").value = "";
  $("login").textContent = login ? $("user").value : "Log in";
  if (choice) VIEWS[view]();
});

addEventListener("keydown", (event) => {
  const isTyping = /^(INPUT|TEXTAREA)$/.test(event.target.tagName) || document.querySelector("dialog[open]");
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  const names = Object.keys(VIEWS);
  if (["1", "2", "3"].includes(event.key)) {
    location.hash = `#/${names[event.key - 1] === "overview" ? "" : names[event.key - 1]}`;
  } else if (view === "tree" && event.key === "/") {
    $("wanted").focus();
  } else if (view === "tree" && event.key === "Backspace") {
    location.hash = placeOf(parentOf(tree.path));
  } else if (view === "tree" && ["ArrowDown", "ArrowUp"].includes(event.key) && event.target !== $("data")) {
    const links = [...$("children").querySelectorAll("a")];
    const next = links.indexOf(document.activeElement) + (event.key === "ArrowDown" ? 1 : -1);
    links[Math.max(0, Math.min(next, links.length - 1))]?.focus();
  } else {
    return;
  }
  event.preventDefault();
});

go();
if (view !== "overview") showOverview();
// Once more when the last answer is there, so that a slow server is not asked twice at a time.
(async function keepUp() {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, 2000));
    if (!document.hidden) await showOverview();
  }
})();
