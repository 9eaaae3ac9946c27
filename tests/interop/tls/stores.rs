//! Key stores and trust stores of every kind that operators have, and what is said of those that cannot be used.

use std::{fs, path::Path};
use support::authority::{Authority, CLIENT, SERVER, run};
use zkfast_config::{Config, JavaFlags};
use zkfast_tls::Credentials;

/// What a server says that starts with these lines: nothing if it takes them.
fn judge(home: &Path, lines: &str) -> Result<(), String> {
    let text =
        format!("dataDir=/d\nsecureClientPort=2281\n{}", lines.replace("HERE", &home.display().to_string()));
    let cfg = Config::parse(None, text.as_bytes(), &JavaFlags::default(), None)
        .map_err(|error| error.to_string())?;
    Credentials::load(&cfg.tls.keys).map(drop).map_err(|error| error.to_string())
}

/// A24, O64. Danger: a secured ensemble cannot change over, for its stores are of another kind.
#[test]
#[ignore = "needs java, openssl"]
fn stores_of_openssl_and_of_keytool_from_java_8_to_21_are_read() {
    let home = support::directory();
    let authority = Authority::new(home.path());
    authority.issue("server", "/CN=localhost", SERVER);
    let here = |command: &str| run(home.path(), command, &[]);
    // As in ZooKeeper's guide for administrators.
    let store = "-storepass secret1 -keypass secret1 -alias server";
    let make =
        format!("keytool -genkeypair {store} -keyalg RSA -keysize 2048 -dname CN=localhost -validity 30");
    here(&format!("{make} -storetype PKCS12 -keystore java17.p12"));
    here(&format!("{make} -J-Dkeystore.pkcs12.legacy -storetype PKCS12 -keystore java8.p12"));
    here(&format!("{make} -storetype JKS -keystore java8.jks"));
    // Since Java 9 a store has the kind that Java likes best, whatever it is called.
    here(&format!("{make} -keystore misnamed.jks"));
    let import = "-importcert -noprompt -storepass secret1 -alias authority -file ca.pem";
    here(&format!("keytool {import} -storetype PKCS12 -keystore trust17.p12"));
    here(&format!("keytool {import} -J-Dkeystore.pkcs12.legacy -storetype PKCS12 -keystore trust8.p12"));
    here(&format!("keytool {import} -storetype JKS -keystore trust8.jks"));
    let export =
        "openssl pkcs12 -export -inkey server.key -in server.crt -certfile ca.pem -passout pass:secret1";
    here(&format!("{export} -out openssl.p12"));
    here(&format!("{export} -legacy -out openssl1.p12"));
    here(&format!("{export} -keypbe AES-128-CBC -certpbe NONE -macalg sha512 -out mixed.p12"));
    for (name, cipher) in [("modern", "-v2 aes-256-cbc"), ("des", "-v2 des3"), ("old", "-v1 PBE-SHA1-3DES")] {
        here(&format!("openssl pkcs8 -topk8 -in server.key -out {name}.key {cipher} -passout pass:secret1"));
        fs::copy(home.path().join("server.crt"), home.path().join(format!("{name}.crt"))).expect("a copy");
        authority.join(name);
    }
    here("openssl ec -in server.key -out sec1.key");
    fs::copy(home.path().join("server.crt"), home.path().join("sec1.crt")).expect("a copy");
    authority.join("sec1");
    fs::write(home.path().join("password"), "secret1\n").expect("a file");
    let keys = [
        "java17.p12",
        "java8.p12",
        "java8.jks",
        "misnamed.jks",
        "openssl.p12",
        "openssl1.p12",
        "mixed.p12",
        "modern.pem",
        "des.pem",
        "old.pem",
        "sec1.pem",
        "server.pem",
    ];
    for key in keys {
        let store = format!("ssl.clientAuth=none\nssl.keyStore.location=HERE/{key}\n");
        assert_eq!(judge(home.path(), &format!("{store}ssl.keyStore.password=secret1")), Ok(()), "{key}");
        let path = "ssl.keyStore.password=other\nssl.keyStore.passwordPath=HERE/password";
        assert_eq!(judge(home.path(), &format!("{store}{path}")), Ok(()), "{key}");
        if ["sec1.pem", "server.pem"].contains(&key) {
            continue;
        }
        let error = judge(home.path(), &format!("{store}ssl.keyStore.password=secret2")).expect_err(key);
        assert!(error.contains(key) && error.contains("password") && !error.contains("secret2"), "{error}");
    }
    for trust in ["trust17.p12", "trust8.p12", "trust8.jks", "ca.pem", "java17.p12"] {
        let stores = format!("ssl.keyStore.location=HERE/server.pem\nssl.trustStore.location=HERE/{trust}\n");
        assert_eq!(
            judge(home.path(), &format!("{stores}ssl.trustStore.password=secret1")),
            Ok(()),
            "{trust}"
        );
    }
}

/// Danger: a server starts and no client can connect, or an operator is left to guess why it does not start.
#[test]
#[ignore = "needs java, openssl"]
fn unusable_store_error_has_file_alias_and_hint() {
    let home = support::directory();
    let authority = Authority::new(home.path());
    for name in ["server", "other"] {
        authority.issue(name, &format!("/CN={name}"), SERVER);
    }
    let here = |command: &str| run(home.path(), command, &[]);
    let path = |name: &str| home.path().join(name);
    let write = |name: &str, parts: &[&str]| {
        let text: String = parts.iter().map(|part| fs::read_to_string(path(part)).expect("a part")).collect();
        fs::write(path(name), text).expect("a file");
    };
    write("mismatch.pem", &["server.key", "other.crt"]);
    write("only-key.pem", &["server.key"]);
    fs::write(path("empty.pem"), "nothing").expect("a file");
    fs::write(path("cut.p12"), [0x30, 0x82, 0x10, 0x00, 0x02]).expect("a file");
    here("openssl x509 -in server.crt -signkey server.key -days -1 -out over.crt");
    write("over.pem", &["server.key", "over.crt"]);
    here("openssl pkcs12 -export -nokeys -in ca.pem -passout pass: -out unmarked.p12");
    let keytool = "keytool -genkeypair -storetype JCEKS -keystore java.jceks -storepass secret1 -keypass secret1 -alias a";
    here(&format!("{keytool} -keyalg EC -dname CN=a"));
    here("openssl genrsa -out small.key 1024");
    here("openssl req -x509 -key small.key -out small.crt -subj /CN=small -days 30");
    write("small.pem", &["small.key", "small.crt"]);
    for (key, words) in [
        ("absent.pem", &["absent.pem", "cannot be read", "path"][..]),
        ("mismatch.pem", &["mismatch.pem", "'PRIVATE KEY'", "does not belong to", "CN=other"]),
        ("only-key.pem", &["only-key.pem", "has no certificate", "same PEM file"]),
        ("ca.pem", &["ca.pem", "no private key"]),
        ("empty.pem", &["empty.pem", "no PEM, PKCS12 or JKS store"]),
        ("cut.p12", &["cut.p12", "damaged"]),
        ("java.jceks", &["java.jceks", "JCEKS", "importkeystore"]),
        ("small.pem", &["small.pem", "2048"]),
    ] {
        let lines = format!("ssl.clientAuth=none\nssl.keyStore.location=HERE/{key}\n");
        let error = judge(home.path(), &lines).expect_err(key);
        assert!(words.iter().all(|word| error.contains(word)), "{key}: {error}");
    }
    here("openssl pkcs12 -export -inkey server.key -in server.crt -passout pass:secret1 -out server.p12");
    fs::write(path("password"), "secret1\r\n").expect("a file");
    let lines =
        "ssl.clientAuth=none\nssl.keyStore.location=HERE/server.p12\nssl.keyStore.passwordPath=HERE/password";
    let error = judge(home.path(), lines).expect_err("Apache keeps the carriage return too");
    assert!(error.contains("carriage return") && !error.contains("secret1"), "{error}");
    authority.issue("client", "/CN=client", CLIENT);
    let unmarked = "ssl.keyStore.location=HERE/server.pem\nssl.trustStore.location=HERE/unmarked.p12\n";
    let error = judge(home.path(), unmarked).expect_err("Java trusts nobody there");
    assert!(error.contains("unmarked.p12") && error.contains("keytool -importcert"), "{error}");
    let suites = "ssl.clientAuth=none\nssl.keyStore.location=HERE/server.pem\nssl.ciphersuites=TLS_RSA_WITH_AES_128_CBC_SHA";
    assert_eq!(judge(home.path(), suites), Ok(()), "all suites are used if none is left");
    let expired = "ssl.keyStore.location=HERE/over.pem\nssl.trustStore.location=HERE/over.crt";
    assert_eq!(judge(home.path(), expired), Ok(()), "Java does not check the dates of a trusted certificate");
}
