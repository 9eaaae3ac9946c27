//! The lines of `surface.txt` as the code has them: from a table if it is public, and otherwise from its
//! source text.

use super::{
    files,
    source::{Sources, before, is_constant, literals},
};
use clap::{Arg, Command, CommandFactory};
use std::{collections::BTreeSet, fmt::Display, fs};
use zkfast::{metrics::four_letter::Word, runtime::audit::Audited};
use zkfast_config::keys;
use zkfast_wire::{OpCode, keeper};

#[derive(Default)]
struct Surface(BTreeSet<String>);

pub fn all() -> BTreeSet<String> {
    let (sources, mut surface) = (Sources::read(), Surface::default());
    for mut program in [zkfast_tools::arguments::CommandLine::command(), loadgen::args::Invocation::command()]
    {
        program.build();
        surface.add("command", [program.get_name()]);
        surface.add_command(&program, program.get_name());
    }
    surface.add_words_before_clap(&sources);
    surface.add_shell(&sources);
    surface.add_container();
    surface.add_variables(&sources);
    surface.add_http(&sources);
    surface.add_protocols(&sources);
    surface.add("file", files::all(&sources));
    surface.add("four-letter", Word::ALL.iter().map(|word| word.text()));
    surface.add("key", keys::all().map(|(name, ..)| name));
    surface.0
}

impl Surface {
    fn add(&mut self, kind: &str, names: impl IntoIterator<Item = impl Display>) {
        self.0.extend(names.into_iter().map(|name| format!("{kind} {name}")));
    }

    /// The options and subcommands of `command`, hidden ones included.
    fn add_command(&mut self, command: &Command, path: &str) {
        let flag = format!("flag {path}");
        for option in command.get_arguments().filter(|option| option.get_id().as_str() != "help") {
            let longs = option.get_long().into_iter().chain(option.get_all_aliases().unwrap_or_default());
            let shorts =
                option.get_short().into_iter().chain(option.get_all_short_aliases().unwrap_or_default());
            self.add(&flag, longs.map(|long| format!("--{long}")));
            self.add(&flag, shorts.map(|short| format!("-{short}")));
        }
        // Such as `zkfast ensemble start`.
        for word in command.get_positionals().flat_map(Arg::get_possible_values) {
            self.add(&format!("command {path}"), word.get_name_and_aliases());
        }
        for below in command.get_subcommands() {
            let name = below.get_name();
            self.add(&format!("command {path}"), below.get_all_aliases().chain([name]));
            // The subcommands of `help` repeat all others.
            if name != "help" {
                self.add_command(below, &format!("{path} {name}"));
            }
        }
    }

    /// The program names and arguments that zkfast handles before clap parses the command line.
    fn add_words_before_clap(&mut self, sources: &Sources) {
        let scripts = sources.strings("fn named(program: &Path)");
        for script in scripts.iter().filter(|name| *name != ".sh") {
            self.add("program", [script.clone(), format!("{script}.sh")]);
        }
        self.add("command zkfast", sources.constant("the command line", "scripts::MAIN_CLASS"));
        self.add("flag zkfast", sources.strings("match words.next()?.to_str()? {"));
        let undo = sources.block("fn with_long_undo_options(").text;
        let is_option = |word: &&str| word.starts_with('-') && !word.contains('{');
        self.add("flag zkfast undo", literals(&undo).into_iter().filter(is_option));
    }

    fn add_shell(&mut self, sources: &Sources) {
        // The shell's own options take one or two hyphens.
        let arms = sources.block("match name.trim_start_matches('-') {").text;
        let patterns = arms.lines().filter(|line| line.trim_start().starts_with(['"', '|']));
        let options = patterns.flat_map(|line| literals(before(before(line, " =>"), " if ")));
        for option in options.filter(|option| !option.is_empty()) {
            self.add("flag zkfast cli", [format!("-{option}"), format!("--{option}")]);
        }
        let table = format!("\n{}", sources.block("&[ShellCommand] = &[").text);
        for row in table.split("\n    command(").skip(1) {
            let name = literals(row)[0];
            let options = row.split(".takes(").skip(1).flat_map(|rest| literals(before(rest, "]")));
            let options = options.map(|option| format!("-{}", option.trim_end_matches(':')));
            self.add("command zkfast cli", [name]);
            self.add(&format!("flag zkfast cli {name}"), options);
        }
    }

    /// The scripts in the image, the links to its entry point, and the commands that the entry point
    /// replaces.
    fn add_container(&mut self) {
        let folder = support::repository().join("packaging/container");
        let read = |name: &str| fs::read_to_string(folder.join(name)).expect(name);
        let (dockerfile, script) = (read("Dockerfile"), read("docker-entrypoint.sh"));
        let installs = |line: &&str| {
            line.starts_with("COPY packaging/") || line.contains("ln -s /docker-entrypoint.sh ")
        };
        let lines = dockerfile.lines().filter(installs);
        self.add("program", lines.filter_map(|line| line.split(' ').rfind(|word| word.starts_with('/'))));
        let lines = script.lines().filter(|line| !line.starts_with('#'));
        let words = lines.flat_map(|line| line.split([' ', '=', ')', '"']));
        self.add("program", words.filter(|word| word.starts_with('/')));
    }

    /// The variables in the images' tables, zkfast's own, and those of Apache's scripts, such as `ZOOCFGDIR`.
    fn add_variables(&mut self, sources: &Sources) {
        for file in &sources.0 {
            let is_table = file.text.contains("&[VariableRow] =");
            let is_variable = |name: &&str| {
                let is_apaches =
                    (name.starts_with("ZOO") && !name.contains('_')) || name.ends_with("JVMFLAGS");
                is_constant(name) && (is_table || is_apaches || name.starts_with("ZKFAST_"))
            };
            self.add("variable", literals(&file.text).into_iter().filter(is_variable));
        }
    }

    fn add_http(&mut self, sources: &Sources) {
        let commands =
            ["&[Command] = commands! {", "const OWN_HANDLERS:"].map(|head| sources.strings(head)).concat();
        self.add("admin-command", commands.iter().filter(|name| !name.is_empty()));
        // This name is no string in its table.
        self.add("admin-command", [Audited::ShedConnections.name()]);
        self.add("route", sources.strings("const PAGES:"));
        // Any other path in the AdminServer, such as the console's page.
        let files = sources.0.iter().filter(|file| file.path.starts_with("src/admin/"));
        let strings = files.flat_map(|file| literals(&file.text));
        self.add("route", strings.filter(|text| text.starts_with('/') && !text.contains(['{', ' '])));
    }

    /// Apache's operations and packets are listed too, because an extension could be added among them.
    fn add_protocols(&mut self, sources: &Sources) {
        self.add("protocol operation", OpCode::ALL.iter().map(|op| format!("{op:?} = {}", op.to_i32())));
        self.add("protocol keeper-feature", keeper::Features::NAMES);
        self.add("protocol keeper-number", keeper::OPERATION_NUMBERS);
        let operations = sources.variants("pub enum Extension {");
        self.add("protocol keeper-operation", operations.iter().filter(|name| *name != "None"));
        self.add("protocol packet", sources.variants("pub enum Packet {"));
        self.add("protocol extension-packet", sources.variants("pub enum PeerExtension {"));
        self.add("protocol election-remark", sources.variants("pub enum Remark {"));
        let announcement = &sources.file_with("const ACCEPTS_PROBES:").text;
        self.add("protocol election-announcement", literals(before(announcement, "fn append")));
        let lines = sources.file_with("struct Capabilities(").text.lines();
        let flags = lines.filter_map(|line| line.split_once("const ")?.1.split_once(": Self = "));
        let flags = flags.filter(|(name, _)| *name != "NONE");
        let flags =
            flags.map(|(name, bit)| format!("{name} = {}", before(bit.trim_start_matches("Self("), ");")));
        self.add("protocol capability", flags);
        // zkfast's own client operations are Apache's with a reserved path or ACL scheme.
        let files = sources.0.iter().filter(|file| file.path.starts_with("crates/wire/"));
        let values = files.flat_map(|file| file.text.split(": &str =").skip(1));
        let strings = values.flat_map(|rest| literals(before(rest, ";\n")));
        self.add("protocol string", strings.filter(|text| !text.contains(' ')));
    }
}
