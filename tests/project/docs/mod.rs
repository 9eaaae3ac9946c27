//! What README and the pages under `docs/` say is so: their commands are run as they are printed, their tables have what the
//! code has, and their links lead somewhere.
//!
//! `page` says how a block is marked that needs more than a shell. `tests/interop/examples` runs the programs of `examples/`, and
//! `tests/ensemble/membership/guide.rs` the guide to an ensemble.

mod commands;
mod compare;
mod generated;
mod long;
mod migration;
mod page;
mod reasons;
mod references;
mod runbooks;
mod session;
mod tables;

use page::{Block, Page, root};
use std::fs;

const README: &str = "README.md";
const TUNING: &str = "tuning.md";
const MIGRATION: &str = "docs/migration.md";

/// The pages whose commands are run.
fn pages() -> Vec<Page> {
    let mut paths = page::files("docs");
    paths.retain(|path| path.ends_with(".md"));
    paths.splice(0..0, [README, TUNING, "CONTRIBUTING.md", "loadgen/README.md"].map(String::from));
    paths.iter().map(|path| Page::read(path)).collect()
}

/// Danger: whoever types what a page says gets an error.
#[test]
#[ignore = "needs curl, iproute2, java, kazoo, namespaces, openssl, procps"]
fn commands_do_what_the_pages_say() {
    let pages = pages();
    let is_run = |page: &&Page| page.path != MIGRATION && page.blocks().iter().any(Block::is_run);
    std::thread::scope(|scope| {
        for page in pages.iter().filter(is_run) {
            scope.spawn(|| follow(page));
        }
    });
}

fn follow(page: &Page) {
    match session::run(page) {
        Ok(out) => println!("{}:\n{out}", page.path),
        Err(why) => support::skip::because(format!("no network namespace can be made: {why}")),
    }
}

/// Danger: a newcomer's first command greets them with a warning, because their machine is small.
#[test]
#[ignore = "needs iproute2, kazoo, namespaces"]
fn first_command_starts_without_a_warning() {
    let readme = Page::read(README);
    let command = readme.blocks()[0].text.trim_end();
    let cpu = zkfast_config::cpus::allowed_cpus()[0];
    let text = format!(
        "```sh\n\
         taskset -c {cpu} {command} > log 2>&1 &\n\
         until grep -q 'serving on' log; do jobs %% > /dev/null; sleep 0.05; done\n\
         cat log\n\
         ```\n"
    );
    let log = match session::run(&Page::new(README, &text)) {
        Ok(log) => log,
        Err(why) => return support::skip::because(format!("no network namespace can be made: {why}")),
    };
    let start = log.lines().take_while(|line| !line.contains("serving on"));
    // Other tests can make the disk slow, which deserves its warning.
    let mut lines = start.filter(|line| !line.contains("fsync"));
    assert!(!lines.any(|line| line.contains(" WARN ") || line.contains(" ERROR ")), "{log}");
}

/// Asserts that following a page of this text fails, with `reason` as the first line of the message.
fn assert_page_fails(text: &str, reason: &str) {
    let page = Page::new("page.md", text);
    match std::panic::catch_unwind(|| session::run(&page)) {
        Ok(Ok(out)) => panic!("the page ran to its end:\n{out}"),
        Ok(Err(why)) => support::skip::because(format!("no network namespace can be made: {why}")),
        Err(payload) => {
            let message = payload.downcast_ref::<String>().expect("a formatted message");
            assert_eq!(message.lines().next(), Some(reason), "{message}");
        }
    }
}

/// Danger: the pages are followed, and nobody looks at what comes of it.
#[test]
#[ignore = "needs iproute2, kazoo, namespaces"]
fn a_command_that_fails_is_noticed() {
    let text = "```sh\ntrue\n```\n\n```sh\n(exit 7)\ntrue\n```\n\n```sh\ntrue\n```\n";
    assert_page_fails(text, "page.md:5: exit code 7");
}

/// Danger: a page shows output that the command no longer prints.
#[test]
#[ignore = "needs iproute2, kazoo, namespaces"]
fn output_that_differs_is_noticed() {
    let example = |shown| format!("```sh\necho a; echo b >&2\n```\n<!-- output -->\n```text\n{shown}\n```\n");
    assert_page_fails(&[example("a\nb"), example("a\nc")].concat(), "page.md:13: exit code 1");
}

/// Danger: a command is printed where no test finds it.
#[test]
fn no_command_is_left_out() {
    for page in pages() {
        // Spans are read line by line, so a command that continues in the next line would not be checked.
        for (line, text) in page.prose() {
            let has_open_span = !text.matches('`').count().is_multiple_of(2);
            assert!(!has_open_span, "{}:{line}: a code span continues in the next line", page.path);
        }
        for Block { language, line, .. } in page.blocks() {
            let is_known = ["sh", "python", "", "text", "properties", "yaml"].contains(&language);
            assert!(is_known, "{}:{line}: nobody runs {language}", page.path);
        }
        for block in page.blocks().iter().filter(|block| block.mark == Some("starts these tests")) {
            let commands = ["cargo test", "tests/run", "tests/applications/run"];
            let starts_tests = block.text.lines().all(|line| commands.iter().any(|name| line.contains(name)));
            assert!(starts_tests, "{}:{}", page.path, block.line);
        }
    }
}

/// Danger: a long command names a test or an option that is gone.
#[test]
fn what_commands_name_exists() {
    let mut wrong = Vec::new();
    for page in pages() {
        let blocks = page.blocks().into_iter().filter(|block| block.language == "sh");
        let lines = blocks.flat_map(|block| {
            block.text.lines().enumerate().map(move |(index, line)| (block.line + index + 1, line))
        });
        for (number, text) in lines.chain(page.code_spans()) {
            wrong.extend(commands::wrong(text).map(|why| format!("{}:{number}: {why}", page.path)));
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// Danger: a link into nothing, as after a page was divided.
#[test]
fn links_lead_somewhere() {
    let mut pages = pages();
    pages.extend(["ARCHITECTURE.md", "SECURITY.md", "crates/zab/PROTOCOL.md"].map(Page::read));
    let mut wrong = Vec::new();
    for page in &pages {
        for (number, link) in page.links().filter(|(_, link)| !link.contains("://")) {
            let (file, section) = link.split_once('#').unwrap_or((link, ""));
            let from = root().join(&page.path);
            let target = if file.is_empty() { from } else { from.with_file_name("").join(file) };
            let has_section = || {
                let text = fs::read_to_string(&target).unwrap_or_default();
                Page::new(link, &text).anchors().contains(section)
            };
            if !target.exists() || (!section.is_empty() && !has_section()) {
                wrong.push(format!("{}:{number}: {link}", page.path));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}
