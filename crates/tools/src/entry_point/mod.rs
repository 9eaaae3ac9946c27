//! The entry point of the container image. `zkfast_host::container` translates the container's environment
//! variables into zoo.cfg, `myid` and a JAAS file. This module writes those files, drops root, and then
//! executes the container's command.

mod account;
mod root_acl;

use account::ServerAccount;
use std::{
    env,
    ffi::OsString,
    fs::{self, Permissions},
    io::{self, Write},
    iter,
    os::unix::{fs::PermissionsExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};
use zkfast_config::{Environment, sasl::JAAS_KEY};
use zkfast_host::container::{self, Translation};
use zkfast_host::launch::program::this_program;
use zkfast_host::text::{printable, shell_word};
use zkfast_storage::private;

/// The first argument with which `docker-entrypoint.sh` calls the program.
const ARGUMENT: &str = "--entry-point";

/// The exit code if the files or the user cannot be set up.
const SETUP_FAILED: u8 = 2;
/// The kernel's limit on a chain of symbolic links.
const LINKS_MAX: usize = 40;

/// The mode of a file without secrets, which the tools read under any user.
const PUBLIC_MODE: u32 = 0o666;

/// Acts as the entry point if the program's arguments ask for that.
pub fn run_if_called() -> Option<ExitCode> {
    let mut words = env::args_os().skip(1);
    let outcome = match words.next()?.to_str()? {
        ARGUMENT => enter(&words.collect::<Vec<_>>()),
        root_acl::ARGUMENT => translate().and_then(|found| root_acl::restrict(&found, warn)).map(|()| 0),
        _ => return None,
    };
    Some(ExitCode::from(outcome.inspect_err(|message| print(message)).unwrap_or(SETUP_FAILED)))
}

fn print(text: &str) {
    eprintln!("docker-entrypoint.sh: {}", printable(text));
}

fn warn(text: &str) {
    print(&format!("warning: {text}"));
}

fn translate() -> Result<Translation, String> {
    let process = Environment::of_process();
    let file = process.path("ZOO_CONF_DIR").unwrap_or_default().join("zoo.cfg");
    let translation = container::translate(&process.with_files_beside(&file));
    translation.ok_or("ZOO_CONF_DIR and ZOO_DATA_DIR must not be empty.".to_owned())
}

/// Prepares the files, and replaces this process with the command in `words`. If that command cannot
/// be executed, returns a shell's exit code.
fn enter(words: &[OsString]) -> Result<u8, String> {
    let translation = translate()?;
    // Scripts call the entry point without a command to have the files written.
    let program = words.first().map_or(Path::new("true"), Path::new);
    let may_start_server = words
        .iter()
        .map(|word| word.to_string_lossy())
        .any(|word| word.contains("zkServer.sh") || word.contains("zkfast"));
    let remarks = &translation.remarks;
    remarks.notices.iter().filter(|_| may_start_server).for_each(|text| print(text));
    remarks.warnings.iter().for_each(|text| warn(text));
    if let Some((last, others)) = remarks.refusals.split_last() {
        others.iter().for_each(|text| print(text));
        return Err(last.clone());
    }

    let directories = &translation.directories;
    if directories.image_owner.is_some() {
        for dir in [&directories.data, &directories.logs] {
            fs::create_dir_all(dir).map_err(|error| cannot_write(dir, &error))?;
        }
    }
    let jaas_file = write_logins(&translation)?;
    let marker = root_acl::marker(&translation);
    if let Some(marker) = marker.as_deref().filter(|_| directories.is_empty) {
        write_if_missing(marker, "", PUBLIC_MODE)?;
    }
    if may_start_server && marker.is_some_and(|marker| marker.exists()) {
        let spawned = this_program().arg(root_acl::ARGUMENT).spawn();
        spawned.map_err(|error| format!("cannot start the process that restricts /: {error}"))?;
    }
    if let Some(account) = ServerAccount::for_program(program, directories)? {
        account.chown_files(&translation, jaas_file.as_deref());
        account.drop_privileges()?;
    }
    if let Some(created) = write_if_missing(&translation.file, &translation.zoo_cfg(), private::FILE_MODE)? {
        ServerAccount::give_to_later_server(&created, directories);
    }
    write_if_missing(&directories.data.join("myid"), &format!("{}\n", translation.server_id), PUBLIC_MODE)?;

    let error = Command::new(program).args(words.iter().skip(1)).envs(variables(&translation)).exec();
    print(&format!("cannot run {}: {error}", program.display()));
    Ok(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
}

/// The variables that the command gets in addition to the container's.
fn variables(translation: &Translation) -> Vec<(&'static str, OsString)> {
    let mut variables = vec![
        ("ZKFAST_DEFAULT_FLAGS", translation.default_flags().into()),
        ("ZOO_DATA_DIR", translation.directories.data.clone().into()),
        ("ZOO_DATA_LOG_DIR", translation.directories.logs.clone().into()),
    ];
    if let Some(level) = translation.log_level.as_ref().filter(|_| env::var_os("ZKFAST_LOG").is_none()) {
        variables.push(("ZKFAST_LOG", level.into()));
    }
    variables
}

/// Rewrites the JAAS file if a password has changed. Returns its path, unless the user has mounted it.
fn write_logins(translation: &Translation) -> Result<Option<PathBuf>, String> {
    let Translation { logins, jaas_file, is_jaas_file_mounted, .. } = translation;
    if logins.jaas.is_empty() {
        return Ok(None);
    }
    // Only tools that run without the variables need this file, so the directory may be read-only.
    let flag = format!("-D{JAAS_KEY}={}", jaas_file.display());
    let header = "# zkfast wrote this file so that its tools log in. Remove it when you turn SASL off.";
    let script = format!("{header}\nCLIENT_JVMFLAGS={}\" $CLIENT_JVMFLAGS\"\n", shell_word(&flag));
    let _ = write_if_missing(&jaas_file.with_file_name("java.env"), &script, PUBLIC_MODE);
    if *is_jaas_file_mounted {
        return Ok(None);
    }
    if !fs::read_to_string(jaas_file).is_ok_and(|text| text == logins.jaas) {
        write(jaas_file, &logins.jaas, 0o600)?;
    }
    Ok(Some(jaas_file.clone()))
}

/// Creates the file unless it exists, and returns its path if it is new. As with a shell's redirection, a
/// dangling link gets its target created.
fn write_if_missing(path: &Path, text: &str, mode: u32) -> Result<Option<PathBuf>, String> {
    let follow = |link: &PathBuf| Some(link.with_file_name(fs::read_link(link).ok()?));
    let target = iter::successors(Some(path.to_owned()), follow).take(LINKS_MAX).last().unwrap_or_default();
    match target.symlink_metadata() {
        Ok(found) if found.is_file() => Ok(None),
        Ok(_) => Err(format!("{} is not a regular file. Mount a file there, or remove it.", path.display())),
        Err(_) => write(&target, text, mode).map(|()| Some(target)),
    }
}

/// Writes a file atomically, because the next start would keep a partial one. The umask applies to `mode`.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), String> {
    let attempt = || -> io::Result<()> {
        let mut builder = tempfile::Builder::new();
        let mut file =
            builder.permissions(Permissions::from_mode(mode)).tempfile_in(path.with_file_name(""))?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    };
    attempt().map_err(|error| cannot_write(path, &error))
}

fn cannot_write(path: &Path, error: &io::Error) -> String {
    format!(
        "cannot write {} as user {}: {}. Mount a directory that this user may write, or mount the file.",
        path.display(),
        rustix::process::geteuid().as_raw(),
        error.kind()
    )
}
