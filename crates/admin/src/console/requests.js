// Requests to this server, in the name of the user who has logged in.

import { saveFile } from "./dom.js";

/** Longer than the server takes to give up by itself. */
const TIMEOUT_MS = 30000;

/** The status for a ticket that the server no longer has. */
const EXPIRED = 410;
const RENEW_MS = 30000;
/** A page that loads later than this after the last one is a reopened tab, and no reload. */
const RELOAD_MS = 30000;
const STORAGE_KEY = "zkfast-login";

/**
 * The password stays in this page's memory. After a reload, the server's ticket stands for it (logins.rs).
 * @typedef {{ user: string, authorization?: string, ticket?: string | null }} Login
 * @type {Login | null}
 */
let login = takeStoredLogin();

/** @returns {Login | null} */
function takeStoredLogin() {
  try {
    const { user, ticket, left } = JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "{}");
    sessionStorage.removeItem(STORAGE_KEY);
    return Date.now() - left < RELOAD_MS ? { user, ticket } : null;
  } catch {
    // The user has blocked storage.
    return null;
  }
}

addEventListener("pagehide", () => {
  if (!login?.ticket) return;
  const { user, ticket } = login;
  sessionStorage.setItem(STORAGE_KEY, JSON.stringify({ user, ticket, left: Date.now() }));
});

/**
 * Undefined until the server has replied.
 * @type {boolean | undefined}
 */
let isAdministrator;

export const standing = () => ({ user: login?.user, isAdministrator });

/** @param {Record<string, string>} identity */
const postLogin = (identity, query = "") => exchange(`/console/login${query}`, "", identity);

/**
 * Changes the user, and fires the event `login`. Its detail is true if the last login has expired.
 * @param {Login | null} next
 */
function changeUser(next, isNextAdministrator = false, hasExpired = false) {
  // A ticket that cannot be revoked expires.
  if (login?.ticket && !hasExpired) postLogin({ "X-Console-Ticket": login.ticket }, "?out=true").catch(() => {});
  [login, isAdministrator] = [next, isNextAdministrator];
  dispatchEvent(new CustomEvent("login", { detail: hasExpired }));
  // An address or a certificate may be an administrator's.
  if (!next) renew();
}

export const logOut = () => changeUser(null);

/**
 * Logs out if `response` shows that the login has ended. Each start of a server has another local login.
 * @param {Login | null} own
 * @param {Response} response
 */
function noteExpiry(own, { status }) {
  const hasExpired = status === EXPIRED || (status === 401 && own?.authorization?.startsWith("local "));
  if (hasExpired && own && own === login) changeUser(null, false, true);
}

/** Renews the ticket, and fires the event `standing` when the server has replied. */
export async function renew() {
  const own = login;
  try {
    let response = own?.ticket ? await postLogin({ "X-Console-Ticket": own.ticket }) : null;
    if (!response?.ok && own?.authorization) response = await postLogin({ Authorization: own.authorization });
    response ??= await postLogin({});
    noteExpiry(own, response);
    /** @type {LoginReply} */
    const reply = await parse(response);
    if (own !== login) return;
    if (own) own.ticket = reply.ticket;
    isAdministrator = reply.is_administrator;
    dispatchEvent(new Event("standing"));
  } catch {
    // The next renewal tries again.
  }
}
setInterval(renew, RENEW_MS);

/**
 * A header carries bytes; clients send the password as UTF-8.
 * @param {string} credentials
 */
const asHeader = (credentials) => String.fromCharCode(...new TextEncoder().encode(credentials));

/**
 * Whether the server finds proof that the password is right. It looks at the znode at `path` first.
 * @param {string} credentials
 * @param {string} path
 */
export async function verify(credentials, path) {
  const query = `?${new URLSearchParams({ verify: path })}`;
  /** @type {LoginReply} */
  const reply = await parse(await postLogin({ Authorization: asHeader(credentials) }, query));
  return reply.is_verified;
}

/**
 * If the server refuses, it throws, and the last login stays.
 * @param {string} user the text to show
 * @param {string} credentials `digest USER:PASSWORD` or `local PASSWORD`
 */
export async function logIn(user, credentials) {
  const authorization = asHeader(credentials);
  /** @type {LoginReply} */
  const reply = await parse(await postLogin({ Authorization: authorization }));
  changeUser({ user, authorization, ticket: reply.ticket }, reply.is_administrator);
}

/** The server has refused, with its words and the HTTP status. */
export class Refusal extends Error {
  /** @param {{ error: string }} reply @param {number} status */
  constructor(reply, status) {
    super(reply.error);
    this.reply = reply;
    this.status = status;
  }
}

/**
 * Whether another login could succeed.
 * @param {unknown} error
 */
export const isDenied = (error) => error instanceof Refusal && [401, 403, EXPIRED].includes(error.status);

/**
 * The error to show for something that only administrators may do.
 * @param {unknown} error
 * @param {string} subject
 */
export const explainDenial = (error, subject) => (!isDenied(error) ? error
  : `${subject} needs an administrator. Run "zkfast status" on the server's host, and open the link that it prints. `
    + "Or log in as a super user.");

/**
 * A GET, or with a body a POST.
 * @param {string} path
 * @param {BodyInit} [body]
 */
async function send(path, body) {
  const own = login;
  /** @type {Record<string, string>} */
  const headers = {};
  if (own?.authorization) headers.Authorization = own.authorization;
  else if (own?.ticket) headers["X-Console-Ticket"] = own.ticket;
  const response = await exchange(path, body, headers);
  noteExpiry(own, response);
  return response;
}

/**
 * @param {string} path
 * @param {BodyInit | undefined} body
 * @param {Record<string, string>} identity
 */
async function exchange(path, body, identity) {
  const headers = { ...identity, "X-Console": "1" };
  const method = body === undefined ? "GET" : "POST";
  const abort = new AbortController();
  const timer = setTimeout(() => abort.abort(), TIMEOUT_MS);
  try {
    // The cache may have a refusal from a release that allowed storing it.
    return await fetch(path, { method, body, headers, cache: "no-store", signal: abort.signal });
  } catch {
    throw new Error("The server does not answer.");
  } finally {
    clearTimeout(timer);
  }
}

/** @param {Response} response @returns {Promise<any>} */
async function parse(response) {
  const text = await response.text();
  let reply;
  try { reply = JSON.parse(text); } catch { reply = { error: `The server answers with status ${response.status}.` }; }
  if (reply.error) throw new Refusal(reply, response.status);
  return reply;
}

/**
 * The reply as JSON.
 * @param {string} path
 * @param {BodyInit} [body]
 */
export const ask = async (path, body) => parse(await send(path, body));

/**
 * A znode, which may be missing.
 * @param {{ path: string } & Record<string, string>} query
 * @returns {Promise<Znode>}
 */
export const readZnode = (query) => ask(`/console/tree?${new URLSearchParams(query)}`).catch((error) => {
  if (!(error instanceof Refusal && error.status === 404)) throw error;
  return { ...error.reply, path: query.path, may_read: false, is_missing: true };
});

/**
 * Saves the reply as a file.
 * @param {string} path
 * @param {string} name
 */
export async function download(path, name) {
  const response = await send(path);
  if (!response.ok) await parse(response);
  saveFile(await response.blob(), name);
}
