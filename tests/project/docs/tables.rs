//! The tables that repeat what the code has: keys of `zoo.cfg`, four-letter words, names of `mntr`, options.

use super::page::{Page, root, spans};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};
use zkfast_config::{
    Config, JavaFlags,
    keys::{self, Treatment, Way},
    limits,
};
use zkfast_host::launch::{arguments::Arguments, options::ServeOptions};
use zkfast_runtime::metrics::four_letter::Word;

const KEYS: &str = "crates/config/src/keys/";
const CONFIGURATION: &str = "docs/reference/configuration.md";

const OBEYED: &str = "Keys that are obeyed";
const JAVA_FLAGS: &str = "Keys that are Java flags";
const MISSING: &str = "Keys that ask for something missing";

/// The section of the page for a key.
fn section(treatment: Treatment, way: Way) -> &'static str {
    match (way, treatment) {
        (Way::Flag, _) => JAVA_FLAGS,
        (_, Treatment::Obeyed) => OBEYED,
        (_, Treatment::Absent { .. }) => MISSING,
        (_, Treatment::Moot) => "Keys without counterpart",
    }
}

/// Every key of the code as its table has it, with its treatment and way.
fn keys_in_code() -> BTreeMap<String, (Treatment, Way)> {
    let found: BTreeMap<_, _> =
        keys::all().map(|(name, treatment, way)| (name.to_owned(), (treatment, way))).collect();
    assert!(found.len() > 150, "{found:?}");
    found
}

/// The rows of the tables on a page: line, section (the heading above of the second level), cells.
fn rows(page: &Page) -> Vec<(usize, String, Vec<String>)> {
    let sections: BTreeMap<usize, &str> =
        page.prose().filter_map(|(number, line)| Some((number, line.strip_prefix("## ")?))).collect();
    let table = page.prose().filter(|(_, line)| line.starts_with("| ") && !line.starts_with("|---"));
    table
        .map(|(number, line)| {
            let section = sections.range(..number).next_back().map_or("", |(_, heading)| heading);
            let line = line.replace("\\|", "\u{1}");
            let cells = line.split('|').skip(1).map(|cell| cell.trim().replace('\u{1}', "|")).collect();
            (number, section.to_owned(), cells)
        })
        .collect()
}

/// The keys of a row: a family of them has a table of its own, whose head says how they begin.
fn keys_of<'a>(family: &'a str, cells: &'a [String]) -> impl Iterator<Item = String> + 'a {
    spans(&cells[0]).map(move |name| format!("{family}{name}"))
}

/// The rows of keys, each with what its keys begin with: most tables have whole names.
fn rows_of_keys(page: &Page) -> Vec<(usize, String, String, Vec<String>)> {
    let mut family = String::new();
    let mut found = Vec::new();
    for (number, place, cells) in rows(page).into_iter().filter(|(_, place, _)| place.starts_with("Keys ")) {
        if cells[1] == "meaning" || !cells[0].starts_with('`') {
            family = spans(&cells[0]).next().map_or("", |name| name.trim_end_matches('.')).to_owned();
        } else {
            found.push((number, place, family.clone(), cells));
        }
    }
    found
}

/// Danger: an operator looks for a key that is not described, or under what is no longer done with it.
#[test]
fn every_key_is_documented_in_the_right_section() {
    let known = keys_in_code();
    let mut described = BTreeSet::new();
    let mut wrong = Vec::new();
    for (number, place, family, cells) in rows_of_keys(&Page::read(CONFIGURATION)) {
        for name in keys_of(&family, &cells) {
            match known.get(&name) {
                None => wrong.push(format!("{CONFIGURATION}:{number}: {KEYS} has no {name}")),
                Some((treatment, way)) if place != section(*treatment, *way) => {
                    let right = section(*treatment, *way);
                    wrong.push(format!("{CONFIGURATION}:{number}: {name} belongs under {right:?}"));
                }
                Some(_) => {}
            }
            if keys::reloads(&name) != cells.concat().contains("Reloadable.") {
                wrong.push(format!("{CONFIGURATION}:{number}: 'Reloadable.' is missing or wrong for {name}"));
            }
            if !described.insert(name.clone()) {
                wrong.push(format!("{CONFIGURATION}:{number}: {name} stands there twice"));
            }
        }
    }
    let missing = known.keys().filter(|name| !described.contains(*name));
    wrong.extend(missing.map(|name| format!("{CONFIGURATION} lacks {name}")));
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// Danger: a key is moved from the file into JVMFLAGS, where nobody looks for it.
#[test]
fn keys_of_the_file_alone_are_named() {
    let page = Page::read(CONFIGURATION);
    let rows = rows(&page);
    let (_, _, cells) = rows.iter().find(|(.., cells)| cells[0] == "`-Dzookeeper.KEY=VALUE`").expect("a row");
    let named: BTreeSet<String> = spans(&cells[1]).map(str::to_owned).collect();
    let obeyed = keys_in_code().into_iter().filter(|(_, known)| *known == (Treatment::Obeyed, Way::File));
    assert_eq!(named, obeyed.map(|(name, _)| name).collect());
}

/// What some keys need beside them to have an effect.
const BESIDE: [(&str, &str); 11] = [
    ("dataDir", "data"),
    ("clientPort", "2181"),
    ("initLimit", "10"),
    ("syncLimit", "5"),
    ("server.1", "a:1:2"),
    ("server.2", "b:1:2"),
    ("group.1", "1:2"),
    ("connection_throttle_tokens", "50"),
    ("connection_throttle_weight_enabled", "true"),
    ("request_stale_latency_check", "true"),
    ("enforce.auth.schemes", "digest"),
];

/// A configuration with `key` as this line or flag sets it, without its warnings, as text to compare.
fn configuration(key: &str, line: &str, flags: &str) -> Result<String, String> {
    let beside = BESIDE.iter().filter(|(other, _)| *other != key);
    let text: String =
        beside.map(|(key, value)| format!("{key}={value}\n")).chain([line.to_owned()]).collect();
    let cfg = Config::parse(None, text.as_bytes(), &JavaFlags::parse("", flags), None);
    let mut cfg = cfg.map_err(|error| error.to_string())?;
    cfg.warnings.clear();
    cfg.typos.clear();
    Ok(format!("{cfg:?}"))
}

/// Defaults that follow from other keys, as the page says them, and what they come to in [`configuration`].
const IN_WORDS: [(&str, &str); 3] = [("2 ticks", "6000"), ("20 ticks", "60000"), ("as `dataDir`", "data")];

/// Danger: the page promises another default than the server has.
#[test]
fn a_key_set_to_its_default_changes_nothing() {
    let mut checked = 0;
    let is_told = |cells: &[String]| cells.len() > 3 && !cells[2].is_empty();
    for (number, place, family, cells) in rows_of_keys(&Page::read(CONFIGURATION)) {
        if ![OBEYED, JAVA_FLAGS].contains(&place.as_str()) || !is_told(&cells) {
            continue;
        }
        let in_words = IN_WORDS.iter().find(|(words, _)| *words == cells[2]);
        let defaults: Vec<&str> =
            in_words.map_or_else(|| spans(&cells[2]).collect(), |(_, value)| vec![*value]);
        let keys: Vec<String> = keys_of(&family, &cells).collect();
        assert_eq!(defaults.len(), keys.len(), "{CONFIGURATION}:{number}: a default for each key");
        for (key, default) in keys.iter().zip(defaults) {
            let key = &key.replace('*', ".1");
            let setting = format!("{key}={default}");
            let flag = format!("-D{setting}");
            let (line, flag) = if place == OBEYED { (&*setting, "") } else { ("", &*flag) };
            let plain = configuration(key, "", "");
            assert!(plain.is_ok(), "{key}: {plain:?}");
            assert_eq!(configuration(key, line, flag), plain, "{CONFIGURATION}:{number}: {setting}");
            checked += 1;
        }
    }
    assert!(checked >= 70, "{checked} defaults");
}

/// Danger: the same, where the server has a bound of its own instead of Apache's, or where there is no file.
#[test]
fn defaults_of_the_server_itself_are_as_the_page_says() {
    let rows = rows_of_keys(&Page::read(CONFIGURATION));
    let alone = ServeOptions::resolve(&Arguments::default(), &JavaFlags::default()).expect("defaults");
    let address = alone.client_address.expect("a port for clients");
    for (key, default) in [
        ("clientPortListenBacklog", limits::LISTEN_BACKLOG.to_string()),
        ("globalOutstandingLimit", limits::OUTSTANDING_PER_CORE.to_string()),
        ("clientPort", format!("without a file {}", address.port())),
        ("clientPortAddress", format!("without a file {}", address.ip())),
        ("maxClientCnxns", format!("without a file {}", alone.cfg.limits.connections_per_host)),
    ] {
        let row = rows.iter().find(|(.., cells)| spans(&cells[0]).eq([key])).expect("its row");
        assert!(row.3.concat().contains(&default), "{CONFIGURATION}:{}: {key} is {default}", row.0);
    }
}

/// Danger: a key that does nothing is not named in a warning, or one without an effect is named for no reason.
#[test]
fn unsupported_keys_warn_as_documented() {
    let warned = |line: &str| {
        let text = format!("dataDir=/data\n{line}\n");
        let cfg = Config::parse(None, text.as_bytes(), &JavaFlags::default(), None);
        cfg.map(|cfg| !cfg.warnings.is_empty()).map_err(|error| error.to_string())
    };
    for (number, _, family, cells) in
        rows_of_keys(&Page::read(CONFIGURATION)).into_iter().filter(|row| row.1 == MISSING)
    {
        for key in keys_of(&family, &cells) {
            let key = key.replace('*', "x");
            assert_eq!(warned(&format!("{key}=other")), Ok(true), "{CONFIGURATION}:{number}: {key}");
            if let Some(harmless) = cells[2].strip_prefix('`') {
                let line = format!("{key}={}", harmless.trim_end_matches('`'));
                assert_eq!(warned(&line), Ok(false), "{CONFIGURATION}:{number}: {line}");
            }
        }
    }
}

/// Danger: somebody builds an alert on a number that is not there.
#[test]
fn documented_words_and_metrics_match_the_server() {
    let page = Page::read("docs/reference/metrics.md");
    let described: BTreeSet<String> = rows(&page)
        .iter()
        .flat_map(|(_, _, cells)| spans(&cells[0]).map(str::to_owned).collect::<Vec<_>>())
        .collect();
    for word in Word::ALL {
        assert!(described.contains(word.text()), "the page lacks {}", word.text());
    }
    let read = |path| fs::read_to_string(root().join(path)).expect("a source");
    let sources = ["crates/admin/src/output/catalog/table.rs", "crates/runtime/src/metrics/counts.rs"]
        .map(read)
        .concat();
    let guide = Page::read("docs/monitoring.md");
    for name in page
        .code_spans()
        .chain(guide.code_spans())
        .filter_map(|(_, span)| span.strip_prefix("zk_"))
        .filter(|name| !name.contains("..."))
    {
        let name = name.split(' ').next().expect("a word");
        assert!(sources.contains(&format!("\n    {name}: ")), "the server tells no zk_{name}");
    }
}
