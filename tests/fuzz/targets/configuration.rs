//! Configuration files. The first byte of the input selects zoo.cfg, java.env or a JAAS file.

use super::{Target, scratch};
use std::{fs, path::Path};
use zkfast_config::{Config, Ensemble, Environment, JavaFlags, keys, properties, spaced_path};
use zkfast_sasl::Jaas;
use zkfast_text::encoding;

/// The rules for Kerberos names are regular expressions, each of which may compile to 10 MiB.
pub const TARGET: Target = Target { seeds, repair: <[u8]>::to_vec, check, fixed_bytes: 64 << 20 };

const ZOO_CFG: u8 = b'z';
const JAVA_ENV: u8 = b'e';
const JAAS: u8 = b'j';

const MEMBERS: &str = "initLimit=10\nsyncLimit 5\nmultiAddress.enabled:true\r\n\
    server.1=a:1:2|[::1]:3:4:participant;0.0.0.0:5;6\nserver.2=\\u0062:1:\\\n  2;5\n\
    server.3=c:1:2:observer\ngroup.1=1:2\nweight.1=2\n";

const SCRIPT: &str = r#"# Flags
export A='-Dzookeeper.snapCount=100' B=${A:-x}; unset C
if [ -z "$A" ]; then C=$(pwd) D=`pwd`; fi
SERVER_JVMFLAGS="$A ${C:+-Xms1g} -Xmx2g \
  -Djute.maxbuffer=0xfffff"
JVMFLAGS+=" -Dzookeeper.security.auth_to_local="'RULE:[2:$1@$0](\Qa\E\p{Alpha}.*)s/@(.*)/$1/g'
"#;

const LOGINS: &str = r#"// Logins
Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_a="b\n\101" user_c="${d}${/}"; };
/* Kerberos */ "Client" { com.sun.security.auth.module.Krb5LoginModule optional useKeyTab=true keyTab='k'; };
"#;

fn seeds() -> Vec<Vec<u8>> {
    let seed = |kind: u8, text: &str| [&[kind], text.as_bytes()].concat();
    let utf16 = "\u{feff}tickTime=9\n".encode_utf16().flat_map(u16::to_le_bytes);
    let mut seeds = vec![
        seed(ZOO_CFG, include_str!("../../../packaging/zoo_sample.cfg")),
        seed(ZOO_CFG, MEMBERS),
        [ZOO_CFG].into_iter().chain(utf16).collect(),
        seed(JAVA_ENV, SCRIPT),
        seed(JAAS, LOGINS),
    ];
    // A fuzzer does not guess the names of the keys.
    for (key, ..) in keys::all() {
        let lines =
            ["2147483647", "true", "2", "30d"].map(|value| seed(ZOO_CFG, &format!("{key}={value}\n")));
        seeds.extend(lines.into_iter().filter(|line| check(line)).take(2));
    }
    seeds
}

fn check(bytes: &[u8]) -> bool {
    match bytes {
        [ZOO_CFG, file @ ..] => check_zoo_cfg(file, &JavaFlags::default()),
        [JAVA_ENV, file @ ..] => {
            let flags = flags_of(file);
            flags.iter().count() > 0 && check_zoo_cfg(&[], &flags)
        }
        [JAAS, file @ ..] => check_jaas(&encoding::text(file)),
        _ => false,
    }
}

/// Whether the parser would open a path that the fuzzer has chosen.
fn opens_path(key: &str, value: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let is = |name: &&str| key.contains(&name.to_ascii_lowercase());
    let is_spaced_directory = value != value.trim() && spaced_path::KEYS.iter().any(is);
    is_spaced_directory || ["dynamicConfigFile", "login.config"].iter().any(is)
}

fn check_zoo_cfg(file: &[u8], flags: &JavaFlags) -> bool {
    let lines = properties::parse(file).unwrap_or_default();
    if lines.iter().any(|line| opens_path(&line.key, &line.value))
        || flags.iter().any(|(name, value, _)| opens_path(name, value))
    {
        return false;
    }
    let parsed = Config::parse(Some(Path::new("zoo.cfg")), file, flags, Some(Path::new("data")));
    let Ok(cfg) = parsed.map_err(|error| error.to_string()) else { return false };
    assert!(cfg.sessions.tick_ms > 0);
    assert!(cfg.sessions.timeout_ms_min <= cfg.sessions.timeout_ms_max);
    // The other members receive these lines in votes.
    let text = cfg.ensemble.to_string();
    assert_eq!(Ensemble::parse(&text).map(|members| members.to_string()), Ok(text));
    true
}

/// `JavaFlags::of` is not used, because it opens the option files that variables name.
fn flags_of(script: &[u8]) -> JavaFlags {
    let home = scratch();
    fs::write(home.path().join("java.env"), script).expect("a script");
    let environment = Environment::default().with_files_beside(&home.path().join("zoo.cfg"));
    let variable = |name| environment.get(name).unwrap_or_default().to_string_lossy();
    JavaFlags::parse(&variable("SERVER_JVMFLAGS"), &variable("JVMFLAGS"))
}

fn check_jaas(text: &str) -> bool {
    let property = |name: &str| (name.len() == 1).then(|| name.to_owned());
    let strict = Jaas::parse(text, &property);
    let lenient = Jaas::parse_by_section(text, &property);
    assert!(strict.is_err() || lenient == strict);
    strict.is_ok()
}
