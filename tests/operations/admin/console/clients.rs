//! The view of the clients finds any session, and the page shows when its numbers are old.

use super::{Browser, WRITABLE, ensemble, fresh, get_json, history::run_printed};
use support::{Client, client::Handshake, http};

const EPHEMERAL: i32 = 1;

/// Danger: the holder of a lock is beyond the rows that a list shows.
#[test]
#[ignore = "needs chromium"]
fn lock_links_to_its_holder_among_ten_thousand_sessions() {
    let (server, address) = fresh(&[&WRITABLE[..], &["maxClientCnxns=0", "forceSync=no"]].concat());
    (0..10_000).for_each(|_| drop(Client::handshake(server.address, &Handshake::new(600_000))));
    let mut others = Vec::from_iter((0..150).map(|_| server.client_as("bob:secret", 600_000)));
    others.iter_mut().for_each(|other| (0..3).for_each(|_| other.ping()));
    let mut holder = server.client_as("ann:secret", 600_000);
    holder.create("/lock", b"", EPHEMERAL).expect("a lock");
    let (id, peer) =
        (holder.session.to_string(), holder.stream().local_addr().expect("an address").to_string());
    let mut browser = Browser::open_as_administrator(address, "#/clients");
    browser.see("Connections: 151, the busiest 100 shown");
    assert!(!browser.text("sessions").contains(&id) && !browser.text("connections").contains(&id));

    let shows_only_the_holder = format!(
        "[sessions, connections].every((it) => it.checkVisibility() && it.rows.length == 1 \
         && it.innerText.includes('{id}') && it.innerText.includes('{peer}'))"
    );
    browser.run("location.hash = '#/tree?path=/lock'");
    browser.see("ephemeral: deleted when session");
    browser.tap("#stat a");
    browser.until(&shows_only_the_holder);
    browser.see("digest:ann");
    browser.look("holder");
    for filter in ["ANN", &peer] {
        browser.fill("clients-filter", "nobody");
        browser.see("No session matches the filter.");
        browser.see("Connections: 0");
        browser.fill("clients-filter", filter);
        browser.until(&shows_only_the_holder);
    }
    browser.reload();
    browser.until(&shows_only_the_holder);
}

/// Danger: the holder is connected to another member, and the page leads nowhere.
#[test]
#[ignore = "needs chromium"]
fn holder_on_another_member_is_found_by_the_printed_command() {
    let cluster = ensemble();
    let mut holder = cluster.server(0).client_as("ann:secret", 600_000);
    holder.create("/lock", b"", EPHEMERAL).expect("a lock");
    let _other = cluster.server(0).client(600_000);
    let mut browser = Browser::open_as_administrator(cluster.server(1).admin_address(), "#/tree?path=/lock");
    browser.see("ephemeral: deleted when session");
    browser.tap("#stat a");
    browser.see("not on this server");
    let command = format!("ZKFAST_SERVER={} {}", cluster.address(1), browser.text("sessions-command"));
    let out = run_printed(&command.into());
    assert!(out.lines().count() == 2 && out.contains("digest:ann"), "{out}");
}

/// Danger: the filter gives the users of connections away, or a stranger lists connections.
#[test]
fn connections_are_filtered_by_user_only_for_administrators() {
    for (whitelist, expected) in [("srvr", [None, None]), ("srvr,cons", [Some(1), Some(0)])] {
        let (server, address) = fresh(&[&format!("4lw.commands.whitelist={whitelist}")]);
        let ann = server.client_as("ann:secret", 30_000);
        let count = |filter: &str, login: &str| {
            get_json(address, &format!("/console/busiest?connections={filter}"), login).1["connection_count"]
                .as_u64()
        };
        let filters = [&ann.session.to_string(), "ann"];
        assert_eq!(filters.map(|filter| count(filter, "")), expected, "{whitelist}");
        assert_eq!(filters.map(|filter| count(filter, &http::local_login(address))), [Some(1); 2]);
    }
}

/// Danger: the lists stand still without a notice, or change under the text that the user is copying.
#[test]
#[ignore = "needs chromium"]
fn clients_refresh_unless_text_is_selected() {
    let (server, address) = fresh(&WRITABLE);
    let mut browser = Browser::open_as_administrator(address, "#/clients");
    browser.see("Connections: 0");
    let first = server.client(600_000).session.to_string();
    browser.see(&first);
    browser.run("getSelection().selectAllChildren(sessions.rows[0].cells[0])");
    browser.see("Paused while text is selected.");
    let second = server.client(600_000).session.to_string();
    // The overview's requests measure more time than a refresh takes.
    let polls = "performance.getEntriesByName(location.origin + '/console/status').length";
    let before = browser.run(polls);
    browser.until(&format!("{polls} >= {before} + 3"));
    assert_eq!(
        (browser.run("`${getSelection()}`"), browser.run("sessions.rows.length")),
        (first.into(), 1.into())
    );
    browser.run("getSelection().removeAllRanges()");
    browser.see(&second);
}

/// Danger: a frozen server keeps its sockets open, and looks healthy until a request times out.
#[test]
#[ignore = "needs chromium"]
fn frozen_server_is_shown_as_silent_in_every_view() {
    let (server, address) = fresh(&[]);
    let mut browser = Browser::open(&format!("http://{address}/"));
    browser.see("All is well");
    server.freeze(true);
    let frozen = std::time::Instant::now();
    browser.see("out of date");
    // A request times out after 30 s.
    assert!(frozen.elapsed().as_secs() < 20, "{:?}", frozen.elapsed());
    for key in ["2", "3"] {
        browser.press(key);
        browser.until("silent.checkVisibility() && role.innerText == 'no answer'");
    }
    server.freeze(false);
    browser.until("!silent.checkVisibility() && role.innerText == 'standalone'");
}
