// ACLs as a table, and as the rows of the editor.

import { $, make } from "../dom.js";

/** @type {[number, string][]} */
const PERMS = [[1, "read"], [2, "write"], [4, "create"], [8, "delete"], [16, "admin"]];

/**
 * What the id of each scheme looks like.
 * @type {Record<string, string>}
 */
const SCHEMES = {
  world: "anyone", auth: "none: the user who is logged in", digest: "user:hash", ip: "10.0.0.0/8", sasl: "user", x509: "CN=name",
};

/** @param {AclEntry} entry */
export function aclRow(entry) {
  const perms = PERMS.filter(([bit]) => entry.perms & bit).map(([, name]) => name);
  const allowed = perms.length === PERMS.length ? "everything" : perms.join(", ") || "nothing";
  return make("tr", [make("td", `${entry.scheme}:${entry.id}`), make("td", allowed)]);
}

/**
 * How each row of the editor is read.
 * @type {WeakMap<Element, () => AclEntry>}
 */
const readers = new WeakMap();

/**
 * Adds a row to the editor.
 * @param {AclEntry} entry
 */
export function addEntry(entry = { scheme: "ip", id: "", perms: 1 }) {
  const schemes = [...new Set([...Object.keys(SCHEMES), entry.scheme])];
  const scheme = make("select", schemes.map((name) => make("option", name)), { value: entry.scheme, ariaLabel: "Scheme" });
  const id = make("input", [], { value: entry.id, placeholder: SCHEMES[entry.scheme] ?? "", ariaLabel: "Id", spellcheck: false });
  scheme.addEventListener("change", () => {
    id.placeholder = SCHEMES[scheme.value] ?? "";
    id.value = scheme.value === "world" ? "anyone" : "";
  });
  const boxes = PERMS.map(([bit]) => make("input", [], { type: "checkbox", checked: (entry.perms & bit) !== 0 }));
  const remove = make("button", "Remove", { type: "button" });
  const row = make("li", [scheme, id, remove, make("div", boxes.map((box, index) => make("label", [box, PERMS[index][1]])))]);
  remove.addEventListener("click", () => row.remove());
  const perms = () => PERMS.reduce((all, [bit], index) => (boxes[index].checked ? all | bit : all), 0);
  readers.set(row, () => ({ scheme: scheme.value, id: id.value.trim(), perms: perms() }));
  $("entries").append(row);
  return id;
}

/**
 * Fills the editor.
 * @param {AclEntry[]} acl
 */
export function editEntries(acl) {
  $("entries").replaceChildren();
  acl.forEach((entry) => addEntry(entry));
}

/** What the editor has now. */
export const editedEntries = () => [...$("entries").children].flatMap((row) => readers.get(row)?.() ?? []);
