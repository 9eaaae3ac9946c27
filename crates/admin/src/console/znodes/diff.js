// The difference between two values, line by line, in bounded time and size.

import { bytes, commonEnds, make, number } from "../dom.js";
import { hex, indentJson, isSame } from "./value.js";

/** Beyond this product of the numbers of lines, lines are compared by their position. */
const CELLS_MAX = 4_000_000;
const CONTEXT_LINES = 2;
const LINES_MAX = 400;
const LINE_CHARS_MAX = 1000;
const HEX_BYTES_MAX = 1 << 20;

/** @typedef {[" " | "-" | "+", string]} DiffLine */

/**
 * Aligns the lines by their longest common subsequence.
 * @param {string[]} old
 * @param {string[]} next
 */
function align(old, next) {
  const width = next.length + 1;
  const isSmall = (old.length + 1) * width <= CELLS_MAX;
  const common = new Uint16Array(isSmall ? (old.length + 1) * width : 0);
  for (let row = old.length - 1; isSmall && row >= 0; row--) {
    for (let column = next.length - 1; column >= 0; column--) {
      const at = row * width + column;
      const without = Math.max(common[at + width], common[at + 1]);
      common[at] = old[row] === next[column] ? common[at + width + 1] + 1 : without;
    }
  }
  /** @type {DiffLine[]} */
  const lines = [];
  for (let row = 0, column = 0; row < old.length || column < next.length;) {
    const at = row * width + column;
    const prefersOld = isSmall ? common[at + width] >= common[at + 1] : row <= column;
    if (old[row] === next[column]) {
      lines.push([" ", old[row++]]);
      column++;
    } else if (row < old.length && (column === next.length || prefersOld)) {
      lines.push(["-", old[row++]]);
    } else {
      lines.push(["+", next[column++]]);
    }
  }
  return lines;
}

/**
 * A long line is cut to the part where it begins to differ from its neighbour.
 * @param {DiffLine[]} lines
 * @param {number} at
 */
function lineElement(lines, at) {
  const [sign, text] = lines[at];
  const other = lines[sign === "-" ? at + 1 : at - 1]?.[1] ?? "";
  const from = text.length > LINE_CHARS_MAX ? Math.max(0, commonEnds(text, other)[0] - 40) : 0;
  const to = from + LINE_CHARS_MAX;
  const shown = `${sign} ${from > 0 ? "…" : ""}${text.slice(from, to)}${to < text.length ? "…" : ""}`;
  return make(sign === " " ? "span" : sign === "-" ? "del" : "ins", shown.replaceAll("\r", "␍"));
}

/** @param {string} oldText @param {string} nextText */
export function textDiff(oldText, nextText) {
  const [old, next] = [oldText, nextText].map((text) => (text ? text.split("\n") : []));
  const [head, tail] = commonEnds(old, next).map((count) => Math.max(0, count - CONTEXT_LINES - 1));
  const lines = align(old.slice(head, old.length - tail), next.slice(head, next.length - tail));
  const block = make("pre", [], { className: "diff", tabIndex: 0 });
  let at = 0;
  for (let wasShown = true; at < lines.length && block.childElementCount < LINES_MAX; at++) {
    const around = lines.slice(Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1);
    const isShown = around.some(([sign]) => sign !== " ");
    if (isShown || wasShown) block.append(isShown ? lineElement(lines, at) : make("span", "  …"));
    wasShown = isShown;
  }
  if (at < lines.length) block.append(make("span", `  … ${number(lines.length - at)} more lines`));
  return block;
}

/** @param {DecodedValue} old @param {DecodedValue} next */
export function valueDiff(old, next) {
  if (old.isGzip === next.isGzip || !old.stored || !next.stored) return contentDiff(old, next);
  const note = make("p", `The value is ${next.isGzip ? "now" : "no longer"} gzip.`, { className: "hint" });
  return isSame(old.plain, next.plain) ? note : make("div", [note, contentDiff(old, next)]);
}

/** @param {DecodedValue} old @param {DecodedValue} next */
function contentDiff(old, next) {
  if (isSame(old.plain, next.plain)) {
    const state = next.plain.length > 0 ? "unchanged" : next.stored ? "empty" : "null";
    return make("p", `The value is ${state}.`, { className: "hint" });
  }
  if (old.text === null || next.text === null) {
    const [before, after] = [old, next].map(({ plain }) => hex(plain.subarray(0, HEX_BYTES_MAX)));
    const block = textDiff(before, after);
    block.classList.add("hex");
    const isCut = Math.max(old.plain.length, next.plain.length) > HEX_BYTES_MAX;
    if (isCut) block.append(make("span", `  Only the first ${bytes(HEX_BYTES_MAX)} are compared.`));
    return block;
  }
  try {
    // Applications write JSON on one line.
    const [before, after] = [old.text, next.text].map((text) => text && indentJson(text));
    return before === after ? textDiff(old.text, next.text) : textDiff(before, after);
  } catch {
    return textDiff(old.text, next.text);
  }
}
