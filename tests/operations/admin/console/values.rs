//! Values and names as applications store them, in the console of a follower.

use super::{Browser, CONSOLE, WRITABLE, edit_to, local_password, open_on_follower};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use std::{
    fs,
    io::{self, Write},
};
use support::{await_that, client};
use zkfast_client::{Client, ClientOptions, MultiWrite};
use zkfast_wire::{Acl, OpCode};

fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
    packer.write_all(plain).expect("memory");
    packer.finish().expect("memory")
}

/// Danger: the editor changes bytes that the user did not touch, or a small gzip value fills the memory.
#[test]
#[ignore = "needs chromium"]
fn values_keep_their_bytes_and_their_format() {
    let (cluster, mut browser) = open_on_follower("/");
    let mut client = cluster.server(cluster.leader()).client(600_000);
    let large = ["a line of text\n".repeat(6000), "the end".to_owned()].concat();
    let values = [
        ("/null", None, "(null)"),
        ("/large", Some(large.into()), "the end"),
        ("/mixed", Some(b"mixed\r\nends\n\r".into()), "ends"),
        ("/binary", Some(b"\xff\0 raw".into()), " raw"),
        ("/damaged", Some(gzip(b"cut short")[..15].into()), "cannot be unpacked"),
        ("/bomb", Some(gzip(&vec![0; 17 << 20])), "unpacks to more than 16.0 MiB"),
        ("/windows", Some("\u{feff}a=1\r\nb=2\r\n".into()), "b=2"),
        ("/helix", Some(gzip(br#"{"id":"<b>orders</b>"}"#)), "<b>orders</b>"),
    ];
    for (path, data, words) in &values {
        client.call(OpCode::Create, &client::create(path, data.as_deref(), &[Acl::OPEN], 0)).expect("a node");
        browser.go_to(path);
        browser.see(words);
        browser.click("do-set");
        browser.save();
        let (stored, stat) = client.get(path, false).expect("the node");
        assert!(stored == *data && stat.version == 0, "{path}");
    }
    let mut stored = |path| client.get(path, false).expect("the node").0.expect("data");

    browser.click("do-set");
    browser.fill("new-data", r#"{"id":"orders",}"#);
    browser.click("edit-do");
    browser.see("no longer valid JSON");
    browser.look("json-warning");
    assert_eq!(Some(stored("/helix")), values[7].1);
    browser.save();
    assert_eq!(
        io::read_to_string(GzDecoder::new(&stored("/helix")[..])).expect("gzip"),
        r#"{"id":"orders",}"#
    );

    browser.go_to("/windows");
    browser.see("b=2");
    browser.click("do-set");
    browser.write("c=3\n");
    browser.press("Escape");
    browser.see("Your text is not saved");
    browser.save();
    assert_eq!(stored("/windows"), "\u{feff}a=1\r\nb=2\r\nc=3\r\n".as_bytes());

    let folder = support::directory();
    let (file, content) = (folder.path().join("upload"), Vec::from_iter((0..=255).cycle().take(1_040_000)));
    browser.click("do-set");
    fs::write(&file, content.repeat(2)).expect("a file");
    browser.choose_file("file", &file);
    browser.see("jute.maxbuffer is 1048575");
    let unreadable = folder.path().join("unreadable");
    fs::write(&unreadable, vec![0xff; 1_048_488]).expect("a file");
    browser.choose_file("file", &unreadable);
    browser.see("Loaded unreadable");
    browser.click("edit-do");
    browser.see("cannot read more than 1048487 bytes");
    fs::write(&file, &content).expect("a file");
    browser.choose_file("file", &file);
    browser.see("Loaded upload");
    browser.save();
    assert!(stored("/windows") == content);
    browser.see("1,040,000 bytes");
    browser.download_to(folder.path());
    browser.click("download");
    await_that("the value is saved", || {
        fs::read(folder.path().join("windows")).is_ok_and(|own| own == content)
    });

    let packed = gzip(b"mixed\r\nends\n\r");
    let both = MultiWrite::new().set("/mixed", Some(&packed), -1).set("/null", Some(b"1"), -1);
    let leader = cluster.server(cluster.leader()).address.to_string().parse().expect("an address");
    Client::connect(leader, ClientOptions::default()).expect("a session").multi(both).expect("a multi");
    browser.go_to("/mixed");
    browser.see(" unpacked");
    browser.log_in_locally(&local_password(cluster.server(cluster.follower()).admin_address()));
    browser.see_history("The value is now gzip");
    browser.see("The same multi changed other znodes");
    let undo = browser.run("document.querySelector('.command').innerText.replace(' /mixed ', ' / ')");
    browser.log_out();
    support::script::follow_advice(&format!("run: {}", undo.as_str().expect("a command"))).ok();
    await_that("the whole multi is reversed", || client.get("/null", false).expect("the node").0.is_none());

    let dubbo = "/dubbo%3A%2F%2F10.0.0.7%3A20880%2Fcom.shop.Orders%3Fside%3D%3Cb%3Eprovider%26version%3D1.0";
    client.create(dubbo, b"registered", 0).expect("a node");
    client.create("/100%", b"", 0).expect("a node");
    browser.go_to("/");
    browser.see("100%");
    browser.see("dubbo://10.0.0.7:20880/com.shop.Orders?side=<b>provider");
    browser.look("names");
    browser.fill("wanted", "7:20880/com");
    browser.press("Enter");
    browser.see("Children: 1 of");
    browser.run("document.querySelector('#children a').click()");
    browser.see("registered");
    browser.see(dubbo);

    // The user can log in without leaving the editor.
    browser.click("do-set");
    browser.fill("new-data", "kept");
    let mut ann = cluster.server(cluster.follower()).client_as("ann:secret", 600_000);
    ann.call(OpCode::SetAcl, &client::set_acl(dubbo, &super::own_acl(), -1)).expect("an ACL");
    browser.click("edit-do");
    browser.until("!document.getElementById('edit-login').hidden");
    browser.click("edit-login");
    browser.see("As a client does");
    browser.log_in("ann", "secret");
    browser.save();
    assert_eq!(ann.get(dubbo, false).expect("the node").0, Some(b"kept".into()));
}

/// Danger: the second edit starts from the value before the first, and blames another client for the change.
#[test]
#[ignore = "needs chromium"]
fn edit_right_after_a_save_starts_from_the_saved_value() {
    let (server, address) = super::fresh(&WRITABLE);
    let mut client = server.client(600_000);
    client.create("/config", b"old", 0).expect("a node");
    let mut browser = Browser::open(&format!("http://{address}/#/tree?path=/config"));
    browser.see("Show history");
    browser.click("do-set");
    browser.fill("new-data", "first");
    browser.run(
        "editor.addEventListener('close', () => {
            document.getElementById('do-set').click();
            window.isReopened = true;
        }, { once: true })",
    );
    browser.click("edit-do");
    browser.until("window.isReopened");
    assert_eq!(browser.run("document.getElementById('new-data').value"), "first");

    browser.fill("new-data", "second");
    browser.save();
    assert_eq!(client.get("/config", false).expect("the node").0, Some(b"second".into()));
}

#[test]
fn largest_edit_is_that_of_a_client() {
    let (_server, address) = super::fresh(&["admin.console.writable=true", "jute.maxbuffer=3000000"]);
    // The request also has a header, the path, a length and a version.
    let largest = 3_000_000 - 8 - 5 - 4 - 4;
    let set = |length| edit_to(&"x".repeat(length), address, "do=set&path=/&version=-1", CONSOLE);
    assert_eq!([largest, largest + 1].map(set), [200, 413]);
    assert_eq!(
        super::tree(address, "path=/", "")["data"].as_str().map(str::len),
        Some(largest.div_ceil(3) * 4)
    );
}
