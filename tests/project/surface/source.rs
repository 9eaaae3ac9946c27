//! Reads private tables from the product's source text, in the layout that rustfmt gives it.
//!
//! A table is found by its first line and not by its path, so it may move. A table or constant that is not
//! found is a failure.

use std::fs;

/// A source file without its comment lines and unit tests, or a part of one.
pub struct Code {
    /// From the root of the repository.
    pub path: String,
    pub text: String,
}

/// The files in `src` and `crates/*/src`.
pub struct Sources(pub Vec<Code>);

impl Sources {
    pub fn read() -> Self {
        let mut files = Vec::new();
        let mut paths = vec!["src".to_owned(), "crates".to_owned()];
        while let Some(path) = paths.pop() {
            let place = support::repository().join(&path);
            if place.is_dir() {
                let entries = fs::read_dir(place).expect("a folder").flatten();
                paths.extend(entries.map(|entry| format!("{path}/{}", entry.file_name().display())));
            } else if is_product(&path) {
                let text = fs::read_to_string(place).expect("a source file");
                let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
                let lines: Vec<_> =
                    code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
                files.push(Code { path, text: lines.join("\n") + "\n" });
            }
        }
        Self(files)
    }

    /// The one file that contains `text`, once.
    pub fn file_with(&self, text: &str) -> &Code {
        let found: Vec<&Code> =
            self.0.iter().flat_map(|file| file.text.matches(text).map(move |_| file)).collect();
        assert_eq!(
            found.len(),
            1,
            "the sources must contain `{text}` once. If it has changed, update this test"
        );
        found[0]
    }

    /// The indented lines below the one line that contains `head`.
    fn block(&self, head: &str) -> Code {
        let file = self.file_with(head);
        let mut lines = file.text.lines().skip_while(|line| !line.contains(head));
        let indent = |line: &str| line.len() - line.trim_start().len();
        let outer = indent(lines.next().expect("the head"));
        let body: Vec<_> = lines.take_while(|line| line.is_empty() || indent(line) > outer).collect();
        assert!(!body.is_empty(), "{}: no lines are indented below `{head}`", file.path);
        Code { path: file.path.clone(), text: body.join("\n") }
    }

    /// The strings in the constant that the file `user` calls `NAME` or `module::NAME`. If the path does not
    /// select one of several constants of that name, all of them count.
    pub fn constant(&self, user: &str, path: &str) -> Vec<String> {
        let mut segments = path.rsplit("::");
        let head = format!("const {}: ", segments.next().unwrap_or_default());
        let home = segments.next().map_or_else(|| user.to_owned(), |module| format!("/{module}.rs"));
        let mut files: Vec<&Code> = self.0.iter().filter(|file| file.text.contains(&head)).collect();
        assert!(!files.is_empty(), "{user}: the constant {path} is not in the sources");
        if files.iter().any(|file| file.path.ends_with(&home)) {
            files.retain(|file| file.path.ends_with(&home));
        }
        let definitions = files.iter().flat_map(|file| file.text.split(head.as_str()).skip(1));
        definitions.flat_map(|rest| literals(before(rest, ";\n"))).map(str::to_owned).collect()
    }

    /// The variants of the enum that begins with `head`.
    pub fn variants(&self, head: &str) -> Vec<String> {
        let Code { text, .. } = self.block(head);
        let words = text.lines().filter_map(|line| line.strip_prefix("    ")).map(first_path);
        words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
    }
}

fn is_product(path: &str) -> bool {
    let is_test = path.contains("/tests/") || path.ends_with("/tests.rs");
    path.ends_with(".rs") && path.contains("src/") && !is_test
}

fn is_in_path(char: char) -> bool {
    char.is_alphanumeric() || "_:".contains(char)
}

/// The identifier or Rust path with which `text` begins.
pub fn first_path(text: &str) -> &str {
    text.split(|char| !is_in_path(char)).next().unwrap_or_default()
}

/// Whether `path` ends with a name in capitals, as that of a constant is.
pub fn is_constant(path: &str) -> bool {
    let name = path.rsplit("::").next().unwrap_or_default();
    let is_capital = |char: char| char.is_ascii_uppercase() || char.is_ascii_digit() || char == '_';
    name.len() > 1 && name.starts_with(char::is_uppercase) && name.chars().all(is_capital)
}

/// The part of `text` before the first `end`, or all of it.
pub fn before<'a>(text: &'a str, end: &str) -> &'a str {
    text.split_once(end).map_or(text, |(start, _)| start)
}

/// The string literals in `code`, with their escapes as written.
pub fn literals(mut code: &str) -> Vec<&str> {
    let mut found = Vec::new();
    while let Some((start, rest)) = code.split_once('"') {
        if start.trim_end_matches('\\').ends_with('\'') && rest.starts_with('\'') {
            code = rest;
            continue;
        }
        let mut is_escaped = false;
        let is_end = |byte: u8| {
            let is_quote = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            is_quote
        };
        let end = if start.ends_with("r#") { rest.find("\"#") } else { rest.bytes().position(is_end) };
        let end = end.unwrap_or_else(|| panic!("a string does not end: {}", before(rest, "\n")));
        found.push(&rest[..end]);
        code = &rest[end + 1..];
    }
    found
}

/// Danger: a quote in a character or a string hides the names after it.
#[test]
fn literals_are_found_after_quotes() {
    assert_eq!(literals(r##"f('"', "a\"b", "\\", r#"c"d"#, "e")"##), [r#"a\"b"#, r"\\", r#"c"d"#, "e"]);
}
