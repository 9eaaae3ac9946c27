//! Logging in to the console: with the local login, with a wrong password, and after a restart.

use super::{
    super::sessions::SUPER_DIGEST, Browser, CONSOLE, WRITABLE, ask, fresh, get_json, local_password, own_acl,
};
use serde_json::Value;
use std::net::SocketAddr;
use support::{Client, Kind, Server, Settings, client, http, server::free_port};
use zkfast_wire::{Acl, Id, OpCode, Perms};

fn plant(client: &mut Client, path: &str, acl: &[Acl<'_>]) {
    let data = format!("value of {path}");
    client.call(OpCode::Create, &client::create(path, Some(data.as_bytes()), acl, 0)).expect(path);
}

fn post_login(address: SocketAddr, query: &str, login: &str) -> Value {
    let head = format!("Host: localhost\r\nContent-Length: 0\r\n{CONSOLE}{login}");
    let (_, _, body) = ask(address, &format!("POST /console/login{query} HTTP/1.0\r\n{head}\r\n"));
    serde_json::from_str(&body).expect("JSON")
}

/// Danger: the password stays in the address bar or the history, or an old link fails silently.
#[test]
#[ignore = "needs chromium"]
fn link_with_the_local_login_makes_an_administrator_and_leaves_no_trace() {
    let (server, address) = fresh(&WRITABLE);
    let mut ann = server.client_as("ann:secret", 600_000);
    plant(&mut ann, "/own", &own_acl());
    let password = local_password(address);
    let mut browser = Browser::open_as_administrator(address, "#/tree?path=/own");
    browser.see("value of /own");
    browser.run("addEventListener('pagehide', () => localStorage.seen = Object.values(sessionStorage))");
    browser.reload();
    browser.see("value of /own");
    browser.until("standing.innerText == 'administrator'");
    let ticket = browser.run("JSON.parse(localStorage.seen).ticket");
    let header = format!("X-Console-Ticket: {}\r\n", ticket.as_str().expect("a ticket"));
    let paths = ["/console/history?path=/own", "/commands/snapshot", "/backup/snapshot"];
    assert_eq!(
        paths.map(|path| get_json(address, path, &header).0),
        [200, 401, 401],
        "a ticket takes no backup"
    );
    assert!(!browser.run("localStorage.seen").to_string().contains(&password));
    browser.click("do-set");
    browser.fill("new-data", "edited");
    browser.save();
    assert_eq!(ann.get("/own", false).expect("the node").0, Some(b"edited".into()));

    browser.log_out();
    browser.see("does not let you read");
    browser.see("not an administrator");
    browser.run("location.hash = '#login=stale'");
    browser.see("This is not the local login of this server.");
    browser.look("login");
    browser.run(&format!("location.hash = '#login={password}'"));
    browser.see("edited");
    browser.until("!document.getElementById('dialog').open");
    let history = browser.history();
    assert!(history.iter().all(|url| !url.contains("login=")), "{history:?}");

    // A container's port may have another number outside.
    for pasted in [format!("http://127.0.0.1:1/#login={password}"), http::local_login(address)] {
        browser.log_out();
        browser.log_in_locally(&pasted);
    }
}

/// Danger: the browser keeps the refusal of an expired ticket, and gives it to every later login.
#[test]
#[ignore = "needs chromium"]
fn login_works_again_after_a_restart_with_the_cache_on() {
    let (home, port) = (support::directory(), free_port());
    let admin = http::admin_lines(free_port());
    let start = || Server::start_at(Kind::Zkfast, home.path(), port, &Settings::with(&[&admin]));
    let mut server = start();
    plant(&mut server.client_as("ann:secret", 10_000), "/own", &own_acl());
    let address = server.admin_address();
    let mut browser = Browser::open(&format!("http://{address}/#/tree?path=/own"));
    browser.see("does not let you read");
    browser.log_in("ann", "secret");
    browser.reload();
    browser.see("value of /own");
    // The first login has only its ticket. The second has a password that ends with its server.
    for round in 0..2 {
        server.stop();
        server = start();
        browser.see("does not let you read");
        let page = browser.run("document.body.innerText").to_string();
        browser.log_in("ann", "secret");
        browser.reload();
        browser.see("value of /own");
        // The page must still be logged in when it repeats the request that was refused.
        server
            .client_as("ann:secret", 10_000)
            .set("/own", format!("value of /own, {round}").as_bytes(), -1)
            .expect("a write");
        browser.see(&format!("value of /own, {round}"));
        assert!(page.contains("Your login has expired."), "{page}");
        browser.log_in_locally(&local_password(address));
    }
}

/// Danger: a wrong password looks like success, a new user cannot log in, or a login hides the znodes that
/// the address may read.
#[test]
#[ignore = "needs chromium"]
fn wrong_password_is_reported_and_a_login_keeps_the_access_of_the_address() {
    let (server, address) = fresh(&[SUPER_DIGEST]);
    let mut ann = server.client_as("ann:secret", 10_000);
    plant(&mut ann, "/own", &own_acl());
    plant(&mut ann, "/here", &[Acl { perms: Perms::READ, id: Id::new("ip", "127.0.0.1") }]);
    let mut browser = Browser::open(&format!("http://{address}/#/tree?path=/here"));
    browser.see("value of /here");
    browser.log_in("ann", "secret");
    browser.go_to("/own");
    browser.see("value of /own");
    browser.go_to("/here");
    browser.see("value of /here");
    for user in ["ann", "super"] {
        browser.submit_login(user, "wrong");
        browser.see("The password is probably wrong");
        assert_eq!(browser.text("login"), "ann", "the last login stays");
        browser.click("login-cancel");
    }
    browser.submit_login("new", "secret");
    browser.see("Log in anyway");
    browser.look("wrong-password");
    browser.click("login-anyway");
    browser.until(
        "login.innerText == 'new (unverified)' && standing.innerText == 'not an administrator' && !dialog.open",
    );
    browser.log_in("super", "test");
    browser.until("standing.innerText == 'administrator'");
}

/// Danger: a stranger guesses passwords that he could not test on a client port, or the access of an address
/// passes for a right password.
#[test]
fn password_is_verified_only_by_acls_that_its_user_could_find() {
    let (server, address) = fresh(&["admin.trustRootAcl=true"]);
    let mut ann = server.client_as("ann:secret", 10_000);
    plant(&mut ann, "/ann", &[own_acl()[0].clone(), Acl { perms: Perms::CREATE, ..Acl::OPEN }]);
    plant(&mut server.client_as("bob:secret", 10_000), "/ann/bob", &own_acl());
    let root = [Acl { perms: Perms::ALL, id: Id::new("ip", "127.0.0.1") }];
    ann.call(OpCode::SetAcl, &client::set_acl("/", &root, -1)).expect("an ACL");
    for (login, path, expected) in [
        ("ann:secret", "/", true),
        ("ann:wrong", "/ann", false),
        ("bob:secret", "/", false),
        ("bob:secret", "/ann/bob", true),
    ] {
        let reply =
            post_login(address, &format!("?verify={path}"), &format!("Authorization: digest {login}\r\n"));
        assert_eq!(reply["is_verified"], expected, "{login} {path}: {reply}");
    }
    assert_eq!(post_login(address, "", "")["is_administrator"], true, "an address needs no login");
}
