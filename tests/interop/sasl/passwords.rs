//! DIGEST-MD5, token by token: what a login opens, and what a failed one costs. Apache's server passes these too.

use super::start;
use support::{Client, Incoming, Server, client};
use zkfast_sasl::{Audience, Initiator};
use zkfast_wire::{Acl, Decoder, Id, OpCode, Perms};

/// Sends a token; the one that comes back.
pub fn exchange(client: &mut Client, token: &[u8]) -> Result<Option<Vec<u8>>, i32> {
    client.submit(OpCode::Sasl, &client::frame(token));
    client.flush().expect("a connection");
    // Unlike any other refusal, this one has a body.
    let Some(Incoming::Reply { err, body, .. }) = client.next() else { panic!("no answer") };
    let token = Decoder::new(&body).buffer("a token").expect("a token").map(<[u8]>::to_vec);
    if err == 0 { Ok(token) } else { Err(err) }
}

/// Whether the server has proved that it knows the password too.
pub fn log_in(client: &mut Client, user: &str, password: &str) -> Result<bool, i32> {
    let (mut login, first) = Initiator::with_password(user, password, Audience::CLIENTS).begin("").unwrap();
    let mut next = Some(first);
    while let Some(token) = next {
        next = exchange(client, &token)?.and_then(|answer| login.step(&answer).expect("a sound token"));
    }
    Ok(login.is_complete())
}

pub fn user(server: &Server, name: &str) -> Client {
    let mut client = server.client(30_000);
    assert_eq!(log_in(&mut client, name, &format!("{name}-secret")), Ok(true));
    client
}

fn create_for(client: &mut Client, path: &str, scheme: &str, id: &str) -> Result<(), i32> {
    let list = [Acl { perms: Perms::ALL, id: Id::new(scheme, id) }];
    client.call(OpCode::Create, &client::create(path, None, &list, 0)).map(drop)
}

/// A7, A10, A20, A22, O61, O63. Danger: one user's node is open to another one, or closed to the administrator.
#[test]
fn login_grants_the_permissions_of_its_user() {
    let home = support::directory();
    let lines = [
        "superUser.1=root",
        "letAnySaslUserDoX=staff",
        "SASLAuthenticationProvider.superPassword=super-secret",
    ];
    let server = start(home.path(), &lines);
    let nodes = [("/own", "auth", ""), ("/staff", "sasl", "staff"), ("/other", "digest", "a:b")];
    let mut alice = user(&server, "alice");
    for (path, scheme, id) in nodes {
        create_for(&mut alice, path, scheme, id).expect("a node");
    }
    assert_eq!(create_for(&mut alice, "/odd", "sasl", "a/b/c"), Ok(()));
    assert_eq!(create_for(&mut alice, "/wrong", "sasl", "a/b/c@d"), Err(-114));
    let rights = |client: &mut Client| {
        nodes.map(|(path, ..)| {
            let read = client.get(path, false).map(drop);
            assert_eq!(client.set(path, b"", -1).map(drop), read);
            read.is_ok()
        })
    };
    assert_eq!(rights(&mut alice), [true, true, false]);
    assert_eq!(rights(&mut user(&server, "bob")), [false, true, false]);
    assert_eq!(rights(&mut user(&server, "super")), [true, true, false]);
    assert_eq!(rights(&mut user(&server, "root")), [true; 3]);
    // An identity is the connection's, not the session's.
    assert_eq!(rights(&mut alice.again(server.address).expect("her session")), [false; 3]);
    assert_eq!(log_in(&mut server.client(30_000), "super", "old-secret"), Err(-115));
    server.await_log(&["Successfully authenticated client: authenticationID=alice;  authorizationID=alice."]);
    server.await_log(&["failed to SASL authenticate"]);
    let told =
        ["conf", "mntr", "envi", "cons"].map(|word| server.four_letter(word).expect("an answer")).concat();
    assert!(!(told + &server.log_text()).contains("-secret"));
}

/// A18, A20, O62. Danger: who has no password is served where one is asked for.
#[test]
fn failed_login_is_handled_as_configured() {
    let lenient = "allowSaslFailedClients=true";
    for (lines, failed, untried) in [
        (&[][..], Err(-115), Ok(())),
        (&[lenient], Ok(false), Ok(())),
        (&[lenient, "sessionRequireClientSASLAuth=true"], Err(-124), Err(-124)),
        (&["enforce.auth.enabled=true", "enforce.auth.schemes=sasl"], Err(-124), Err(-124)),
    ] {
        let home = support::directory();
        let server = start(home.path(), lines);
        create_for(&mut user(&server, "alice"), "/own", "auth", "").expect("a node");
        let mut stranger = server.client(30_000);
        assert_eq!(log_in(&mut stranger, "alice", "guessed"), failed, "{lines:?}");
        match failed {
            Ok(_) => assert_eq!(stranger.get("/own", false).map(drop), Err(-102)),
            Err(_) => assert!(stranger.next().is_none(), "the connection stays"),
        }
        let mut halfway = server.client(30_000);
        assert!(exchange(&mut halfway, b"").expect("no error").is_some());
        assert_eq!(halfway.create("/new", b"", 0).map(drop), untried, "{lines:?}");
    }
}
