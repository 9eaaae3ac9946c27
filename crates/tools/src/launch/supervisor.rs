//! Finds the service manager of a server that runs in the foreground.

use zkfast_host::text::shell_word;
use zkfast_procfs::{Cgroup, Fields, command_name, read_text};

/// Explains how to `stop` or `restart` the server with this process id.
pub(super) fn advice(pid: i32, action: &str) -> String {
    let status = Fields::read(format!("/proc/{pid}/status")).unwrap_or_default();
    let parent = status.text("PPid").and_then(|parent| command_name(parent.parse().ok()?));
    let cgroups = read_text(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    match systemctl(&parent.unwrap_or_default(), &cgroups, action) {
        Some(command) => format!("systemd runs this server as process {pid}. Run: {command}"),
        None => format!(
            "this server runs in the foreground as process {pid}. Use its service manager or terminal to {action} it."
        ),
    }
}

/// The `systemctl` command for the process's unit. `None` unless its parent is systemd, because any other
/// process may be in an unrelated unit, such as `ssh.service`.
fn systemctl(parent_name: &str, cgroups: &str, action: &str) -> Option<String> {
    let mut hierarchies =
        Cgroup::parse_all(cgroups).filter(|group| group.is_version_2() || group.has("name=systemd"));
    let (slice, unit) = hierarchies.find(|group| group.path.ends_with(".service"))?.path.rsplit_once('/')?;
    let scope = if slice.contains("/user@") { " --user" } else { "" };
    (parent_name.trim() == "systemd").then(|| format!("systemctl{scope} {action} {}", shell_word(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_child_of_systemd_has_a_unit() {
        for (parent, cgroups, expected) in [
            ("systemd\n", "0::/system.slice/zkfast.service\n", Some("systemctl stop zkfast.service")),
            (
                "systemd\n",
                "2:cpu:/\n1:name=systemd:/system.slice/zk.service\n",
                Some("systemctl stop zk.service"),
            ),
            (
                "systemd\n",
                "0::/user.slice/user@7.service/zk.service\n",
                Some("systemctl --user stop zk.service"),
            ),
            ("systemd\n", "0::/user.slice/session-3.scope\n", None),
            ("bash\n", "0::/system.slice/ssh.service\n", None),
        ] {
            assert_eq!(systemctl(parent, cgroups, "stop").as_deref(), expected, "{cgroups}");
        }
    }
}
