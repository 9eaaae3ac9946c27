//! The system properties that every JVM sets by itself, except those that describe the JVM.

use std::{env, fs, os::unix::fs::MetadataExt};

/// The value that Java would give `name` in this process; `None` for those that describe a JVM, and for any other name.
pub fn java_property(name: &str) -> Option<String> {
    let constant = match name {
        "user.name" => return account_name().or_else(|| env::var("USER").ok()),
        "user.home" => return Some(env::home_dir()?.display().to_string()),
        "user.dir" => return Some(env::current_dir().ok()?.display().to_string()),
        "java.home" => return env::var("JAVA_HOME").ok(),
        "os.version" => return zkfast_procfs::sysctl("kernel/osrelease"),
        "os.name" => "Linux",
        "os.arch" if env::consts::ARCH == "x86_64" => "amd64",
        "os.arch" => env::consts::ARCH,
        "java.io.tmpdir" => "/tmp",
        "file.separator" => "/",
        "path.separator" => ":",
        "line.separator" => "\n",
        "file.encoding" => "UTF-8",
        _ => return None,
    };
    Some(constant.to_owned())
}

/// The name of this process's user id, as in Java. `$USER` may be wrong, because `sudo` and `su` can leave it
/// unchanged.
fn account_name() -> Option<String> {
    let user = fs::metadata("/proc/self").ok()?.uid().to_string();
    let accounts = fs::read_to_string("/etc/passwd").ok()?;
    let account = accounts.lines().find(|line| line.split(':').nth(2) == Some(&user))?;
    account.split(':').next().map(str::to_owned)
}
