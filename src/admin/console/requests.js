// Requests to this server, in the name of the user who has logged in.

/** Longer than the server takes to give up by itself. */
const TIMEOUT_MS = 30000;

/** @type {string | null} */
let login = null;

/** @param {string | null} credentials `user:password`, or null to log out */
export function logIn(credentials) {
  // A header carries bytes; clients send the password as UTF-8.
  login = credentials && String.fromCharCode(...new TextEncoder().encode(credentials));
}

/** The server has refused, with its words and the HTTP status. */
export class Refusal extends Error {
  /** @param {string} message @param {number} status */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/**
 * A GET, or with a body a POST.
 * @param {string} path
 * @param {string} [body]
 * @param {string} [scheme] how a user who has not logged in authenticates
 */
async function send(path, body, scheme) {
  const authorization = login ? `digest ${login}` : scheme;
  const headers = new Headers(authorization ? { Authorization: authorization } : {});
  if (body !== undefined) headers.set("X-Console", "1");
  const abort = new AbortController();
  const timer = setTimeout(() => abort.abort(), TIMEOUT_MS);
  try {
    return await fetch(path, { method: body === undefined ? "GET" : "POST", body, headers, signal: abort.signal });
  } catch {
    throw new Error("The server does not answer.");
  } finally {
    clearTimeout(timer);
  }
}

/** @param {Response} response @returns {Promise<any>} */
async function parse(response) {
  // Session ids have 64 bits, which a number cannot hold.
  const text = (await response.text()).replace(/^(\s*"session_id": )(-?\d+)/gm, '$1"$2"');
  let reply;
  try { reply = JSON.parse(text); } catch { reply = { error: `The server answers with status ${response.status}.` }; }
  if (reply.error) throw new Refusal(reply.error, response.status);
  return reply;
}

/**
 * The reply as JSON.
 * @param {string} path
 * @param {string} [body]
 */
export const ask = async (path, body) => parse(await send(path, body));

/**
 * The same for a command that needs all permissions on `/`. Without a login the browser's certificate counts, or else its address.
 * @param {string} path
 * @param {string} [body]
 */
export async function askAsOperator(path, body) {
  const certified = !login && location.protocol === "https:" ? await send(path, body, "x509") : null;
  return parse(certified && certified.status !== 401 ? certified : await send(path, body, "ip"));
}

/**
 * Saves the reply as a file.
 * @param {string} path
 * @param {string} name
 */
export async function download(path, name) {
  const response = await send(path);
  if (!response.ok) await parse(response);
  const href = URL.createObjectURL(await response.blob());
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), TIMEOUT_MS);
}
