//! The cases of the matrix. Each is a script that makes a key store and a trust store with the functions of `tools.sh` and with
//! keytool.

use Verdict::{Accepted, Differs, Refused};

/// What is expected.
#[derive(Clone, Copy, Debug)]
pub enum Verdict {
    /// Both accept the certificate, as a client's and as a server's.
    Accepted,
    /// Both refuse it in the same roles, and zkfast's reason has these words.
    Refused(&'static str),
    /// They differ. `page` stands in docs/reference/differences.md, and `log` in zkfast's reason.
    Differs { page: &'static str, log: &'static str },
}

pub struct Case {
    pub name: String,
    pub script: String,
    pub verdict: Verdict,
}

fn case((name, script, verdict): (&str, &str, Verdict)) -> Case {
    Case { name: name.to_owned(), script: script.to_owned(), verdict }
}

const PSS: &str = "-sigopt rsa_padding_mode:pss";

/// Shapes of chains. `SIGN` stands for the options of each signature.
const SHAPES: [(&str, &str); 6] = [
    ("self-signed", r#"cert leaf leaf "$CA" SIGN; chain leaf; cp leaf.crt root.crt"#),
    ("direct", r#"direct "$LEAF" SIGN"#),
    ("intermediate", r#"through "$CA" "$LEAF" SIGN"#),
    ("version 1 leaf", r#"through "$CA" "" SIGN"#),
    ("CA:true leaf", r#"through "$CA" "basicConstraints=CA:true" SIGN"#),
    ("root shown too", r#"through "$CA" "$LEAF" SIGN; chain leaf mid root"#),
];

const IMPORT: &str = "keytool -importkeystore -srckeystore ./first.p12 -srcstorepass secret1";
const TRUST: &str = "keytool -importcert -alias root -file ./root.crt";

/// Tool, key type, signature, shape and store format. Each signature meets each shape; key types and formats take turns.
pub fn generated() -> Vec<Case> {
    let pss = |options: &str| format!("{PSS} {options}");
    let mut signatures = vec![
        ("rsa2048", PSS.to_owned()),
        ("rsa2048", pss("-sha384 -sigopt rsa_pss_saltlen:digest")),
        ("rsa3072", pss("-sha512 -sigopt rsa_pss_saltlen:20")),
        ("pss2048", String::new()),
        ("ed25519", String::new()),
    ];
    for key in ["rsa2048", "P-256", "P-384", "P-521"] {
        signatures.extend(["-sha256", "-sha384", "-sha512"].map(|digest| (key, digest.to_owned())));
    }
    let formats = [
        ("openssl p12", "p12 key.p12".to_owned()),
        ("PEM", "cat leaf.key chain.crt > key.pem".to_owned()),
        (
            "keytool JKS",
            format!(
                "p12 first.p12\n{IMPORT} -destkeystore ./key.jks -deststoretype JKS\n{TRUST} -keystore ./trust.jks -storetype JKS"
            ),
        ),
        ("openssl legacy p12", "p12 key.p12 -legacy".to_owned()),
        ("encrypted PEM", "sealed -v1 PBE-SHA1-3DES".to_owned()),
        (
            "keytool p12",
            format!("p12 first.p12\n{IMPORT} -destkeystore ./key.p12\n{TRUST} -keystore ./trust.p12"),
        ),
        ("pk12util", "nss".to_owned()),
    ];
    let mut cases = Vec::new();
    for (issuer, options) in &signatures {
        for (shape, script) in SHAPES {
            let (mut format, turn) = (&formats[cases.len() % formats.len()], cases.len());
            let mut leaf = ["P-256", "rsa2048", "P-384", "P-521", "ed25519"][turn % 5];
            if shape == "self-signed" {
                leaf = issuer;
            }
            // Apache's PEM reader and NSS know no such keys, and NSS no such authorities.
            let is_new = |key: &str| key.starts_with("ed") || key.starts_with("pss");
            if is_new(leaf) && format.0.contains("PEM")
                || (is_new(leaf) || is_new(issuer)) && format.0 == "pk12util"
            {
                format = &formats[0];
            }
            cases.push(Case {
                name: format!("{leaf} key, signed by {issuer} {options}, {shape}, {}", format.0),
                script: format!(
                    "key root {issuer}; key mid {issuer}; key leaf {leaf}\n{}\n{}",
                    script.replace("SIGN", options),
                    format.1
                ),
                verdict: if leaf.starts_with("pss") {
                    Differs { page: "RSASSA-PSS", log: "" }
                } else {
                    Accepted
                },
            });
        }
    }
    for key in [
        "RSA -keysize 2048",
        "EC -groupname secp256r1",
        "EC -groupname secp384r1",
        "EC -groupname secp521r1",
        "Ed25519",
    ] {
        for (kind, file) in [("PKCS12", "key.p12"), ("JKS", "key.jks")] {
            for is_signed in [false, true] {
                cases.push(by_keytool(key, kind, file, is_signed));
            }
        }
    }
    cases
}

/// A key that keytool generates: self-signed, or with the reply of an authority imported.
fn by_keytool(key: &str, kind: &str, file: &str, is_signed: bool) -> Case {
    let store = format!("-alias leaf -keystore ./{file} -storetype {kind} -keypass secret1");
    let rest = match is_signed {
        false => format!("keytool -exportcert -rfc {store} -file ./root.crt"),
        true => format!(
            "keytool -certreq {store} -file ./leaf.csr
            cert root root \"$CA\"; openssl x509 -req -in leaf.csr -CA root.crt -CAkey root.key | cat - root.crt > reply
            keytool -importcert {store} -file ./reply"
        ),
    };
    Case {
        name: format!(
            "keytool -genkeypair {key}, {kind}, {}",
            if is_signed { "signed" } else { "self-signed" }
        ),
        script: format!("keytool -genkeypair {store} -keyalg {key} -dname CN=leaf\n{rest}"),
        verdict: Accepted,
    }
}

/// The rules of PKIX and of Java's TLS.
#[rustfmt::skip]
pub fn rules() -> Vec<Case> {
    const CONSTRAINT: Verdict = Refused("nameConstraints");
    let constrained = |name: &str, constraint: &str, subject: &str, names: &str, verdict| {
        let names = if names.is_empty() { "$LEAF".to_owned() } else { format!("subjectAltName={names}") };
        let script = format!(r#"SUBJECT='{subject}' through "${{CA}}nameConstraints=critical,{constraint}" "{names}""#);
        case((&format!("name constraint: {name}"), &script, verdict))
    };
    let mut cases = Vec::from([
        ("issuer without keyCertSign", r#"through "basicConstraints=CA:true\nkeyUsage=digitalSignature" "$LEAF""#, Refused("keyCertSign")),
        ("issuer that is no authority", r#"through "$LEAF" "$LEAF""#, Refused("CN=mid")),
        ("issuer of version 1", r#"through "" "$LEAF""#, Refused("CN=mid")),
        ("root of version 1", r#"cert root root ""; cert leaf root "$LEAF"; chain leaf"#, Accepted),
        ("trusted leaf as an issuer", r#"through "$LEAF" "$LEAF"; chain leaf; cp mid.crt trust.pem"#, Refused("CN=mid")),
        ("trusted root without keyCertSign", r#"cert root root "basicConstraints=CA:true\nkeyUsage=cRLSign"; cert leaf root "$LEAF"; chain leaf"#, Refused("keyCertSign")),
        ("trusted version 1 leaf as an issuer", r#"through "" "$LEAF"; chain leaf; cp mid.crt trust.pem"#, Differs { page: "version 1", log: "CN=mid" }),
        ("trusted intermediate", r#"through "$CA" "$LEAF"; cp mid.crt trust.pem"#, Accepted),
        ("trusted leaf for another purpose", r#"direct "extendedKeyUsage=codeSigning"; cat leaf.crt root.crt > trust.pem"#, Accepted),
        ("intermediate not shown", r#"through "$CA" "$LEAF"; chain leaf"#, Refused("no authority")),
        ("another root of the same name", r#"direct "$LEAF"; SUBJECT=/CN=root cert other other "$CA"; cp other.crt trust.pem"#, Refused("another key")),
        ("two roots of one name", r#"direct "$LEAF"; SUBJECT=/CN=root cert other other "$CA"; cat other.crt root.crt > trust.pem"#, Accepted),
        ("root reissued in other letters", r#"direct "$LEAF"; SUBJECT=/CN=ROOT cert root root "$CA""#, Accepted),
        ("path too long", r#"through "basicConstraints=CA:true,pathlen:0" "$CA"; mv leaf.crt low.crt; cp leaf.key low.key; SUBJECT=/CN=end cert leaf low "$LEAF"; chain leaf low mid"#, Refused("pathlen")),
        ("path as long as allowed", r#"through "basicConstraints=CA:true,pathlen:0" "basicConstraints=CA:true""#, Accepted),
        ("expired leaf", r#"direct "$LEAF" -days -1"#, Refused("expired")),
        ("expired intermediate", r#"through "$CA" "$LEAF"; cert mid root "$CA" -days -1; chain leaf mid"#, Refused("CN=mid")),
        ("expired root", r#"direct "$LEAF"; cert root root "$CA" -days -1"#, Accepted),
        ("expired leaf in the trust store", r#"cert leaf leaf "$LEAF" -days -1; chain leaf; cp leaf.crt root.crt"#, Accepted),
        ("leaf without digitalSignature", r#"direct "keyUsage=keyAgreement""#, Refused("digitalSignature")),
        ("leaf for servers", r#"direct "extendedKeyUsage=serverAuth""#, Refused("clientAuth")),
        ("leaf for clients", r#"direct "extendedKeyUsage=clientAuth""#, Refused("serverAuth")),
        ("leaf for any purpose", r#"direct "extendedKeyUsage=critical,anyExtendedKeyUsage""#, Accepted),
        ("leaf for Server Gated Crypto", r#"direct "extendedKeyUsage=clientAuth,msSGC""#, Accepted),
        ("issuer for another purpose", r#"through "${CA}extendedKeyUsage=emailProtection" "$LEAF""#, Accepted),
        ("Netscape type server", r#"direct "nsCertType=server""#, Refused("nsCertType")),
        ("Netscape type client", r#"direct "nsCertType=client""#, Refused("nsCertType")),
        ("Netscape type both", r#"direct "nsCertType=client,server""#, Accepted),
        ("unknown critical extension", r#"direct "1.2.3.4=critical,ASN1:NULL""#, Refused("1.2.3.4")),
        ("unknown critical extension of the issuer", r#"through "${CA}1.2.3.4=critical,ASN1:NULL" "$LEAF""#, Refused("1.2.3.4")),
        ("critical policies", r#"through "${CA}certificatePolicies=critical,1.2.3" "certificatePolicies=critical,1.2.3""#, Accepted),
        ("critical policy with a qualifier", r#"direct "certificatePolicies=critical,@p\n[p]\npolicyIdentifier=1.2.3\nCPS=http://example.org""#, Refused("qualifier")),
        ("required policy", r#"through "${CA}certificatePolicies=1.2.3\npolicyConstraints=critical,requireExplicitPolicy:0\ninhibitAnyPolicy=critical,0" "certificatePolicies=1.2.3""#, Accepted),
        ("required policy, mapped", r#"through "${CA}certificatePolicies=1.2.3\npolicyConstraints=requireExplicitPolicy:0\npolicyMappings=critical,1.2.3:1.2.4" "certificatePolicies=1.2.4""#, Accepted),
        ("required policy missing", r#"through "${CA}certificatePolicies=1.2.3\npolicyConstraints=requireExplicitPolicy:0" "certificatePolicies=1.2.4""#, Refused("policyConstraints")),
        ("required policy, any inhibited", r#"through "${CA}certificatePolicies=1.2.3\npolicyConstraints=requireExplicitPolicy:0\ninhibitAnyPolicy=critical,0" "certificatePolicies=2.5.29.32.0""#, Refused("policyConstraints")),
        ("required policy, any not critically inhibited", r#"through "${CA}certificatePolicies=1.2.3\npolicyConstraints=requireExplicitPolicy:0\ninhibitAnyPolicy=0" "certificatePolicies=2.5.29.32.0""#, Accepted),
        ("name constraint of the root, kept", r#"cert root root "${CA}nameConstraints=permitted;DNS:example.org"; cert leaf root "$LEAF"; chain leaf"#, Accepted),
        ("name constraint of the root, broken", r#"cert root root "${CA}nameConstraints=permitted;DNS:example.org"; cert leaf root "subjectAltName=DNS:example.com"; chain leaf"#, Differs { page: "`nameConstraints`", log: "example.com" }),
        ("SHA-1", r#"direct "$LEAF" -sha1"#, Differs { page: "SHA-1", log: "SHA-1" }),
        ("SHA-1 on the root itself", r#"direct "$LEAF"; cert root root "$CA" -sha1"#, Accepted),
        ("SHA-224", r#"direct "$LEAF" -sha224"#, Differs { page: "SHA-224", log: "SHA-224" }),
        ("MD5", r#"key root rsa2048; direct "$LEAF" -md5"#, Refused("")),
        ("RSA 1024 leaf", r#"key leaf rsa1024; direct "$LEAF""#, Differs { page: "2048 bits", log: "RSA key of 1024 bits" }),
        ("RSA 1024 root", r#"key root rsa1024; direct "$LEAF""#, Differs { page: "2048 bits", log: "RSA key of 1024 bits" }),
        ("Ed448", r#"key leaf ed448; direct "$LEAF""#, Differs { page: "Ed448", log: "Ed448" }),
        ("secp256k1", r#"key root secp256k1; direct "$LEAF""#, Refused("curve secp256k1")),
    ].map(case));
    cases.extend([
        constrained("CN outside", "permitted;DNS:example.org", "/CN=admin", "", CONSTRAINT),
        constrained("CN inside", "permitted;DNS:example.org", "/CN=zoo.EXAMPLE.org", "", Accepted),
        constrained("CN that is no host", "permitted;DNS:example.org", "/CN=Jane Doe", "", Accepted),
        constrained("CN beside a name", "permitted;DNS:example.org", "/CN=admin", "DNS:a.example.org", Accepted),
        constrained("CN beside an address", "permitted;DNS:example.org", "/CN=admin", "IP:10.0.0.1", CONSTRAINT),
        constrained("CN that is an address", "permitted;IP:10.0.0.0/255.0.0.0", "/CN=11.0.0.1", "", CONSTRAINT),
        constrained("suffix without a dot", "permitted;DNS:example.org", "/CN=a", "DNS:badexample.org", CONSTRAINT),
        constrained("excluded name", "excluded;DNS:a.example.org", "/CN=a", "DNS:b.example.org,DNS:x.a.example.org", CONSTRAINT),
        constrained("wildcard", "permitted;DNS:example.org", "/CN=a", "DNS:*.example.org", Accepted),
        constrained("address inside", "permitted;IP:10.0.0.0/255.0.0.0", "/CN=a", "IP:10.1.2.3", Accepted),
        constrained("address of the other family", "permitted;IP:10.0.0.0/255.0.0.0", "/CN=a", "IP:::1", CONSTRAINT),
        constrained("subject inside", r"permitted;dirName:d\n[d]\nO=Example", "/O=example/CN=a", "", Accepted),
        constrained("subject outside", r"permitted;dirName:d\n[d]\nO=Example", "/O=Other/CN=a", "", CONSTRAINT),
        constrained("subject excluded", r"excluded;dirName:d\n[d]\nCN=admin", "/CN=admin", "", CONSTRAINT),
        constrained("mail inside", "permitted;email:example.org", "/CN=a", "email:a@example.org", Accepted),
        constrained("mail in the subject", "permitted;email:.example.org", "/CN=a/emailAddress=a@example.org", "", CONSTRAINT),
        constrained("URI inside", "permitted;URI:.example.org", "/CN=a", "URI:spiffe://a.example.org/zoo", Accepted),
        constrained("URI outside", "permitted;URI:example.org", "/CN=a", "URI:spiffe://example.org@a.example.org:1/zoo", CONSTRAINT),
    ]);
    cases
}

/// Stores that few tools write, and stores with a history.
#[rustfmt::skip]
pub fn stores() -> Vec<Case> {
    let direct = |(name, script, verdict): (&str, &str, Verdict)| case((name, &format!("direct \"$LEAF\"\n{script}"), verdict));
    let import = |alias: &str, kind: &str, file: &str| format!("{IMPORT} -srcalias leaf -destalias {alias} -destkeystore ./{file} -deststoretype {kind}");
    let mut cases = vec![by_keytool("EC -groupname secp256r1", "PKCS12", "key.p12", false), by_keytool("EC -groupname secp384r1", "JKS", "key.jks", true)];
    for cipher in ["PBE-MD5-DES", "PBE-SHA1-RC4-128", "PBE-SHA1-RC4-40", "PBE-SHA1-RC2-40"] {
        cases.push(direct((&format!("PEM key under {cipher}"), &format!("sealed -v1 {cipher}"), Accepted)));
    }
    for (kind, end) in [("PKCS12", "p12"), ("JKS", "jks")] {
        let [old, new, other] = ["a", "b", "c"].map(|alias| import(alias, kind, &format!("key.{end}")));
        let renewed = |extensions: &str| format!("cert leaf root {extensions}; chain leaf; p12 first.p12");
        let expired = renewed("\"$LEAF\" -days -1");
        let script = format!("{expired}\n{old}\n{}\n{new}\n{expired}\n{other}", renewed("\"$LEAF\""));
        cases.push(direct((&format!("{kind} with expired aliases around the valid one"), &script, Accepted)));
        let script = format!("{}\n{old}\n{}\n{new}", renewed("extendedKeyUsage=clientAuth"), renewed("extendedKeyUsage=serverAuth"));
        cases.push(direct((&format!("{kind} with one alias for each role"), &script, Accepted)));
    }
    let jks = "-keystore ./trust.jks -storetype JKS";
    cases.extend([
        ("pk12util", "nss", Accepted),
        ("pk12util with old ciphers", "nss -c 'PKCS #12 V2 PBE With SHA-1 And 3KEY Triple DES-CBC' -M SHA-1", Accepted),
        ("PKCS12 without a password", "p12 open.p12 -passout pass:", Accepted),
        ("PKCS12 with SHA-224", "p12 key.p12 -macalg sha224", Accepted),
        ("PKCS12 without a MAC", "p12 key.p12 -nomac", Accepted),
        ("PKCS12 under RC4", "p12 key.p12 -legacy -keypbe PBE-SHA1-RC4-128 -certpbe PBE-SHA1-RC4-40", Accepted),
        ("PEM with CRLF and attributes", r"p12 first.p12; openssl pkcs12 -in first.p12 -passin pass:secret1 -nodes | sed 's/$/\r/' > key.pem", Accepted),
        ("trust store with a secret", &format!("{TRUST} -keystore ./trust.p12\nkeytool -genseckey -alias secret -keyalg AES -keysize 128 -keystore ./trust.p12"), Accepted),
        ("trust store with a key of another password", &format!("{TRUST} {jks}\nkeytool -genkeypair -alias key -keyalg EC -dname CN=key -keypass another {jks}"), Accepted),
        ("trust store with an encrypted key", "openssl pkcs8 -topk8 -in root.key -passout pass:another | cat - root.crt > trust.pem", Accepted),
        ("trust store with OpenSSL's trust marks", "openssl x509 -in leaf.crt -addtrust clientAuth > trust.pem; echo >> trust.pem; SUBJECT=/CN=root cert other other \"$CA\"; cat other.crt >> trust.pem", Accepted),
        ("trust store with a weak authority too", "key weak rsa1024; cert weak weak \"$CA\"; cat weak.crt root.crt > trust.pem", Accepted),
        ("trust store of openssl pkcs12", "openssl pkcs12 -export -nokeys -in root.crt -passout pass:secret1 -out trust.p12", Refused("keytool -importcert")),
    ].map(direct));
    cases.push(case((
        "old and new intermediate of one name",
        r#"through "$CA" "$LEAF"; SUBJECT=/CN=mid cert old root "$CA"; chain leaf old mid"#,
        Accepted,
    )));
    cases.push(case((
        "PEM chain out of order",
        r#"through "$CA" "$LEAF"; cat leaf.crt root.crt mid.crt leaf.key > key.pem"#,
        Accepted,
    )));
    cases
}
