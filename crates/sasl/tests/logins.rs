//! Both ends of DIGEST-MD5 against each other, and every parser against random and mutated input.
//!
//! `ZKFAST_FUZZ_FRAMES=1000000 cargo test --release -p zkfast-sasl` for longer runs; `ZKFAST_SEED` chooses other inputs.

use fastrand::Rng;
use zkfast_sasl::{Acceptor, Audience, Initiator, Jaas, LoginStep, Naming, Refusal};

#[global_allocator]
static MEMORY: peak_alloc::PeakAlloc = peak_alloc::PeakAlloc;

const FILE: &str = "/* users */ Server { a.DigestLoginModule required // here\n user_bob=\"b\\157b${/}\" \
                    'user_J\u{fc}r\\\"gen'='p\u{e4}ss' user_\u{4e2d}=\"\u{6587}\"; };";

fn acceptor() -> Acceptor {
    Acceptor::new(
        Jaas::parse(FILE, &zkfast_sasl::java_property).unwrap().section("Server").unwrap(),
        Audience::CLIENTS,
    )
    .unwrap()
}

#[track_caller]
fn assert_refused<T>(outcome: Result<T, Refusal>, reason: &str) {
    let refusal = outcome.map(drop).expect_err(reason).to_string();
    assert!(refusal.contains(reason), "{refusal}");
}

/// A whole login, whose three tokens pass through `wire` with their numbers.
fn log_in(
    server: &Acceptor,
    client: &Initiator,
    mut wire: impl FnMut(usize, Vec<u8>) -> Vec<u8>,
) -> Result<String, Refusal> {
    let (mut server, (mut client, first)) = (server.begin(), client.begin("")?);
    let LoginStep::Challenge(challenge) = server.step(&first)? else { panic!("proven by nothing") };
    let response = client.step(&wire(0, challenge))?.unwrap();
    let step = server.step(&wire(1, response.clone()));
    assert_refused(server.step(&response), "the login is over");
    let LoginStep::Proven { token, name } = step? else { panic!("a second challenge") };
    assert!(!client.is_complete());
    assert_eq!(client.step(&wire(2, token.unwrap()))?, None);
    assert!(client.is_complete());
    Ok(name)
}

/// A20. Danger: somebody gets in without the password, or by what was overheard, or a false server is believed.
#[test]
fn only_the_password_proves_a_name() {
    let server = acceptor();
    let with = |user, password, audience| {
        log_in(&server, &Initiator::with_password(user, password, audience), |_, token| token)
    };
    for (user, password) in [("bob", "bob/"), ("J\u{fc}r\"gen", "p\u{e4}ss"), ("\u{4e2d}", "\u{6587}")] {
        assert_eq!(with(user, password, Audience::CLIENTS).as_deref(), Ok(user));
        assert_refused(with(user, password, Audience::QUORUM), "the realm of DIGEST-MD5 is not zk-sasl-md5");
        assert_refused(with(user, "", Audience::CLIENTS), "wrong password for user");
    }
    assert_refused(with("nobody", "", Audience::CLIENTS), "the JAAS file has no such user");
    let bob = Initiator::with_password("bob", "bob/", Audience::CLIENTS);
    for (replayed, reason) in [(1, "nonce"), (2, "the server does not know")] {
        let mut recorded = None;
        let mut wire = |number, token| {
            if number == replayed { Vec::clone(recorded.get_or_insert(token)) } else { token }
        };
        assert!(log_in(&server, &bob, &mut wire).is_ok());
        assert!(log_in(&server, &bob, &mut wire).unwrap_err().to_string().contains(reason));
    }
}

fn mutated(dice: &mut Rng, mut bytes: Vec<u8>) -> Vec<u8> {
    const SIGNS: &[u8] = b"\"'\\,=;{}$/*[]()\n 07";
    if dice.u8(..10) == 0 {
        return (0..dice.usize(..300)).map(|_| dice.u8(..)).collect();
    }
    for _ in 0..dice.u8(1..5) {
        let from = dice.usize(..=bytes.len());
        let to = bytes.len().min(from + dice.usize(..12));
        match dice.u8(..20) {
            0 => bytes.truncate(from),
            1 => drop(bytes.splice(from..to, bytes[from..to].repeat(dice.usize(..500)))),
            2..6 => drop(bytes.drain(from..to)),
            6..12 => bytes.insert(from, dice.u8(..)),
            _ => bytes.insert(from, SIGNS[dice.usize(..SIGNS.len())]),
        }
    }
    bytes
}

/// Danger: a stranger's token, or a slip in a file, ends the server or takes its memory.
#[test]
fn no_input_panics_or_takes_much_memory() {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let (seed, inputs) = (setting("ZKFAST_SEED", 1), setting("ZKFAST_FUZZ_FRAMES", 2_000));
    println!("ZKFAST_SEED={seed}");
    let (mut dice, server) = (Rng::with_seed(seed), acceptor());
    let bob = Initiator::with_password("bob", "bob/", Audience::CLIENTS);
    let mut taken = [0; 5];
    for _ in 0..inputs {
        for (damaged, taken) in taken.iter_mut().enumerate().take(3) {
            let wire = |number, token| if number == damaged { mutated(&mut dice, token) } else { token };
            if let Ok(name) = log_in(&server, &bob, wire) {
                assert_eq!(name, "bob");
                *taken += 1;
            }
        }
        let mut text = |sound: &str| String::from_utf8_lossy(&mutated(&mut dice, sound.into())).into_owned();
        taken[3] += u64::from(Jaas::parse(&text(FILE), &zkfast_sasl::java_property).is_ok());
        if let Ok(naming) = Naming::new(&text("RULE:[2:$1@$0](.*@FAR)s/(a)@.*/$1/g DEFAULT")) {
            naming.identity(&text("kafka/host@FAR"));
            taken[4] += 1;
        }
    }
    let peak = MEMORY.peak_usage();
    println!(
        "of {inputs} challenges, responses, proofs, files and rules taken: {taken:?}; {peak} bytes at most"
    );
    assert!(
        taken.iter().all(|count| (1..inputs).contains(count)),
        "the damage reaches nothing, or everything"
    );
    assert!(peak < 64 << 20);
}
