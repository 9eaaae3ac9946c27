//! The page that lists the commands, as Apache's does.

use super::commands::COMMANDS;

/// The HTML of the links to all commands. `path` is `admin.commandURL`.
pub fn links(path: &str) -> String {
    let path = escape_attribute(path);
    let mut names: Vec<&str> =
        COMMANDS.iter().map(|command| command.names[0]).chain(["restore", "snapshot"]).collect();
    names.sort_unstable();
    names.into_iter().map(|name| format!("<a href=\"{path}/{name}\">{name}</a>\n<br/>\n")).collect()
}

/// Escapes text for an HTML attribute in double quotes.
pub(crate) fn escape_attribute(text: &str) -> String {
    text.replace('&', "&amp;").replace('"', "&quot;").replace('<', "&lt;")
}
