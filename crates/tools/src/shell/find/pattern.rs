//! The patterns of `-name` and `-path`.
//!
//! `*` stands for any characters and `?` for one. find(1) also has sets such as `[0-9]`. Read as plain text,
//! `! -name 'keep[0-9]'` would exclude nothing, so a bracket must be escaped with a backslash.

use zkfast_client::path;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    Any,
    One,
    Literal(char),
}

const SLASH: Token = Token::Literal('/');

pub(super) struct Pattern(Vec<Token>);

impl Pattern {
    /// The pattern of `-name`. An error is the cause and the fix, as sentences.
    pub(super) fn of_name(text: &str) -> Result<Self, &'static str> {
        let pattern = Self::parse(text)?;
        match pattern.0[..] {
            [] => Err("No name is empty. Check that its variable is set."),
            [_, _, ..] if pattern.0.contains(&SLASH) => {
                Err("No name contains a slash. Use -path with the whole path.")
            }
            _ => Ok(pattern),
        }
    }

    /// The pattern of `-path`. An error is the cause and the fix, as sentences.
    pub(super) fn of_path(text: &str) -> Result<Self, &'static str> {
        let pattern = Self::parse(text)?;
        match pattern.0[..] {
            [] => Err("No path is empty. Check that its variable is set."),
            [Token::Literal(first), ..] if first != '/' => {
                Err("It is compared with the whole path. Begin it with / or with */.")
            }
            [_, .., SLASH] => Err("No path ends with a slash. Remove the slash, or add * after it."),
            _ if pattern.0.windows(2).any(|pair| pair == [SLASH, SLASH]) => {
                Err("No path has two slashes in a row. Check that its variables are set.")
            }
            _ => Ok(pattern),
        }
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let (mut tokens, mut chars) = (Vec::new(), text.chars());
        while let Some(char) = chars.next() {
            tokens.push(match char {
                '*' => Token::Any,
                '?' => Token::One,
                '[' | ']' => {
                    return Err(
                        r"Sets of characters are not supported. Use ? for any one character, or \[ and \] for brackets.",
                    );
                }
                '\\' => match chars.next() {
                    Some(escaped @ ('[' | ']' | '*' | '?' | '\\')) => Token::Literal(escaped),
                    _ => return Err(r"A backslash escapes only [, ], * and ?. Write \\ for a backslash."),
                },
                _ => Token::Literal(char),
            });
        }
        Ok(Self(tokens))
    }

    /// Whether the pattern is only `*`, perhaps after a slash.
    pub(super) fn matches_all(&self) -> bool {
        let tokens = self.0.strip_prefix(&[SLASH]).unwrap_or(&self.0);
        !tokens.is_empty() && tokens.iter().all(|token| *token == Token::Any)
    }

    /// False if the text before the first wildcard rules out every path in the subtree of `root`.
    pub(super) fn may_match_within(&self, root: &str) -> bool {
        let literal = |token: &Token| if let Token::Literal(char) = token { Some(*char) } else { None };
        let prefix = String::from_iter(self.0.iter().map_while(literal));
        let has_wildcard = prefix.chars().count() < self.0.len();
        path::relative(root, &prefix).is_some() || has_wildcard && root.starts_with(&prefix)
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        // Only the last `*` ever needs backtracking, so the time is at most the product of the lengths.
        let (mut tokens, mut chars) = (self.0.iter(), text.chars());
        let mut last_star = None;
        loop {
            match tokens.next() {
                Some(Token::Any) => last_star = Some((tokens.clone(), chars.clone())),
                token => match (token, chars.next()) {
                    (None, None) => return true,
                    (Some(Token::One), Some(_)) => {}
                    (Some(token), Some(char)) if *token == Token::Literal(char) => {}
                    _ => {
                        let Some((after_star, rest)) = &mut last_star else { return false };
                        if rest.next().is_none() {
                            return false;
                        }
                        (tokens, chars) = (after_star.clone(), rest.clone());
                    }
                },
            }
        }
    }
}
