//! A reader who types what a page says, from its first block to its last, in one shell.
//!
//! The shell has a network, mounts and processes of its own, so that ports are as printed and nothing is left behind. It stands in
//! what looks like the root of the repository after a build. Programs that would build, or change the system, are stood in
//! for: `cargo` starts what the test has built, and `sudo` installs below the site.

use super::page::{Block, Page, root};
use std::{
    fmt::Write as _,
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    process::{Command, ExitCode},
};
use support::{Ran, script, tools};

/// In the environment of this very program: the words of a command line of `loadgen`, which it then is.
const LOADGEN_WORDS: &str = "DOCS_LOADGEN_WORDS";

/// The data directory that pages name. The site has a replacement.
const SYSTEM_DATA: &str = "/var/lib/zookeeper";

/// Runs the blocks of a page. `Ok` with what was printed, `Err` with why this machine does not let a test do that.
///
/// # Panics
/// If a command fails, or prints something else than the page shows. The message begins with
/// `PAGE:LINE: exit code N`.
pub fn run(page: &Page) -> Result<String, String> {
    let site = support::directory();
    let typed = script_of(page, &page.blocks());
    let script = format!("set -e -o pipefail\nip link set lo up\necho begun\n{typed}")
        .replace(SYSTEM_DATA, &site.path().join("data").display().to_string());
    build_site(site.path(), &script);
    let path = tools::search_path();
    let dirs = ["usr/local/bin", "bin"].map(|dir| site.path().join(dir).display().to_string());
    let absent = site.path().join("absent");
    let mut command = Command::new("unshare");
    // `start` and `stop` look for the server in /proc.
    command.args(["--map-root-user", "--net", "--pid", "--mount-proc", "--fork", "--kill-child", "bash"]);
    command.arg(site.path().join("script")).current_dir(site.path().join("checkout"));
    command.env("PATH", format!("{}:{path}:{}", dirs.join(":"), absent.display())).env("SITE", site.path());
    let Ran { code, out, err } = script::run(&mut command);
    if !out.starts_with("begun\n") {
        return Err(err);
    }
    let place = out.lines().rev().find_map(|line| line.strip_prefix("== ")).unwrap_or(&page.path);
    let printed = fs::read_to_string(site.path().join("printed")).unwrap_or_default();
    assert!(code == 0, "{place}: exit code {code}\n{out}{printed}\n{err}");
    Ok(out)
}

/// What the reader types for these blocks of a page.
pub fn script_of(page: &Page, blocks: &[Block]) -> String {
    let mut script = String::new();
    for (index, block) in blocks.iter().enumerate().filter(|(_, block)| block.is_run()) {
        let text = match block.language {
            "python" => format!("python3 - <<'PYTHON'\n{}PYTHON\n", block.text),
            _ => block.text.to_owned(),
        };
        let server = match block.mark {
            Some("serves") => Some(text.as_str()),
            Some("beside a server") => Some("\"$SITE/zkfast\"\n"),
            Some("beside Kafka") => {
                script += KAFKA;
                None
            }
            Some("beside Keeper") => {
                script += "read -r _ < <(python3 tests/support/mock_keeper.py 9181)\nexport ZKFAST_LOGIN=carol:pw\n";
                None
            }
            Some("beside two hosts") => {
                let cfg = page
                    .blocks()
                    .into_iter()
                    .find(|block| block.language == "properties")
                    .expect("a zoo.cfg");
                script += &format!("cat > zoo.cfg <<'END'\n{}END\n{TWO_HOSTS}", cfg.text);
                None
            }
            None => None,
            Some(other) => panic!("{}:{}: the mark {other:?} is unknown", page.path, block.line),
        };
        writeln!(script, "echo '== {}:{}'", page.path, block.line).expect("a String takes everything");
        if let Some(server) = server {
            script += &format!("serve() {{\n{server}}}\n{SERVE}");
        }
        if let Some(shown) = blocks.get(index + 1).filter(|next| next.mark == Some("output")) {
            script += &with_comparison(&text, &page.path, shown);
        } else if server != Some(&text) {
            script += &text;
        }
    }
    script
}

/// Runs `commands`, and fails at the line of `shown` unless they print exactly its text.
fn with_comparison(commands: &str, path: &str, shown: &Block) -> String {
    let Block { line, text, .. } = shown;
    let printed = "\"$SITE/printed\"";
    format!(
        "{{\n{commands}}} > {printed} 2>&1\n\
         echo '== {path}:{line}'\n\
         diff -u - {printed} <<'SHOWN'\n{text}SHOWN\n\
         rm {printed}\n"
    )
}

/// Leaves a server behind that answers; ends the script if the server ends.
const SERVE: &str = r#"serve &
until "$SITE/zkfast" status "$SITE/2181.cfg" > /dev/null 2>&1; do
    jobs %% > /dev/null
    sleep 0.05
done
"#;

/// The settings of `zookeeper-server-start.sh`, on a port that the rest of the page does not use.
const KAFKA: &str = r#"mkdir config
printf '%s\n' "dataDir=$SITE/kafka" clientPort=2182 maxClientCnxns=0 admin.enableServer=false > config/zookeeper.properties
echo 'Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_kafka="secret"; };' > config/jaas.conf
export KAFKA_OPTS="-Djava.security.auth.login.config=$PWD/config/jaas.conf -Dzookeeper.sessionRequireClientSASLAuth=true"
"#;

/// The second and the third host are addresses of this one, and serve.
const TWO_HOSTS: &str = r#"for id in 1 2 3; do echo "127.0.0.$id localhost zoo$id.example.org"; done > "$SITE/hosts"
mount --bind "$SITE/hosts" /etc/hosts
for id in 2 3; do
    mkdir $id && echo $id > $id/myid
    sed "s|^dataDir=.*|dataDir=$id|; s|2181|218$id|" zoo.cfg > $id.cfg
    zkfast start $id.cfg
done
until zkfast status 3.cfg > /dev/null 2>&1; do sleep 0.05; done
"#;

/// Lays out the place in which a page is followed.
fn build_site(site: &Path, script: &str) {
    let zkfast = support::program();
    for dir in ["bin", "absent", "usr/local/bin", "checkout/target/release"] {
        fs::create_dir_all(site.join(dir)).expect("a directory");
    }
    let link = |to: &Path, name: &str| symlink(to, site.join(name)).expect("a link");
    link(zkfast.as_ref(), "zkfast");
    link(zkfast.as_ref(), "checkout/target/release/zkfast");
    for name in ["examples", "tests"] {
        link(&root().join(name), &format!("checkout/{name}"));
    }
    if !script.contains("install target/release/zkfast") {
        link(zkfast.as_ref(), "usr/local/bin/zkfast");
    }
    fs::write(site.join("script"), script).expect("the script");
    fs::write(site.join("2181.cfg"), "dataDir=none\nclientPort=2181\n").expect("a configuration");
    let program = |name: &str, text: &str| {
        let path = site.join(name);
        fs::write(&path, text).expect("a program");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("a mode");
    };
    program("bin/cargo", CARGO);
    program("bin/sudo", SUDO);
    program("absent/nc", NC);
    program("bin/python3", &format!("#!/bin/sh\nexec '{}' \"$@\"\n", script::python().display()));
    program("checkout/target/release/loadgen", &loadgen_script());
}

/// A shell script that runs this test program as `loadgen`.
pub fn loadgen_script() -> String {
    let this = std::env::current_exe().expect("this program");
    format!(
        "#!/bin/bash\nexport {LOADGEN_WORDS}=\"$(printf '%s\\n' \"$@\")\"\nexec '{}' --exact docs::session::loadgen --nocapture\n",
        this.display()
    )
}

/// Starts what the test has built.
const CARGO: &str = r#"#!/bin/sh
built="$SITE/checkout/target/release"
case "$*" in
    "build --release"*) ;;
    "run --release") exec "$built/zkfast" ;;
    "run --release -p loadgen -- "*) shift 5; exec "$built/loadgen" "$@" ;;
    "run --release -- "*) shift 3; exec "$built/zkfast" "$@" ;;
    *) echo "cargo $*: mark this block as long" >&2; exit 1 ;;
esac
"#;

/// Leaves the system as it is. The site has one user.
const SUDO: &str = r#"#!/bin/bash
if [ "$1" = -u ]; then shift 2; fi
exec "${@/#\/usr\/local\//$SITE/usr/local/}"
"#;

/// For machines without netcat.
const NC: &str = r#"#!/bin/bash
exec 3<> "/dev/tcp/$1/$2"
cat >&3
cat <&3
"#;

/// Is `loadgen` where the environment says so: the program itself is another package's, and may not be built.
/// As an ordinary test, it checks that the options of `loadgen` are consistent.
#[test]
fn loadgen() {
    use clap::{CommandFactory, Parser};
    let Ok(words) = std::env::var(LOADGEN_WORDS) else {
        return loadgen::args::Invocation::command().debug_assert();
    };
    let mut line = loadgen::args::Invocation::parse_from(std::iter::once("loadgen").chain(words.lines()));
    // A debug server on a busy machine may need the whole run for the backlog of a warm-up, and so answer no measured request.
    line.run.warmup = std::time::Duration::ZERO;
    // Its backlog may also need longer than the default, and an unanswered request fails it.
    line.run.drain = std::time::Duration::from_mins(5);
    let code = match loadgen::command::invoke(line) {
        Ok(code) if code == ExitCode::SUCCESS => 0,
        Ok(_) => 1,
        Err(error) => {
            eprintln!("loadgen: {error:#}");
            2
        }
    };
    std::process::exit(code);
}
