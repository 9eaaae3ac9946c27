//! The flags that a JVM takes from its command line, its variables and the files that they name.
//!
//! The rules are those of OpenJDK 17 (`args.c` of the launcher, `arguments.cpp` of HotSpot). A test compares
//! them with a real JVM.

use super::{
    java_flags::{JavaFlags, OPTIONS_WITH_VALUE, quoted_words},
    small_file::read_small_file,
};
use std::{
    mem,
    path::{Path, PathBuf},
};

/// What a JVM was started with.
#[derive(Debug)]
pub struct JvmCommand {
    pub flags: JavaFlags,
    /// The main class or jar, and its arguments.
    pub program: Vec<String>,
}

impl JvmCommand {
    /// Reads the `arguments` after `java`. `variable` returns a variable of the process, empty if it is not
    /// set, and `locate` returns the path at which a file of the process can be opened.
    pub fn read(
        arguments: &[String],
        variable: &dyn Fn(&str) -> String,
        locate: &dyn Fn(&str) -> PathBuf,
    ) -> Result<Self, String> {
        let read_option_file = |file: &str| match read_small_file(&locate(file)) {
            Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) => Err(format!("cannot read its option file {file}: {error}")),
        };
        let in_variable = |name: &str| with_origin(name, quoted_words(&variable(name)));
        let (mut options, mut program) = (in_variable("JAVA_TOOL_OPTIONS"), Vec::new());
        let mut is_value = false;
        let command_line = with_origin("the command line", arguments.to_vec());
        for (origin, word) in in_variable("JDK_JAVA_OPTIONS").into_iter().chain(command_line) {
            // Only the launcher expands `@file`, and only before the main class.
            let words = match word.strip_prefix('@').filter(|_| program.is_empty()) {
                Some(file) if !file.starts_with('@') => {
                    with_origin(file, argument_file_words(&read_option_file(file)?))
                }
                _ => vec![(origin, word.clone())],
            };
            for (origin, word) in words {
                if mem::take(&mut is_value) {
                    continue;
                }
                if program.is_empty() && word.starts_with('-') {
                    is_value = OPTIONS_WITH_VALUE.contains(&word.as_str());
                    options.push((origin, word));
                } else {
                    program.push(word);
                }
            }
        }
        options.extend(in_variable("_JAVA_OPTIONS"));
        let mut flags = JavaFlags::default();
        for (origin, word) in options {
            match word.strip_prefix("-XX:VMOptionsFile=") {
                Some(file) => flags.add_words(Path::new(file), &quoted_words(&read_option_file(file)?)),
                None => flags.add_words(&origin, std::slice::from_ref(&word)),
            }
        }
        Ok(Self { flags, program })
    }
}

fn with_origin(origin: &str, words: Vec<String>) -> Vec<(PathBuf, String)> {
    words.into_iter().map(|word| (PathBuf::from(origin), word)).collect()
}

/// The words of an `@file`. Unlike a variable, it has comments, and escapes between quotes.
fn argument_file_words(text: &str) -> Vec<String> {
    let (mut words, mut word) = (Vec::new(), String::new());
    // `quoted_bytes` is the length of `word` at its last closing quote. After `""`, `has_begun` is true
    // although `word` is empty.
    let (mut quote, mut quoted_bytes, mut has_begun) = (None, 0, false);
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        match (quote, char) {
            (_, '\n' | '\r') | (None, ' ' | '\t' | '\x0c') => {
                if has_begun {
                    words.push(mem::take(&mut word));
                }
                (quote, quoted_bytes, has_begun) = (None, word.len(), false);
            }
            // Java drops the word that a comment interrupts, but joins a quoted part of it to the next word.
            (None, '#') => {
                word.truncate(quoted_bytes);
                has_begun = false;
                while chars.next_if(|next| !matches!(next, '\n' | '\r')).is_some() {}
            }
            (None, '\'' | '"') => (quote, has_begun) = (Some(char), true),
            (Some(open), _) if open == char => (quote, quoted_bytes) = (None, word.len()),
            (Some(_), '\\') => match chars.next() {
                Some('\n' | '\r') => while chars.next_if(char::is_ascii_whitespace).is_some() {},
                Some('n') => word.push('\n'),
                Some('r') => word.push('\r'),
                Some('t') => word.push('\t'),
                Some('f') => word.push('\x0c'),
                other => word.extend(other),
            },
            _ => {
                word.push(char);
                has_begun = true;
            }
        }
    }
    if has_begun {
        words.push(word);
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Danger: a class path is taken for the main class, or an argument of the program for a flag.
    #[test]
    fn options_end_at_the_main_class() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("options"), "-Da=1 --add-opens m/p=ALL-UNNAMED\nMain first")
            .expect("a file");
        let read = |line: &str| {
            let arguments: Vec<_> = line.split(' ').map(str::to_owned).collect();
            JvmCommand::read(&arguments, &|_| String::new(), &|file| dir.path().join(file))
        };
        let command = read("-cp lib @options -Da=2 @absent").expect("readable");
        assert_eq!(command.flags.get("a"), Some("1"));
        assert_eq!(command.program, ["Main", "first", "-Da=2", "@absent"]);
        for line in ["@absent Main", "-XX:VMOptionsFile=absent Main", "@. Main"] {
            assert!(read(line).expect_err(line).starts_with("cannot read its option file"), "{line}");
        }
    }
}
