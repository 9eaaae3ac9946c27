//! The command `find`, which prints or deletes the nodes that pass its tests.

mod age;
mod conditions;
mod delete;
mod parents;
mod pattern;

use super::{
    confirmation,
    error::{CommandError, CommandResult},
    signals,
    state::Shell,
    subtree::for_each_node,
    syntax::Invocation,
};
use conditions::FindConditions;
use delete::Deletion;
use std::io::{self, IsTerminal};
use zkfast_client::WalkOptions;

pub(super) const OPTIONS_HELP: &str = "
 -path pattern       The whole path matches; * also stands for slashes. In patterns, write \\[ and \\] for brackets
 -mtime n, -mmin n   Data last written n days or minutes ago; with + before n, longer ago; with -, more recently
 -ctime n, -cmin n   The same for the creation, which no write renews
 -leaf               Has no children, but may have data
 -empty              The same, but refused with -delete
 -size n[c|k|M]      Has n blocks of 512 bytes, or bytes, KiB or MiB of data, rounded up; also with + or -
 -mindepth depth     Is at least this many levels below the path
 ! test              Does not pass the test
 -delete             Delete the matches, except ephemeral nodes, and print those that were deleted";

pub(super) fn run(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let conditions = FindConditions::parse(invocation)?;
    let root = conditions.root.unwrap_or("/");
    let depth_max = invocation.number("maxdepth", "an unsigned")?;
    let options = WalkOptions { data: conditions.need_data(), depth_max, ..WalkOptions::default() };
    if !invocation.has("delete") {
        return for_each_node(shell, root, options, |shell, visit, node| {
            match conditions.pass(visit, node) {
                true => shell.output.print_match(&visit.path, node.map(|node| &node.stat)),
                false => Ok(()),
            }
        });
    }
    if conditions.root.is_none() {
        return Err(CommandError::invalid("With -delete, name the path to search."));
    }
    if conditions.pass_all() {
        let warning =
            format!("Warning: no test excludes a node, so this can delete more in {root} than you mean to.");
        if io::stdin().is_terminal() {
            let prompt = format!("{warning}\nType 'yes' to delete on {}:", shell.server_text);
            confirmation::ask(shell, &prompt, "The deletion")?;
        } else {
            shell.output.note(&warning);
        }
    }
    let walk = |shell: &mut Shell, deletion: &mut Deletion| {
        for_each_node(shell, root, options.clone(), |shell, visit, node| {
            let matched = node.filter(|_| conditions.pass(visit, node));
            deletion.visit(shell, visit, matched.map(|node| node.stat))
        })
    };
    signals::deferred(shell, |shell| {
        let mut deletion = Deletion::begin(shell, root)?;
        if let Some(old_until_ms) = conditions.old_until_ms() {
            deletion.spare_young_nodes(shell, root, depth_max, old_until_ms)?;
        }
        deletion.run(shell, walk)
    })
}
