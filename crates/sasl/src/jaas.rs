//! JAAS files, as Java's `ConfigFile` reads them (A22): `Name { class flag key="value" ...; ... };`.
//!
//! Any word of such a file may be a part of a password. So errors name the line, and quote nothing.

use crate::java_regex::octal;
use std::{collections::BTreeMap, fmt, iter::Peekable, str::Chars};

/// A JAAS file.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Jaas {
    sections: BTreeMap<String, Section>,
    /// Sections that name a property which is not set.
    unusable: BTreeMap<String, JaasError>,
}

/// The login modules under one name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Section {
    pub(crate) name: String,
    modules: Vec<LoginModule>,
}

/// A Java login module class with its options.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct LoginModule {
    class: String,
    options: BTreeMap<String, String>,
}

/// A parse error in a JAAS file.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}: expected {expected}")]
pub struct JaasError {
    /// Counted from 1.
    pub line: usize,
    /// The expected token.
    pub expected: &'static str,
}

impl Jaas {
    /// Reads a file. `${name}` in a value stands for `property(name)`.
    ///
    /// # Errors
    /// For invalid syntax, a duplicate section, or an unset property.
    pub fn parse(text: &str, property: &dyn Fn(&str) -> Option<String>) -> Result<Self, JaasError> {
        let jaas = Self::parse_by_section(text, property)?;
        let first = jaas.unusable.values().min_by_key(|error| error.line).cloned();
        first.map_or(Ok(jaas), Err)
    }

    /// Like [`Self::parse`], but an unset property only makes its section [unusable](Self::unusable). The
    /// file may be shared with Java programs, which set properties of their own.
    pub fn parse_by_section(
        text: &str,
        property: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, JaasError> {
        let chars = text.chars().peekable();
        let mut scanner = Scanner { chars, line: 1, property, unset: None };
        let (mut sections, mut unusable) = (BTreeMap::new(), BTreeMap::new());
        while scanner.peek()?.is_some() {
            let name = scanner.word("the name of a section, such as Server")?;
            if sections.contains_key(&name) {
                return Err(scanner.error("a name that no section above has"));
            }
            scanner.expect('{', "'{' after the name of the section")?;
            let mut modules = Vec::new();
            while !scanner.take('}')? {
                modules.push(scanner.module()?);
            }
            scanner.expect(';', "';' after '}'")?;
            if let Some(error) = scanner.unset.take() {
                modules.clear();
                unusable.insert(name.clone(), error);
            }
            sections.insert(name.clone(), Section { name, modules });
        }
        Ok(Self { sections, unusable })
    }

    /// The reason why [`Self::section`] does not return a section that is in the file.
    pub fn unusable(&self, name: &str) -> Option<&JaasError> {
        self.unusable.get(name)
    }

    /// The section with this case-sensitive name. An empty section counts as missing, as in Java.
    pub fn section(&self, name: &str) -> Option<&Section> {
        self.sections.get(name).filter(|section| !section.modules.is_empty())
    }

    /// Replaces the password of `user` in `section`. Returns whether that user exists.
    pub fn replace_password(&mut self, section: &str, user: &str, password: &str) -> bool {
        let modules = self.sections.get_mut(section).into_iter().flat_map(|section| &mut section.modules);
        let last = modules.rev().find_map(|module| module.options.get_mut(&format!("user_{user}")));
        last.map(|old| password.clone_into(old)).is_some()
    }

    /// Whether any section uses Kerberos.
    pub fn has_kerberos(&self) -> bool {
        self.sections.values().any(|section| section.kerberos().is_some())
    }

    /// Whether a section accepts logins with a password.
    pub fn has_passwords(&self) -> bool {
        self.sections.values().any(|section| section.kerberos().is_none() && !section.users().is_empty())
    }
}

impl Section {
    /// The section's Kerberos login module, which may be Sun's or IBM's.
    pub(crate) fn kerberos(&self) -> Option<&LoginModule> {
        self.modules.iter().find(|module| module.class.ends_with(".Krb5LoginModule"))
    }

    /// An option of whichever module has it.
    pub(crate) fn option(&self, key: &str) -> Option<&str> {
        self.modules.iter().find_map(|module| module.option(key))
    }

    /// The users who may log in with a password.
    pub fn user_names(&self) -> Vec<String> {
        if self.kerberos().is_some() { Vec::new() } else { self.users().into_keys().collect() }
    }

    /// The names and passwords in all modules. Apache ignores the module's class, and Kafka installations
    /// name a class of Kafka's.
    pub(crate) fn users(&self) -> BTreeMap<String, String> {
        let options = self.modules.iter().flat_map(|module| &module.options);
        options
            .filter_map(|(key, value)| Some((key.strip_prefix("user_")?.to_owned(), value.clone())))
            .collect()
    }
}

impl LoginModule {
    pub(crate) fn option(&self, key: &str) -> Option<&str> {
        self.options.get(key).map(String::as_str)
    }

    pub(crate) fn is_on(&self, key: &str) -> bool {
        self.option(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }
}

impl fmt::Debug for LoginModule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.class)
    }
}

struct Scanner<'a> {
    chars: Peekable<Chars<'a>>,
    line: usize,
    property: &'a dyn Fn(&str) -> Option<String>,
    /// The first property of this section that is not set.
    unset: Option<JaasError>,
}

impl Scanner<'_> {
    fn module(&mut self) -> Result<LoginModule, JaasError> {
        const FLAG: &str = "required, requisite, sufficient or optional after the class (';' comes after the last option only)";
        let class = self.word("the class of a login module, or '}'")?;
        let flag = self.word(FLAG)?.to_ascii_lowercase();
        if !["required", "requisite", "sufficient", "optional"].contains(&flag.as_str()) {
            return Err(self.error(FLAG));
        }
        let mut options = BTreeMap::new();
        while !self.take(';')? {
            let key = self.word("an option, or ';' after the last one")?;
            self.expect('=', "'=' after the name of an option")?;
            let value = self.word("a value in straight quotes")?;
            match self.expand(&value) {
                Ok(value) => drop(options.insert(key, value)),
                Err(error) => self.unset = self.unset.take().or(Some(error)),
            }
        }
        Ok(LoginModule { class, options })
    }

    /// Replaces each `${name}` by its property, as Java's `PropertyExpander` does. `${/}` is a slash.
    /// `${{...}}` and a brace that is not closed stay unchanged.
    fn expand(&self, mut rest: &str) -> Result<String, JaasError> {
        let mut expanded = String::new();
        while let Some((before, after)) = rest.split_once("${")
            && let Some((name, after)) = after.split_once('}')
        {
            expanded += before;
            expanded += &match name {
                "/" => name.to_owned(),
                _ if name.starts_with('{') => format!("${{{name}}}"),
                _ => (self.property)(name)
                    .ok_or(self.error("a property that -D has set between '${' and '}'"))?,
            };
            rest = after;
        }
        Ok(expanded + rest)
    }

    fn error(&self, expected: &'static str) -> JaasError {
        JaasError { line: self.line, expected }
    }

    fn advance(&mut self) -> Option<char> {
        let char = self.chars.next()?;
        self.line += usize::from(char == '\n' || char == '\r' && self.chars.peek() != Some(&'\n'));
        Some(char)
    }

    /// Skips spaces and comments, and returns the next character without consuming it.
    fn peek(&mut self) -> Result<Option<char>, JaasError> {
        loop {
            let mut ahead = self.chars.clone();
            match (ahead.next(), ahead.next()) {
                (Some('/'), Some('*')) => {
                    let unclosed = self.error("'*/' at the end of the comment that begins here");
                    self.chars = ahead;
                    while self.advance().ok_or(unclosed.clone())? != '*'
                        || self.chars.next_if_eq(&'/').is_none()
                    {}
                }
                (Some('/'), Some('/')) | (Some('#'), _) => {
                    while self.advance().is_some_and(|char| !"\r\n".contains(char)) {}
                }
                (Some(char), _) if char <= ' ' || char.is_whitespace() => drop(self.advance()),
                (char, _) => return Ok(char),
            }
        }
    }

    fn take(&mut self, symbol: char) -> Result<bool, JaasError> {
        self.peek()?;
        Ok(self.chars.next_if_eq(&symbol).is_some())
    }

    fn expect(&mut self, symbol: char, expected: &'static str) -> Result<(), JaasError> {
        if self.take(symbol)? { Ok(()) } else { Err(self.error(expected)) }
    }

    /// A word, bare or in quotes.
    fn word(&mut self, expected: &'static str) -> Result<String, JaasError> {
        if let Some(quote @ ('"' | '\'')) = self.peek()? {
            self.chars.next();
            return self.quoted(quote);
        }
        let is_part = |char: &char| char.is_alphanumeric() || "$_-*.".contains(*char);
        let word: String = std::iter::from_fn(|| self.chars.next_if(is_part)).collect();
        if word.is_empty() { Err(self.error(expected)) } else { Ok(word) }
    }

    fn quoted(&mut self, quote: char) -> Result<String, JaasError> {
        let mut text = String::new();
        loop {
            match self.chars.next() {
                None | Some('\r' | '\n') => return Err(self.error("the closing quote")),
                Some('\\') => text.extend(self.escaped()),
                Some(char) if char == quote => return Ok(text),
                Some(char) => text.push(char),
            }
        }
    }

    /// Parses the escape sequence after a backslash (`StreamTokenizer`).
    fn escaped(&mut self) -> Option<char> {
        Some(match self.advance()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => octal(first, &mut self.chars)?,
            other => other,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A22. Danger: a password is parsed differently than in Java, and its user is locked out.
    #[test]
    fn passwords_are_read_as_java_reads_them() {
        for (written, meant) in [
            (r#""a b;}//""#, "a b;}//"),
            (r#"'a"b'"#, "a\"b"),
            (r#""a\"\\\t\101\777\q""#, "a\"\\\tA?7q"),
            ("bare-word_1.", "bare-word_1."),
            (r#""${x}${/}$x${{y}}${""#, "X/$x${{y}}${"),
            ("/* \n **/ \"\" // c\r", ""),
        ] {
            let text = format!("Empty {{}};\r\nServer {{ a.B REQUIRED user_bob = {written}; }};");
            let jaas = Jaas::parse(&text, &|name| Some(name.to_uppercase())).expect(written);
            assert_eq!(jaas.section("Server").unwrap().users()["bob"], meant);
            assert_eq!((jaas.section("Empty"), jaas.section("server")), (None, None));
        }
    }

    #[test]
    fn errors_name_the_line_and_no_password() {
        for (text, expected) in [
            ("S {\nc required\nu=\"secret\"\n};", "line 4: expected an option, or ';'"),
            ("S {\r\nc required u=\"secret;\r\n};", "line 2: expected the closing quote"),
            ("S {\rc required u=a;\rv=secret; };", "line 3: expected required"),
            ("S { c required u=\u{201c}secret\u{201d}; };", "line 1: expected a value in straight quotes"),
            ("S { c required u=\"${secret}\"; };", "line 1: expected a property"),
            ("S { c required; }", "line 1: expected ';' after '}'"),
            ("S {};\nS {};", "line 2: expected a name that no"),
            ("\n/* secret\n", "line 2: expected '*/'"),
        ] {
            let error = Jaas::parse(text, &crate::java_property).unwrap_err().to_string();
            assert!(error.starts_with(expected) && !error.contains("secret"), "{error}");
        }
        assert!(
            !format!("{:?}", Jaas::parse("S { c required u=secret; };", &crate::java_property).unwrap())
                .contains("secret")
        );
    }
}
