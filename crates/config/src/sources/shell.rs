//! Parses files of shell assignments without a shell: `java.env` and `zookeeper-env.sh` (row O108).
//!
//! The parser supports assignments, also after `export`, with quotes, `+=`, `$NAME`, `${NAME}` and
//! `${NAME:-default}`. Such files normally contain nothing else. Any other statement is skipped, and reported
//! to the caller. The output of a command, as in `$(hostname)`, is replaced by [`UNKNOWN`].

use std::collections::BTreeMap;

/// Placeholder for a part of a value that only a shell could evaluate. Real configurations do not contain this character.
pub const UNKNOWN: char = '\u{FFFC}';

/// An expansion that would make a word longer than this becomes [`UNKNOWN`], because each line of a file can
/// double a value. Linux has the same limit for a variable (`MAX_ARG_STRLEN`).
const WORD_BYTES_MAX: usize = 128 << 10;

/// Deeper levels of `${A:-${B:-...}}` are [`UNKNOWN`], because each level takes stack.
const NESTING_MAX: usize = 32;

/// A statement or block that the parser does not support.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SkippedStatement {
    /// Its first line, counted from 1.
    pub(crate) line: usize,
    pub(crate) text: String,
}

impl SkippedStatement {
    /// The variables that it seems to set.
    pub(crate) fn assigned(&self) -> impl Iterator<Item = &str> {
        let words = self.text.split(|char: char| char.is_whitespace() || ";&|(){".contains(char));
        words
            .filter_map(|word| Some(word.split_once('=')?.0.trim_end_matches(['+', ':'])))
            .filter(|name| is_name(name))
    }
}

/// Applies the assignments of `script` to `variables`, in order. Returns the statements that were skipped.
pub(crate) fn assign(script: &str, variables: &mut BTreeMap<String, String>) -> Vec<SkippedStatement> {
    let mut reader = Reader { rest: script, line: 1, nesting: 0 };
    let mut skipped = Vec::new();
    // The nesting depth within a skipped block, such as an `if`, and the start of the outermost statement.
    let (mut depth, mut start, mut line) = (0_usize, script, 1);
    loop {
        reader.skip_blank();
        if reader.rest.is_empty() {
            break;
        }
        if depth == 0 {
            (start, line) = (reader.rest, reader.line);
        }
        let statement = reader.statement(variables);
        depth += statement.opens;
        let is_inside = depth > 0;
        depth = depth.saturating_sub(statement.closes);
        if depth > 0 {
            continue;
        }
        if is_inside || statement.is_chained || !execute(&statement.words, variables) {
            let text = start[..start.len() - reader.rest.len()].trim().to_owned();
            skipped.push(SkippedStatement { line, text });
        }
    }
    if depth > 0 {
        skipped.push(SkippedStatement { line, text: start.trim().to_owned() });
    }
    skipped
}

/// A shell word: its source text and its expanded value.
struct Word<'a> {
    raw: &'a str,
    text: String,
}

impl Word<'_> {
    /// Parses `NAME=value` or `NAME+=value` into the name, whether it appends, and the value.
    fn assignment(&self) -> Option<(&str, bool, &str)> {
        let (name, _) = self.raw.split_once('=')?;
        let value = self.text.get(name.len() + 1..)?;
        let plain = name.strip_suffix('+').unwrap_or(name);
        is_name(plain).then_some((plain, plain.len() < name.len(), value))
    }
}

fn is_name(text: &str) -> bool {
    let is_first = |byte: u8| byte == b'_' || byte.is_ascii_alphabetic();
    text.bytes().next().is_some_and(is_first)
        && text.bytes().all(|byte| is_first(byte) || byte.is_ascii_digit())
}

/// Executes a command if it consists only of assignments, or is harmless. Returns `false` if it is
/// unsupported.
fn execute(words: &[Word<'_>], variables: &mut BTreeMap<String, String>) -> bool {
    let (is_export, rest) = match words {
        [] => return true,
        [first, rest @ ..] if ["export", "readonly"].contains(&first.raw) => (true, rest),
        [first, names @ ..] if first.raw == "unset" => {
            names.iter().for_each(|name| drop(variables.remove(&name.text)));
            return true;
        }
        // `: "${NAME:=value}"` assigns.
        [first, rest @ ..] if first.raw == ":" => return !rest.iter().any(|word| word.raw.contains(":=")),
        // These commands change nothing that concerns a server.
        [first, ..] if ["true", "set", "echo"].contains(&first.raw) => return true,
        _ => (false, words),
    };
    let is_understood = |word: &Word<'_>| word.assignment().is_some() || (is_export && is_name(word.raw));
    if !rest.iter().all(is_understood) {
        return false;
    }
    for word in rest {
        // Each assignment sees the earlier ones, unless they are arguments of a command.
        let reexpanded = Reader { rest: word.raw, line: 0, nesting: 0 }.word(variables);
        let Some((name, appends, value)) = (if is_export { word } else { &reexpanded }).assignment() else {
            continue;
        };
        let before = if appends { variables.get(name).cloned().unwrap_or_default() } else { String::new() };
        variables.insert(name.to_owned(), before + value);
    }
    true
}

#[derive(Default)]
struct Statement<'a> {
    words: Vec<Word<'a>>,
    /// The statement has a pipe, a redirection, a subshell, `&&` or `||`.
    is_chained: bool,
    /// The numbers of blocks that the statement opens and closes.
    opens: usize,
    closes: usize,
}

struct Reader<'a> {
    rest: &'a str,
    line: usize,
    /// The number of expansions around the text.
    nesting: usize,
}

impl<'a> Reader<'a> {
    fn advance(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.line += taken.matches('\n').count();
        self.rest = rest;
        taken
    }

    fn advance_while(&mut self, is_taken: impl Fn(char) -> bool) -> &'a str {
        self.advance(self.rest.len() - self.rest.trim_start_matches(is_taken).len())
    }

    /// Skips white space, semicolons and comments.
    fn skip_blank(&mut self) {
        loop {
            self.advance_while(|char| [' ', '\t', '\r', '\n', ';'].contains(&char));
            if self.rest.starts_with('#') {
                self.advance_while(|char| char != '\n');
            } else if self.rest.starts_with("\\\n") {
                self.advance(2);
            } else {
                return;
            }
        }
    }

    /// Reads a statement, up to the end of the line or the next `;`.
    fn statement(&mut self, variables: &BTreeMap<String, String>) -> Statement<'a> {
        let mut statement = Statement::default();
        let mut is_first = true;
        loop {
            self.advance_while(|char| [' ', '\t', '\r'].contains(&char));
            match self.rest.as_bytes() {
                [] | [b'\n' | b';', ..] => return statement,
                [b'#', ..] => {
                    self.advance_while(|char| char != '\n');
                }
                [b'\\', b'\n', ..] => {
                    self.advance(2);
                }
                [b'<', b'<', next, ..] if *next != b'<' => {
                    self.here_document(variables);
                    statement.is_chained = true;
                    return statement;
                }
                [b'&' | b'|' | b'<' | b'>' | b'(' | b')', ..] => {
                    self.advance(1);
                    statement.is_chained = true;
                    is_first = true;
                }
                _ => {
                    let word = self.word(variables);
                    let begins =
                        ["if", "for", "while", "until", "case", "select"].contains(&word.raw) && is_first;
                    statement.opens += usize::from(begins || word.raw == "{");
                    let ends = ["fi", "done", "esac", "}"].contains(&word.raw) && is_first;
                    statement.closes += usize::from(ends);
                    is_first = ["then", "else", "do", "{"].contains(&word.raw);
                    statement.words.push(word);
                }
            }
        }
    }

    /// Skips a here-document up to its delimiter; its lines are never statements.
    fn here_document(&mut self, variables: &BTreeMap<String, String>) {
        self.advance(2);
        let dash = usize::from(self.rest.starts_with('-'));
        self.advance(dash);
        self.advance_while(|char| [' ', '\t'].contains(&char));
        let end = self.word(variables).text;
        for (index, line) in self.rest.split_inclusive('\n').enumerate() {
            self.advance(line.len());
            if index > 0 && line.trim() == end {
                break;
            }
        }
    }

    fn word(&mut self, variables: &BTreeMap<String, String>) -> Word<'a> {
        let start = self.rest;
        let mut text = String::new();
        let mut quote = None;
        while let Some(next) = self.rest.chars().next() {
            match (quote, next) {
                (None, ' ' | '\t' | '\r' | '\n' | ';' | '&' | '|' | '<' | '>' | '(' | ')') => break,
                (None, '\'' | '"') => {
                    quote = Some(next);
                    self.advance(1);
                }
                (Some(open), _) if open == next => {
                    quote = None;
                    self.advance(1);
                }
                (None | Some('"'), '$') => match self.expansion(variables) {
                    value if text.len() + value.len() <= WORD_BYTES_MAX => text += &value,
                    _ => text.push(UNKNOWN),
                },
                (None | Some('"'), '`') => {
                    let end = self.rest[1..].find('`').map_or(self.rest.len(), |end| end + 2);
                    self.advance(end);
                    text.push(UNKNOWN);
                }
                (None | Some('"'), '\\') => {
                    self.advance(1);
                    let escaped = self.rest.chars().next();
                    match escaped {
                        Some('\n') => {}
                        // Inside double quotes, a backslash before a non-special character is kept.
                        Some(char) if quote.is_some() && !"\"\\$`".contains(char) => {
                            text.extend(['\\', char])
                        }
                        Some(char) => text.push(char),
                        None => text.push('\\'),
                    }
                    self.advance(escaped.map_or(0, char::len_utf8));
                }
                _ => text += self.advance(next.len_utf8()),
            }
        }
        Word { raw: &start[..start.len() - self.rest.len()], text }
    }

    /// Expands the expression that starts with `$`.
    fn expansion(&mut self, variables: &BTreeMap<String, String>) -> String {
        self.advance(1);
        let value = |name: &str| variables.get(name).cloned().unwrap_or_default();
        if self.rest.starts_with('(') {
            self.advance(bracketed_length(self.rest, '(', ')'));
            return UNKNOWN.to_string();
        }
        if self.rest.starts_with('\'') {
            // `$'...'`: what is between the quotes.
            return String::new();
        }
        if !self.rest.starts_with('{') {
            let name = self.advance_while(|char| char == '_' || char.is_ascii_alphanumeric());
            return match name.bytes().next() {
                // `$?` and the like.
                None if self.rest.starts_with(['?', '@', '*', '#', '$', '!', '-']) => {
                    self.advance(1);
                    UNKNOWN.to_string()
                }
                None => "$".to_owned(),
                Some(digit) if digit.is_ascii_digit() => UNKNOWN.to_string(),
                Some(_) => value(name),
            };
        }
        let whole = self.advance(bracketed_length(self.rest, '{', '}'));
        let inner = whole[1..].strip_suffix('}').unwrap_or(&whole[1..]);
        let end =
            inner.find(|char: char| char != '_' && !char.is_ascii_alphanumeric()).unwrap_or(inner.len());
        let (name, rest) = inner.split_at(end);
        let found = variables.get(name).filter(|value| !rest.starts_with(':') || !value.is_empty());
        let operation = rest.trim_start_matches(':');
        let operand = || {
            let mut inside = Reader { rest: &operation[1..], line: 0, nesting: self.nesting + 1 };
            let mut text = String::new();
            while !inside.rest.is_empty() {
                text += &inside.word(variables).text;
                let blank = inside.rest.len().min(1);
                text += inside.advance(blank);
            }
            text
        };
        match operation.chars().next() {
            _ if !is_name(name) || self.nesting >= NESTING_MAX => UNKNOWN.to_string(),
            None if rest.is_empty() => value(name),
            Some('-' | '=') => found.cloned().unwrap_or_else(operand),
            Some('+') => found.map_or(String::new(), |_| operand()),
            _ => UNKNOWN.to_string(),
        }
    }
}

/// The length of `text` up to and including the bracket that closes its first character.
fn bracketed_length(text: &str, open: char, close: char) -> usize {
    let mut depth = 0;
    for (at, char) in text.char_indices() {
        depth += i32::from(char == open) - i32::from(char == close);
        if depth == 0 {
            return at + char.len_utf8();
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the variables with those that `sh` would leave, and checks the skipped statements.
    fn check(script: &str, expected: &[(&str, &str)], skipped: &[&str]) {
        let mut variables = BTreeMap::from([("OLD".to_owned(), "-Dold=1".to_owned())]);
        let reported = assign(script, &mut variables);
        for (name, value) in expected {
            assert_eq!(variables.get(*name).map(String::as_str), Some(*value), "{name} in {script:?}");
        }
        assert_eq!(reported.iter().map(|one| one.text.as_str()).collect::<Vec<_>>(), skipped, "{script:?}");
    }

    /// Danger: flags are lost or invented without a warning. The expected values are those of `dash`.
    #[test]
    fn uncommon_syntax_is_parsed_or_reported() {
        let run = |script: &str| {
            let mut variables = BTreeMap::new();
            let reported = assign(script, &mut variables);
            (variables.get("A").cloned(), reported.len())
        };
        assert_eq!(run("A=$'-Dx=1'"), (Some("-Dx=1".to_owned()), 0));
        assert_eq!(run(": \"${A:=1}\""), (None, 1));
        assert_eq!(run("cat <<EOF > f\nA=1\nEOF\nB=2"), (None, 1));
        assert_eq!(run("cat <<-'END'\nA=1\n\tEND\nA=2"), (Some("2".to_owned()), 1));
    }

    #[test]
    fn assignments_are_read_as_a_shell_reads_them() {
        check(
            "A=1\nexport B=2; C=3 D=4 # five\n#E=5",
            &[("A", "1"), ("B", "2"), ("C", "3"), ("D", "4")],
            &[],
        );
        check("export A=\"-Dx=4 $OLD\"\r\n", &[("A", "-Dx=4 -Dold=1")], &[]);
        check("A='$OLD'\"'\"b\\ c", &[("A", "$OLD'b c")], &[]);
        check("A=\"a\\\"b\\\\c\\d\"", &[("A", "a\"b\\c\\d")], &[]);
        check("A=\"one \\\n two\"\nB=${A}x", &[("A", "one  two"), ("B", "one  twox")], &[]);
        check(
            "A=${NONE:-a b}\nB=\"${OLD:-no} ${NONE-$OLD}\"",
            &[("A", "a b"), ("B", "-Dold=1 -Dold=1")],
            &[],
        );
        check("A=x\nA+=y\nexport A", &[("A", "xy")], &[]);
        check("A=${OLD:+new}${NONE:+no}", &[("A", "new")], &[]);
        check("unset OLD\nset -e\nA=\"<$OLD>\"", &[("A", "<>")], &[]);
        check(
            "export A=\"-Dh=`hostname` -Db=$(date +\"%s\") -Dc=1\"",
            &[("A", "-Dh=\u{fffc} -Db=\u{fffc} -Dc=1")],
            &[],
        );
    }

    /// Danger: a conditional assignment is applied unconditionally.
    #[test]
    fn unsupported_shell_syntax_is_skipped_and_reported() {
        check(
            "A=1\nif [ -f x ]; then\n A=2\nfi\nB=$A",
            &[("A", "1"), ("B", "1")],
            &["if [ -f x ]; then\n A=2\nfi"],
        );
        check("A=1\n[ -f x ] && A=2\nB=3", &[("A", "1"), ("B", "3")], &["[ -f x ] && A=2"]);
        check("f() {\n A=2\n}\nA=3", &[("A", "3")], &["f() {\n A=2\n}"]);
        check(". ./other.sh\nA=1", &[("A", "1")], &[". ./other.sh"]);
        check(
            "if a; then if b; then A=2; fi; fi\nA=1",
            &[("A", "1")],
            &["if a; then if b; then A=2; fi; fi"],
        );
        check("export A=-Xmx1g -Db=c\nif x", &[], &["export A=-Xmx1g -Db=c", "if x"]);
    }

    #[test]
    fn parser_terminates_on_any_input() {
        let pieces = [
            "$", "{", "}", "(", ")", "\"", "'", "`", "\\", "\n", "A=", "if ", "fi", ";", "\u{e9}", " ", "&&",
            ":-",
        ];
        let mut state = 1_u64;
        for _ in 0..20_000 {
            let mut script = String::new();
            for _ in 0..12 {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                script += pieces[(state >> 33) as usize % pieces.len()];
            }
            assign(&script, &mut BTreeMap::new());
        }
    }

    /// Danger: a small file overflows the stack or exhausts the memory.
    #[test]
    fn expansions_are_bounded() {
        let nested = format!("A={}x{}", "${B:-".repeat(100), "}".repeat(100));
        let doubled = format!("A=x\n{}", "A=$A$A\n".repeat(20));
        for script in [nested, doubled] {
            let mut variables = BTreeMap::new();
            assign(&script, &mut variables);
            assert!(variables["A"].contains(UNKNOWN));
            assert!(variables["A"].len() < 2 * WORD_BYTES_MAX);
        }
    }
}
