// The value of the open znode, as text, JSON or hex.

import { $, patchText } from "../dom.js";
import { hex, indentJson } from "./value.js";

/** More text takes a browser seconds to lay out, so it is shown on request. */
const CHARS_AT_ONCE = 1 << 20;
const BINARY_BYTES_AT_ONCE = 64 << 10;

/** @type {DecodedValue | null} */
let value = null;
let form = "text";
let isWhole = false;

/** @returns {[string, boolean]} the text, and whether it is cut short */
function dataText() {
  if (!value) return ["(The ACL does not let you read this. Log in, perhaps.)", false];
  const { stored, plain } = value;
  if (plain.length === 0) return [stored ? "(empty)" : "(null)", false];
  if (form === "hex") {
    const part = isWhole ? plain : plain.subarray(0, BINARY_BYTES_AT_ONCE);
    return [hex(part), part.length < plain.length];
  }
  let text = new TextDecoder().decode(plain);
  if (form === "json") {
    try { text = indentJson(text); } catch { text = `(This is no JSON.)\n\n${text}`; }
  }
  const limit = value.text === null ? BINARY_BYTES_AT_ONCE : CHARS_AT_ONCE;
  return isWhole ? [text, false] : [text.slice(0, limit), text.length > limit];
}

/** @param {boolean} keepsSelection */
function render(keepsSelection) {
  for (const button of $("forms").querySelectorAll("button")) {
    button.setAttribute("aria-pressed", String(button.value === form));
  }
  const [text, isCut] = dataText();
  if (!keepsSelection) $("data").replaceChildren(text);
  $("data-held").hidden = patchText(/** @type {Text} */ ($("data").firstChild), text);
  $("data").className = form === "hex" ? "hex" : "";
  $("data-all").hidden = !isCut;
  $("data-note").textContent = value?.note ?? "";
}

/**
 * @param {DecodedValue | null} next null if it may not be read
 * @param {boolean} isPoll
 */
export function showData(next, isPoll) {
  if (isPoll && next === value && $("data").firstChild) return;
  const isUpdate = isPoll && value !== null && next !== null;
  value = next;
  isWhole &&= isUpdate;
  render(isUpdate);
}

for (const button of $("forms").querySelectorAll("button")) {
  button.addEventListener("click", () => {
    form = button.value;
    render(false);
  });
}
$("data-all").addEventListener("click", () => {
  isWhole = true;
  render(true);
});
document.addEventListener("selectionchange", () => {
  if (!$("data-held").hidden && getSelection()?.isCollapsed) render(true);
});
