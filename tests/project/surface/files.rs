//! The names of the files and folders that zkfast writes.
//!
//! No table has them all, and a test run creates only the common ones. So every string that could be such a
//! name counts, unless [`NOT_FILES`] has it: each string in the storage crate, and elsewhere each string that
//! is added to a path.

use super::source::{Code, Sources, before, first_path, is_constant, literals};

/// Strings that look like file names, separated by spaces.
const NOT_FILES: &[&str] = &[
    // Words in error messages.
    "--skip create cut data list logs name open read remove rename snapshots submit sync write",
    // Threads, Cargo features and the values of settings.
    "io_uring log-flusher log-preparer log-writer mmap read-ahead test-hooks threads gz snappy",
    // Bytes in files, and suffixes that are also found with their dot.
    "0x ZKLG ZKSN zkM2 zkP1 1 tmp",
    // Processors, registers and instructions.
    "aarch64 x86_64 avx C rdi rsi vzeroupper x0 x1",
    // Keys of Apache's zoo.cfg, and the start of a process's name.
    "dataDir dataLogDir zk",
    // Files of the kernel, and their fields.
    "Seccomp cpu fua journal_task memory.stat stat task write_cache",
    // Names that zkfast only reads, or uses in a temporary directory.
    ".d environment log.0x lost+found snapshot.0x uploaded backup",
];

/// The ends of the methods that add to a path, and what each puts before its argument.
const CALLS: [(&str, &str); 3] = [(".join(", ""), ("_file_name(", ""), ("_extension(", ".")];

pub fn all(sources: &Sources) -> Vec<String> {
    let mut strings: Vec<String> = Vec::new();
    for file in &sources.0 {
        // The name of a log, such as the audit log, can be the default of a key.
        let counts = |text: &&str| file.path.starts_with("crates/storage/") || text.ends_with(".log");
        strings.extend(literals(&file.text).into_iter().filter(counts).map(str::to_owned));
        for (call, dot) in CALLS {
            let values = file.text.split(call).skip(1).flat_map(|rest| argument(sources, file, rest));
            strings.extend(values.map(|value| format!("{dot}{value}")));
        }
    }
    let is_file = |name: &String| !NOT_FILES.iter().flat_map(|line| line.split(' ')).any(|word| word == name);
    strings.iter().filter_map(|text| pattern(text)).filter(is_file).collect()
}

/// The values of the argument with which `code` begins: a string, a format, a constant, or a variable that is
/// set to a string or a format.
fn argument(sources: &Sources, file: &Code, code: &str) -> Vec<String> {
    let string = |code: &str| {
        let code = code.trim_start_matches([' ', '\n', '&']).trim_start_matches("format!(").trim_start();
        code.strip_prefix('"').map(|rest| before(rest, "\"").to_owned())
    };
    let name = first_path(code.trim_start_matches([' ', '\n', '&']));
    match string(code) {
        Some(text) => vec![text],
        None if is_constant(name) => sources.constant(&file.path, name),
        None => file.text.split(format!("let {name} =").as_str()).skip(1).filter_map(string).collect(),
    }
}

/// A file name with `*` for its variable parts, so that the prefix `log.` and the format `log.{:x}` give the
/// same line.
fn pattern(text: &str) -> Option<String> {
    let parts = text.split('{').map(|part| part.split_once('}').map_or(part, |(_, fixed)| fixed));
    let name = parts.collect::<Vec<_>>().join("*");
    let name = name.trim_start_matches('*');
    let is_name = name.contains(char::is_alphanumeric)
        && name.chars().all(|char| char.is_alphanumeric() || "*._-+".contains(char));
    let stem = name.trim_end_matches(['*', '.', '-']);
    let separator = name[stem.len()..].chars().next().filter(|char| *char != '*');
    is_name.then(|| separator.map_or_else(|| stem.to_owned(), |separator| format!("{stem}{separator}*")))
}

/// Danger: a new file is not noticed, because of the way in which its name is written.
#[test]
fn new_file_is_found_in_each_form() {
    let file = |path: &str, text: &str| Code { path: path.to_owned(), text: text.to_owned() };
    let sources = Sources(vec![
        file("crates/storage/src/new.rs", r#"write("one", "two-", "sync", "a message");"#),
        file("src/names.rs", "const NAME: &str = \"three\";\n"),
        file("src/a.rs", r#"dir.join(names::NAME); dir.join(format!("four.{:x}", 1)); words.join(", ");"#),
        file("src/b.rs", r#"let name = "five"; dir.with_file_name(&name).with_extension("six");"#),
    ]);
    assert_eq!(all(&sources), ["one", "two-*", "three", "four.*", "five", ".six"]);
}
