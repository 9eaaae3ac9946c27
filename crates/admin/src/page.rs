//! The page that lists the commands, as Apache's does.

use super::commands::{BACKUPS, COMMANDS};

/// Links to all commands, which stand below `path`.
pub fn links(path: &str) -> String {
    let path = path.replace('&', "&amp;").replace('"', "&quot;").replace('<', "&lt;");
    let mut names: Vec<&str> = COMMANDS.iter().map(|command| command.names[0]).chain(BACKUPS).collect();
    names.sort_unstable();
    names.into_iter().map(|name| format!("<a href=\"{path}/{name}\">{name}</a>\n<br/>\n")).collect()
}
