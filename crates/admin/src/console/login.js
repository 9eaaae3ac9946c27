// The login dialog, the link with the local login, and who the user is.

import { $, dialog, field, setText, showError, whileLocked } from "./dom.js";
import { isDenied, logIn, logOut, renew, standing, verify } from "./requests.js";

const LINK_PREFIX = "#login=";

/**
 * The local login as its password, as the link that `zkfast status` prints, or as the text of its file.
 * @param {string} text
 */
async function logInLocally(text) {
  const password = /(?:#login=|local )([\w.~-]+)/.exec(text)?.[1] ?? text.trim();
  await logIn("local login", `local ${password}`).catch((error) => {
    if (!isDenied(error)) throw error;
    throw new Error("This is not the local login of this server. It changes at each start: run zkfast status again.");
  });
}

/**
 * Any password makes a digest, so the server cannot refuse one. Returns whether the user is logged in.
 * @param {boolean} isForced the user has chosen to go on with a password that is not verified
 */
async function logInWithFields(isForced) {
  const [user, local] = [field("user").value, field("local-login").value];
  const credentials = `digest ${user}:${field("password").value}`;
  const path = new URLSearchParams(location.hash.split("?")[1]).get("path") ?? "/";
  if (local) await logInLocally(local);
  else if (!user) throw new Error("Enter a user, or paste the local login.");
  else if (isForced) await logIn(`${user} (unverified)`, credentials);
  else if (await verify(credentials, path)) await logIn(user, credentials);
  else return false;
  return true;
}

function clearLoginError() {
  $("login-error").hidden = true;
  $("login-anyway").hidden = true;
}

function open() {
  clearLoginError();
  dialog("dialog").showModal();
}

/** @param {boolean} isForced */
async function submit(isForced) {
  clearLoginError();
  try {
    if (await whileLocked(dialog("dialog"), () => logInWithFields(isForced))) return dialog("dialog").close();
    showError($("login-error"), "The password is probably wrong: it is no super user's, and the server found "
      + "no ACL that names this user with it. A new user can log in anyway.");
    $("login-anyway").hidden = false;
  } catch (error) {
    showError($("login-error"), error);
  }
}

/**
 * If the address has a local login, removes it from the address bar and the history, and logs in.
 * @param {string} place the fragment that replaces it
 */
export function takeLoginLink(place) {
  const link = location.hash;
  if (!link.startsWith(LINK_PREFIX)) return;
  history.replaceState(null, "", place || "#/");
  logInLocally(link).then(() => dialog("dialog").close(), (error) => {
    open();
    showError($("login-error"), error);
  });
}

function showStanding() {
  const { user, isAdministrator } = standing();
  setText("login", user ?? "Log in");
  setText("standing", isAdministrator ? "administrator" : "not an administrator");
  $("standing").classList.toggle("ok", isAdministrator === true);
  $("standing").hidden = isAdministrator === undefined;
}

$("login").addEventListener("click", open);
$("login-form").addEventListener("input", clearLoginError);
$("login-form").addEventListener("submit", (event) => {
  event.preventDefault();
  submit(false);
});
$("login-anyway").addEventListener("click", () => submit(true));
$("login-cancel").addEventListener("click", () => dialog("dialog").close());
$("login-out").addEventListener("click", () => {
  logOut();
  dialog("dialog").close();
});
$("dialog").addEventListener("close", () => {
  // The event comes late, and the dialog may be open again.
  if (!dialog("dialog").open) field("password").value = field("local-login").value = "";
});
addEventListener("standing", showStanding);
addEventListener("login", (event) => {
  $("expired").hidden = !(event instanceof CustomEvent && event.detail);
  showStanding();
});

showStanding();
renew();
