// Elements, and numbers as people read them. Whatever comes from the server is put in as text, never as HTML.

/** @param {string} id */
export const $ = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * A text field, a checkbox or a button.
 * @param {string} id
 */
export const field = (id) => /** @type {HTMLInputElement} */ ($(id));

/** @param {string} id */
export const dialog = (id) => /** @type {HTMLDialogElement} */ ($(id));

/**
 * An element with its content and properties.
 * @template {keyof HTMLElementTagNameMap} Name
 * @param {Name} name
 * @param {string | (Node | string)[]} content
 * @param {Partial<HTMLElementTagNameMap[Name]>} properties
 * @returns {HTMLElementTagNameMap[Name]}
 */
export function make(name, content = [], properties = {}) {
  const element = document.createElement(name);
  element.append(...(typeof content === "string" ? [content] : content));
  return Object.assign(element, properties);
}

/** @param {string} text */
export const numberCell = (text) => make("td", text, { className: "number" });

/**
 * The terms and values of a description list.
 * @param {Record<string, string | (Node | string)[]>} all
 */
export const pairs = (all) => Object.entries(all).flatMap(([name, value]) => [make("dt", name), make("dd", value)]);

/**
 * Replaces the content only if it differs, so that a selection stays and a screen reader speaks only news.
 * @param {HTMLElement} element
 * @param {HTMLElement[]} children
 */
export function update(element, children) {
  const isSame = children.length === element.children.length && children.every((child, at) => child.isEqualNode(element.children[at]));
  if (!isSame) element.replaceChildren(...children);
}

/**
 * The lengths of the common beginning and of the common end, which do not overlap.
 * @param {ArrayLike<string>} one
 * @param {ArrayLike<string>} other
 */
export function commonEnds(one, other) {
  const length = Math.min(one.length, other.length);
  let [head, tail] = [0, 0];
  while (head < length && one[head] === other[head]) head++;
  while (head + tail < length && one[one.length - 1 - tail] === other[other.length - 1 - tail]) tail++;
  return [head, tail];
}

/**
 * Replaces the part of a text that differs. If the user has selected some of that part, it returns false.
 * @param {Text} node
 * @param {string} text
 */
export function patchText(node, text) {
  if (node.data === text) return true;
  const [head, tail] = commonEnds(node.data, text);
  const selection = getSelection();
  const range = selection && !selection.isCollapsed ? selection.getRangeAt(0) : null;
  const end = node.length - tail;
  if (range && range.comparePoint(node, head) <= 0 && range.comparePoint(node, end) >= 0) return false;
  node.replaceData(head, end - head, text.slice(head, text.length - tail));
  return true;
}

/**
 * Gives `parent` this content, and keeps its nodes where only their text differs.
 * @param {Node} parent
 * @param {Node[]} children
 */
export function patch(parent, children) {
  [...parent.childNodes].slice(children.length).forEach((surplus) => surplus.remove());
  children.forEach((child, at) => {
    const old = parent.childNodes[at];
    if (!old) parent.appendChild(child);
    else if (old.isEqualNode(child)) return;
    else if (old instanceof Text && child instanceof Text) patchText(old, child.data);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) patch(old, [...child.childNodes]);
    else old.replaceWith(child);
  });
}

/**
 * Sets a text, and leaves the element alone if it has that text.
 * @param {string} id
 * @param {string} text
 */
export const setText = (id, text) => patch($(id), [new Text(text)]);

/**
 * Saves the content as a file. Its type keeps the browser from displaying it or adding an extension.
 * @param {Blob} content
 * @param {string} name
 */
export function saveFile(content, name) {
  const href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  make("a", [], { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 30000);
}

/**
 * Shows what was thrown.
 * @param {HTMLElement} element
 * @param {unknown} error
 */
export function showError(element, error) {
  element.textContent = error instanceof Error ? error.message : String(error);
  element.hidden = false;
}

/**
 * Keeps a dialog open and its controls disabled while `work` runs. A request cannot be cancelled once it is
 * sent, and the user must see its failure.
 * @template T
 * @param {HTMLDialogElement} element
 * @param {() => Promise<T>} work
 */
export async function whileLocked(element, work) {
  const focused = document.activeElement;
  const controls = element.querySelectorAll(":enabled");
  /** @param {KeyboardEvent} event */
  const ignoreEscape = (event) => {
    if (event.key !== "Escape") return;
    event.preventDefault();
    event.stopPropagation();
  };
  const lock = new AbortController();
  addEventListener("keydown", ignoreEscape, { capture: true, signal: lock.signal });
  // A phone's back gesture closes a dialog without a key.
  element.addEventListener("close", () => element.showModal(), { signal: lock.signal });
  for (const control of controls) control.toggleAttribute("disabled", true);
  try {
    return await work();
  } finally {
    lock.abort();
    for (const control of controls) control.toggleAttribute("disabled", false);
    // On a button, a key that is still held would confirm the warning that has just appeared.
    if (focused instanceof HTMLInputElement) focused.focus();
  }
}

const whole = new Intl.NumberFormat("en");

/** @param {number | null | undefined} value */
export const number = (value) => (value === null || value === undefined ? "" : whole.format(value));

/** @param {number} value */
export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) { value /= 1024; unit += 1; }
  return `${value.toFixed(unit === 0 || value >= 100 ? 0 : 1)} ${units[unit]}`;
}

/** @param {number} ms */
export function duration(ms) {
  const minutes = Math.floor(ms / 60000);
  if (minutes < 1) return `${Math.floor(ms / 1000)} s`;
  if (minutes < 60) return `${minutes} min`;
  if (minutes < 2880) return `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
  return `${Math.floor(minutes / 1440)} days`;
}

/** @param {number} ms since 1970 */
export const date = (ms) => (ms > 0 ? new Date(ms).toLocaleString() : "never");

/**
 * `14:03:27`, in the browser's time zone.
 * @param {number} ms since 1970
 */
export const clock = (ms) => new Date(ms).toLocaleTimeString("en-GB");

/**
 * The link to a node.
 * @param {string} path
 */
export const placeOf = (path) => `#/tree?path=${encodeURIComponent(path)}`;

/**
 * A link to the clients with this session id or address.
 * @param {string} filter
 */
export const clientsLink = (filter) => make("a", filter, { href: `#/clients?${new URLSearchParams({ filter })}` });
