//! `zoo.cfg` and `myid` as people, editors and other systems write them: each spelling is the same server as the clean
//! files, or the message names the cause.

use super::*;

const CLEAN: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir=DATA\nclientPort=2181\n\
                     4lw.commands.whitelist=srvr,ruok\nserver.1=zoo1:2888:3888\nserver.2=zoo2:2888:3888\nserver.3=zoo3:2888:3888\n";

/// Loads both files. Returns all values or the error, and the warnings.
fn load(zoo_cfg: &[u8], my_id: &[u8]) -> (Result<String, String>, Vec<String>) {
    let dir = tempfile::tempdir().expect("temporary directory");
    let data = dir.path().to_str().expect("a plain name");
    let text = replace(zoo_cfg, data);
    fs::write(dir.path().join("myid"), my_id).expect("myid");
    let file = dir.path().join("zoo.cfg");
    fs::write(&file, text).expect("zoo.cfg");
    match Config::load(&file, &JavaFlags::default(), None) {
        Ok(mut cfg) => {
            let warnings = std::mem::take(&mut cfg.warnings);
            (Ok(format!("{cfg:?}").replace(data, "DATA")), warnings)
        }
        Err(error) => (Err(error.to_string()), Vec::new()),
    }
}

/// Puts the directory where `DATA` stands, in UTF-8 or UTF-16.
fn replace(bytes: &[u8], data: &str) -> Vec<u8> {
    let little = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let big = |text: &str| text.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>();
    let encodings: [fn(&str) -> Vec<u8>; 3] = [|text| text.as_bytes().to_vec(), little, big];
    for encode in encodings {
        let (wanted, data) = (encode("DATA"), encode(data));
        let mut rest = bytes;
        let mut replaced = Vec::new();
        while let Some(at) = rest.windows(wanted.len()).position(|window| window == wanted) {
            replaced.extend([&rest[..at], &data].concat());
            rest = &rest[at + wanted.len()..];
        }
        if !replaced.is_empty() {
            return [&replaced, rest].concat();
        }
    }
    bytes.to_vec()
}

fn utf_16(text: &str, encode: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(encode).collect()
}

#[test]
fn common_spellings_give_the_same_configuration() {
    let (clean, warnings) = load(CLEAN.as_bytes(), b"1\n");
    assert!(clean.is_ok() && warnings.is_empty(), "{clean:?} {warnings:?}");
    let each_line =
        |change: &dyn Fn(&str) -> String| CLEAN.lines().map(change).collect::<String>().into_bytes();
    let mut turned: Vec<&str> = CLEAN.lines().collect();
    turned.reverse();
    let files: &[(&str, Vec<u8>)] = &[
        ("lines of Windows", CLEAN.replace('\n', "\r\n").into()),
        ("lines of old Macs", CLEAN.replace('\n', "\r").into()),
        ("no line end at the end", CLEAN.trim_end().into()),
        ("empty lines", CLEAN.replace('\n', "\n\n \t\n").into()),
        ("a mark before UTF-8", format!("\u{feff}{CLEAN}").into()),
        ("UTF-16 of Windows", utf_16(&format!("\u{feff}{CLEAN}"), u16::to_le_bytes)),
        ("UTF-16, turned round", utf_16(&format!("\u{feff}{CLEAN}"), u16::to_be_bytes)),
        ("spaces around =", CLEAN.replace('=', " = ").into()),
        ("tabs around =", CLEAN.replace('=', "\t=\t").into()),
        ("colons for =", CLEAN.replace('=', ": ").into()),
        ("a space for =", CLEAN.replace('=', " ").into()),
        ("spaces before", each_line(&|line| format!("  {line}\n"))),
        ("spaces behind", each_line(&|line| format!("{line}  \n"))),
        ("tabs behind, and lines of Windows", each_line(&|line| format!("{line}\t\r\n"))),
        ("comments", each_line(&|line| format!("# {line}\n{line}\n! {line}\n"))),
        ("another order", turned.join("\n").into()),
        ("everything twice", format!("{CLEAN}{CLEAN}").into()),
        ("a line in two", CLEAN.replace("zoo1:2888", "zoo1:\\\n    2888").into()),
        ("an escape", CLEAN.replace("tickTime=2000", "tickTime=\\u0032000").into()),
        ("escaped colons", CLEAN.replace("zoo1:2888:3888", "zoo1\\:2888\\:3888").into()),
        ("a sign", CLEAN.replace("=2000", "=+2000").into()),
        ("zeros before", CLEAN.replace("=10", "=010").into()),
        ("spaces in the whitelist", CLEAN.replace("srvr,ruok", " srvr , ruok, ").into()),
        ("an end of a file of DOS", format!("{CLEAN}# \u{1a}").into()),
    ];
    for (name, text) in files {
        assert_eq!(load(text, b"1\n"), (clean.clone(), Vec::new()), "zoo.cfg with {name}");
    }
    let ids: &[(&str, Vec<u8>)] = &[
        ("no line end", b"1".to_vec()),
        ("a line end of Windows", b"1\r\n".to_vec()),
        ("a line end of old Macs", b"1\r".to_vec()),
        ("spaces", b" 1 \n".to_vec()),
        ("a tab", b"\t1".to_vec()),
        ("empty lines behind", b"1\n\n\n".to_vec()),
        ("more behind", b"1\nthe first one\n".to_vec()),
        ("a zero before", b"01\n".to_vec()),
        ("a mark", b"\xEF\xBB\xBF1\n".to_vec()),
        ("UTF-16 of Windows", utf_16("\u{feff}1\r\n", u16::to_le_bytes)),
        ("UTF-16, turned round", utf_16("\u{feff}1\n", u16::to_be_bytes)),
    ];
    for (name, text) in ids {
        assert_eq!(load(CLEAN.as_bytes(), text), (clean.clone(), Vec::new()), "myid with {name}");
    }
}

/// Danger: a value that is not what its writer meant is taken, and nobody says so.
#[test]
fn other_spellings_are_rejected_or_reported_with_their_cause() {
    let check = |from: &str, to: &str, words: &[&str]| {
        let text = CLEAN.replace(from, to);
        assert_ne!(text, CLEAN);
        let (outcome, warnings) = load(text.as_bytes(), b"1\n");
        let told = outcome.err().unwrap_or_else(|| warnings.join("\n"));
        assert!(
            words.iter().all(|word| told.contains(word)),
            "{to:?} gives {told:?}, without one of {words:?}"
        );
    };
    check("dataDir", "datadir", &["dataDir is not set", "datadir=", "line 4", "capital letters"]);
    check("dataDir", "data_dir", &["dataDir is not set", "data_dir="]);
    check("initLimit", "initlimit", &["initLimit is not set", "initlimit=10", "line 2"]);
    check("tickTime", "TickTime", &["TickTime=2000", "unknown key", "Did you mean tickTime?"]);
    check("syncLimit=5", "syncLimit=5)", &["syncLimit=5)", "syncLimit=5."]);
    check("syncLimit=5", "syncLimit=five", &["syncLimit=five", "syncLimit=5."]);
    check("tickTime=2000", "tickTime=\"2000\"", &["\"2000\"", "nothing else", "tickTime=2000."]);
    check("tickTime=2000", "tickTime=2000 # ms", &["2000 # ms", "nothing else", "tickTime=2000."]);
    check("tickTime=2000", "tickTime=2000ms", &["2000ms", "tickTime=2000."]);
    check("tickTime=2000", "tickTime==2000", &["tickTime==2000", "tickTime=2000."]);
    check("tickTime=2000", "tickTime=2000\u{a0}", &["not ASCII"]);
    check("clientPort=2181", "clientPort=2181;", &["clientPort=2181;", "not a port"]);
    check("dataDir=DATA", "dataDir=\"DATA\"", &["dataDir", "pair of quotes", "part of the value"]);
    check("dataDir=DATA", "dataDir=DATA  # disk 2", &["dataDir", "comment", "part of the value"]);
    check("srvr,ruok", "[srvr, ruok]", &["'[srvr' and 'ruok]'", "commas"]);
    check("srvr,ruok", "srvr ruok", &["'srvr ruok'", "commas"]);
    check("srvr,ruok", "\"srvr,ruok\"", &["whitelist", "quotes"]);
    check("zoo1:2888:3888", "zoo1:2888:3888 # me", &["server.1", "'3888 # me'"]);
    for (text, word) in [
        ("one", "'one'"),
        ("", "''"),
        ("myid=1", "'myid=1'"),
        ("\"1\"", "'\"1\"'"),
        ("4", "no server.4"),
        ("2\0", "'2\\u0000'"),
    ] {
        let (outcome, _) = load(CLEAN.as_bytes(), text.as_bytes());
        assert!(
            outcome.clone().is_err_and(|error| error.contains(word) && error.contains("myid")),
            "{text}: {outcome:?}"
        );
    }
}

/// Danger: with `--data-dir`, a server starts without any key of its file.
#[test]
fn utf_16_without_a_mark_is_refused() {
    let parse = |bytes: &[u8]| Config::parse(None, bytes, &JavaFlags::default(), Some(Path::new("/d")));
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let error = parse(&utf_16(CLEAN, order)).expect_err("no mark").to_string();
        assert!(error.contains("UTF-16 without a byte-order mark"), "{error}");
    }
    assert!(parse(b"clientPort=2181\n\0\0\0\0").is_ok(), "zeros at the end, as after a power cut");
}

/// Danger: a client sends its password without the TLS that its file asks for.
#[test]
fn other_properties_files_in_utf_16_without_a_mark_are_refused() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let file = dir.path().join("other.properties");
    fs::write(&file, utf_16("zookeeper.client.secure=true\n", u16::to_le_bytes)).expect("write");
    let zoo_cfg = format!("dataDir=/d\ndynamicConfigFile={}\n", file.display());
    for error in [
        crate::keys::client::add_properties(&mut JavaFlags::default(), &file).expect_err("a client's file"),
        Config::parse(None, zoo_cfg.as_bytes(), &JavaFlags::default(), None).expect_err("a dynamic file"),
    ] {
        let error = error.to_string();
        assert!(
            error.contains("other.properties") && error.contains("UTF-16 without a byte-order mark"),
            "{error}"
        );
    }
}
