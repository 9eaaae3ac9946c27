// The list of children. A poll covers only the page around the visible rows, however many rows are loaded.

import { $, bytes, field, make, number, patch, placeOf } from "../dom.js";
import { readable } from "./value.js";

/** Half of the server's page. Polls begin at multiples of it, so that consoles share their pages. */
const STEP_ROWS = 250;

const list = $("children");
const rows = () => /** @type {HTMLElement[]} */ ([...list.children]);

/** @param {SubtreeSize} counted */
export const descendants = (counted) =>
  number(counted.descendants) + (counted.has_more_descendants ? "+" : "");

/** `name`, `bytes` or `znodes`. */
export const order = () => field("children-sort").value;

/** @param {number} count */
export const znodes = (count, more = "") =>
  `${number(count)}${more} ${count === 1 && !more ? "znode" : "znodes"}`;

/**
 * The znodes and the bytes of a subtree with its top, as `du` counts them. A plus marks a lower bound.
 * @param {SubtreeSize} size
 */
export function subtreeSize(size) {
  const isCut = size.has_more_descendants;
  const data = bytes(size.subtree_bytes ?? 0).replace(" ", isCut || size.has_unreadable ? "+ " : " ");
  return `${znodes((size.descendants ?? 0) + 1, isCut ? "+" : "")}, ${data}`;
}

/**
 * The title of a row is the name as it is stored.
 * @param {string} path @param {string} name @param {string} more
 */
function childRow(path, name, more) {
  const link = make("a", [make("span", readable(name)), make("span", more)], { href: placeOf(path) });
  return make("li", [link], { title: name });
}

/** @param {Child} child */
function summary(child) {
  if (child.bytes === undefined) return "not readable";
  const kind = child.kind === "persistent" ? "" : child.kind;
  return [kind, child.descendants ? subtreeSize(child) : bytes(child.bytes)].filter(Boolean).join(", ");
}

function firstVisible() {
  const { top } = list.getBoundingClientRect();
  return Math.max(0, rows().findIndex((row) => row.getBoundingClientRect().bottom > top + 1));
}

/** The name after which the page with the visible rows begins. */
export const visiblePage = () =>
  order() === "name" ? rows()[Math.floor(firstVisible() / STEP_ROWS) * STEP_ROWS - 1]?.title ?? "" : "";

/** The name after which the next page begins. */
export const nextPage = () => rows().at(-1)?.title ?? "";

/**
 * Replaces the rows that the page covers. A row that stays keeps its element, and its place on the screen.
 * @param {HTMLElement[]} page
 * @param {string} after
 * @param {boolean} isCut
 */
function merge(page, after, isCut) {
  const old = rows();
  const start = old.findIndex((row) => row.title === after) + 1;
  const anchors = list.scrollTop > 0 ? old.slice(firstVisible()).slice(0, STEP_ROWS) : [];
  const tops = anchors.map((row) => row.getBoundingClientRect().top);
  const names = new Set(page.map((row) => row.title));
  const last = page.at(-1)?.title ?? after;
  for (const row of old.slice(start)) {
    if (!names.has(row.title) && (!isCut || row.title < last)) row.remove();
  }
  /** @type {Element | null} */
  let next = list.children[start] ?? null;
  for (const row of page) {
    if (next instanceof HTMLElement && next.title === row.title) {
      patch(next, [...row.childNodes]);
      next = next.nextElementSibling;
    } else {
      list.insertBefore(row, next);
    }
  }
  const kept = anchors.findIndex((row) => row.isConnected);
  const shift = kept < 0 ? 0 : anchors[kept].getBoundingClientRect().top - tops[kept];
  if (shift !== 0) list.scrollTop += shift;
  // New names push rows out of the page, and the list must not grow with them.
  const surplus = rows().slice(Math.max(old.length, start + page.length, firstVisible() + STEP_ROWS));
  surplus.forEach((row) => row.remove());
  if (!next || surplus.length > 0) $("more").hidden = !isCut;
}

/**
 * Replaces all rows. A row that stays keeps its element, and the focus.
 * @param {HTMLElement[]} page
 */
function rank(page) {
  const old = new Map(rows().map((row) => [row.title, row]));
  const names = new Set(page.map((row) => row.title));
  const focused = document.activeElement;
  old.forEach((row, name) => names.has(name) || row.remove());
  page.forEach((fresh, at) => {
    const row = old.get(fresh.title) ?? fresh;
    if (row !== fresh) patch(row, [...fresh.childNodes]);
    if (list.children[at] !== row) list.insertBefore(row, list.children[at] ?? null);
  });
  if (focused instanceof HTMLElement && list.contains(focused)) focused.focus({ preventScroll: true });
  $("more").hidden = true;
}

/** @param {Znode} reply */
function rankingNote({ children, is_cut: isCut, has_more_descendants: isPartial }) {
  if (!children || order() === "name") return "";
  if (isPartial) return "The count reached its time limit, so larger children may be missing.";
  return isCut ? `The ${2 * STEP_ROWS} largest are shown.` : "";
}

/**
 * @param {Znode} reply
 * @param {string} after the name after which its page begins
 * @param {boolean} isFiltered
 */
export function showChildren(reply, after, isFiltered) {
  const { path, found, children, stat, matching, is_cut: isCut } = reply;
  $("children-note").textContent = rankingNote(reply);
  if (children) {
    const all = number(stat?.num_children);
    patch($("count"), [new Text(`Children: ${isFiltered ? `${number(matching)} of ${all}` : all}`)]);
    const base = path === "/" ? "" : path;
    const page = children.map((child) => childRow(`${base}/${child.name}`, child.name, summary(child)));
    return order() === "name" ? merge(page, after, Boolean(isCut)) : rank(page);
  }
  const count = `${number(found?.length)}${isCut ? " or more" : ""}`;
  $("count").textContent = found ? `Found below: ${count}` : "Children";
  list.replaceChildren(...(found ?? []).map((one) => childRow(one, one, "")));
  $("more").hidden = true;
}
