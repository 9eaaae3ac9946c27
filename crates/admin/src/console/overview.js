// The overview: what is wrong, the members of the ensemble, recent events, and this server's numbers.

import { showCharts } from "./charts.js";
import { $, bytes, clock, date, duration, make, number, numberCell, pairs, patch, update } from "./dom.js";
import { ask } from "./requests.js";

const IN_ENSEMBLE = ["leader", "follower", "observer"];
/** A member that lags by fewer transactions is only busy. */
const BEHIND_MIN = 1000;
/** A healthy server may wait 4 s for a member that hangs (probes.rs). */
const SILENCE_MS = 5000;

/**
 * zkfast's own version without the commit, or Apache's.
 * @param {string} version
 */
function shortVersion(version) {
  const own = /zkfast-([^-,]+)/.exec(version);
  return own ? `zkfast ${own[1]}` : `Apache ${version.split(/[-,]/)[0]}`;
}

/** @param {Member} member */
function memberCard(member) {
  const level = IN_ENSEMBLE.includes(member.state) ? "ok" : { down: "critical", unknown: "" }[member.state] ?? "warning";
  const name = make("strong", [`Server ${member.id}`, ...(member.is_self ? [make("small", " this one")] : [])]);
  const card = make("li", [
    make("div", [name, make("span", member.state, { className: `badge ${level} ${member.state === "leader" ? "solid" : ""}` })]),
    make("p", member.host, { className: "host" }),
  ], { className: level });
  /** @type {Record<string, string>} */
  const facts = {};
  if (member.version) facts.Version = shortVersion(member.version);
  if (member.zxid) facts.Zxid = member.zxid;
  if (member.clients !== null) facts.Clients = number(member.clients);
  if (member.resident_bytes !== null) facts.Memory = bytes(member.resident_bytes);
  if (member.disk_free_bytes !== null) facts["Free disk"] = bytes(member.disk_free_bytes);
  if (member.behind !== null) facts.Lag = number(member.behind);
  const list = make("dl", pairs(facts), { className: "pairs" });
  for (const term of list.querySelectorAll("dt")) {
    const value = /** @type {HTMLElement} */ (term.nextElementSibling);
    if (term.textContent === "Version") value.title = member.version ?? "";
    if (term.textContent === "Lag" && (member.behind ?? 0) >= BEHIND_MIN) value.className = "bad";
  }
  card.append(list);
  if (member.problem) card.append(make("p", member.problem, { className: "reason" }));
  return card;
}

/** @param {Status} status */
function showEnsemble({ servers, failure_tolerance: tolerance, has_quorum: hasQuorum, events }) {
  $("ensemble").hidden = !servers;
  if (!servers) return;
  const serving = servers.filter((member) => IN_ENSEMBLE.includes(member.state)).length;
  const unknown = servers.filter((member) => member.state === "unknown").length;
  const [words, level] = !hasQuorum ? ["No quorum", "critical"]
    : tolerance === null ? ["Failure tolerance unknown", ""]
    : [`Failure tolerance ${tolerance}`, tolerance > 0 ? "ok" : "warning"];
  update($("tolerance"), [
    make("span", words, { className: `badge ${level}`, title: "How many more servers may fail before the quorum is lost" }),
    make("span", `${serving} of ${servers.length} serving${unknown > 0 ? `, ${unknown} unknown` : ""}`, { className: "hint" }),
  ]);
  update($("members"), servers.map(memberCard));
  update($("events"), events.map(({ age_ms: age, text, is_bad: isBad }) => {
    const at = Date.now() - age;
    const isToday = new Date(at).toDateString() === new Date().toDateString();
    const shown = isToday ? clock(at) : new Date(at).toLocaleDateString("en-GB", { day: "numeric", month: "short" });
    return make("li", [make("time", shown, { title: date(at) }), make("span", text)], { className: isBad ? "bad" : "" });
  }));
}

/**
 * @param {string} name
 * @param {string} value
 * @param {{ used: number, total: number | null }} [share] of a limit
 */
function tile(name, value, share) {
  const shown = make("dd", value);
  if (share?.total) {
    const bar = make("span", [], { className: share.used > 0.9 * share.total ? "full" : "" });
    bar.style.width = `${Math.min(100, Math.round((100 * share.used) / share.total))}%`;
    shown.append(make("div", [bar], { className: "meter" }));
  }
  return make("div", [make("dt", [name, make("small", share?.total ? `of ${bytes(share.total)}` : "")]), shown]);
}

/** @param {Status} status */
function showTiles({ now, uptime_ms: uptime, last_zxid: zxid, version }) {
  const { disk_free_bytes: free, disk_total_bytes: total } = now;
  $("version").textContent = shortVersion(version);
  $("version").title = version;
  update($("now"), [
    tile("Sessions", number(now.sessions)),
    tile("Connections", number(now.connections)),
    tile("Watches", number(now.watches)),
    tile("Nodes", number(now.znodes)),
    tile("Ephemerals", number(now.ephemerals)),
    tile("Paths and data", bytes(now.data_bytes)),
    tile("Memory", bytes(now.resident_bytes), { used: now.resident_bytes, total: now.memory_limit_bytes }),
    free === null ? tile("Free disk", "unknown") : tile("Free disk", bytes(free), { used: (total ?? 0) - free, total }),
    tile("Up for", duration(uptime)),
    tile("Last transaction", zxid),
  ]);
}

/**
 * Fills a table with the keys of a metric that have grown.
 * @param {string} id
 * @param {ReasonSum[]} reasons
 * @param {(sum: number) => string} format
 * @param {number} everyMs between two samples
 */
function showReasons(id, reasons, format, everyMs) {
  const rows = reasons.map(({ reason, sum, age_ms: age }) => {
    const last = age < 1.5 * everyMs ? "now" : `${duration(age)} ago`;
    return make("tr", [make("td", reason), ...[format(sum), last].map(numberCell)]);
  });
  patch($(id), rows.length > 0 ? rows : [make("tr", [make("td", "None", { colSpan: 3, className: "hint" })])]);
}

/** @param {number} ms */
const pauseTime = (ms) => (ms < 1000 ? `${ms} ms` : `${(ms / 1000).toFixed(1)} s`);

/**
 * The verdict, and the badge at the top of every view.
 * @param {string} badge
 * @param {Severity} severity
 * @param {string[]} sentences
 */
function showVerdict(badge, severity, sentences) {
  $("role").textContent = badge;
  $("role").className = `badge ${severity}`;
  $("verdict").className = severity;
  update($("verdict"), sentences.map((sentence) => make("p", sentence)));
  document.title = `${severity === "ok" ? "" : "(!) "}${$("name").textContent}, ${badge}`;
}

/** @param {string} reason */
function showSilence(reason) {
  $("overview").className = "stale";
  $("silent").hidden = false;
  showVerdict("no answer", "critical", [`${reason} What is shown below is out of date.`]);
}

export async function showOverview() {
  // A frozen server accepts the request, which then fails only after a long time.
  const timer = setTimeout(() => showSilence("The server does not answer."), SILENCE_MS);
  /** @type {Status} */
  let status;
  try {
    status = await ask("/console/status");
  } catch (error) {
    return showSilence(/** @type {Error} */ (error).message);
  } finally {
    clearTimeout(timer);
  }
  $("silent").hidden = true;
  const { problems, servers } = status;
  $("overview").className = "";
  $("name").textContent = servers ? `zkfast, server ${status.server_id}` : "zkfast";
  const count = problems.length === 0 ? "" : `, ${problems.length} ${problems.length === 1 ? "problem" : "problems"}`;
  const well = servers?.some((member) => member.state === "unknown") ? "This server is well. It cannot ask all the others." : "All is well.";
  showVerdict(status.mode + count, status.severity, problems.length > 0 ? problems : [well]);
  showEnsemble(status);
  showTiles(status);
  const { samples } = status;
  showCharts(samples);
  showReasons("pauses", samples.write_pause_ms, pauseTime, samples.every_ms);
  showReasons("disconnects", samples.client_disconnects, number, samples.every_ms);
}
