//! Checks that io_uring is available, and explains how to enable it otherwise.

use crate::metrics::environment::kernel;
use io_uring::{IoUring, Probe, opcode};
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io;
use zkfast_config::{StartError, limits, log_writes::LogWay};

/// The log writer to use: the `wanted` one, unless that is io_uring and no ring can be created. Then it
/// warns, and falls back to threads.
pub(super) fn usable_way(wanted: LogWay) -> LogWay {
    if wanted == LogWay::Ring
        && let Err(error) = check_memlock(raise_to_hard(Resource::Memlock)).and_then(|()| io_uring_works())
    {
        log::warn!("txnLogWriter=io_uring has no effect; threads write the log, just as safely: {error}");
        return LogWay::Threads;
    }
    wanted
}

/// Raises the soft limit to the hard limit, if the kernel allows it. Returns the resulting soft limit.
pub(super) fn raise_to_hard(resource: Resource) -> u64 {
    let limit = getrlimit(resource);
    if limit.current != limit.maximum {
        // A refusal leaves the old limit, which is what the caller checks.
        let _ = setrlimit(resource, Rlimit { current: limit.maximum, maximum: limit.maximum });
    }
    getrlimit(resource).current.unwrap_or(u64::MAX)
}

fn check_memlock(bytes: u64) -> Result<(), StartError> {
    if bytes >= limits::MEMLOCK_BYTES_MIN {
        return Ok(());
    }
    Err(StartError::new(
        format!(
            "only {} KiB of memory may be locked (RLIMIT_MEMLOCK), io_uring needs {} KiB",
            bytes / 1024,
            limits::MEMLOCK_BYTES_MIN / 1024
        ),
        "Remove txnLogWriter=io_uring, and threads write the log; or raise the hard limit: ulimit -l 8192 in the shell, \
         LimitMEMLOCK=8M in a systemd unit, --ulimit memlock=8388608 for a container.",
    ))
}

/// Opens a small ring, and probes the operations that the log needs.
fn io_uring_works() -> Result<(), StartError> {
    let release = kernel("osrelease");
    let ring = zkfast_storage::ring::check_seccomp()
        .and_then(|()| IoUring::new(8))
        .map_err(|error| explain_io_uring(&error, &kernel("io_uring_disabled"), &release))?;
    let mut probe = Probe::new();
    let is_supported = ring.submitter().register_probe(&mut probe).is_ok()
        && [opcode::Write::CODE, opcode::WriteFixed::CODE, opcode::Fsync::CODE]
            .iter()
            .all(|code| probe.is_supported(*code));
    if is_supported { Ok(()) } else { Err(kernel_too_old(&release)) }
}

fn kernel_too_old(release: &str) -> StartError {
    StartError::new(
        format!("this kernel ({release}) lacks io_uring operations that zkfast needs"),
        "Use Linux 5.8 or newer; on 5.8 and newer a sandbox such as gVisor may be in the way.",
    )
}

/// Explains why a ring cannot be created. `disabled` is the value of kernel.io_uring_disabled, empty before Linux 6.6.
fn explain_io_uring(error: &io::Error, disabled: &str, release: &str) -> StartError {
    let seccomp_fix = "Remove txnLogWriter=io_uring, and threads write the log; or allow io_uring_setup, io_uring_enter and io_uring_register in its seccomp profile (Docker: \
                   --security-opt seccomp=<profile>, or unconfined to try; systemd: SystemCallFilter=).";
    match Errno::from_io_error(error) {
        Some(Errno::PERM | Errno::ACCESS) if matches!(disabled, "1" | "2") => StartError::new(
            format!("io_uring is switched off on this machine (kernel.io_uring_disabled is {disabled})"),
            "Remove txnLogWriter=io_uring, and threads write the log; or switch it on: sysctl -w kernel.io_uring_disabled=0 (or 1 with kernel.io_uring_group set to a group of \
             this user).",
        ),
        Some(Errno::PERM | Errno::ACCESS) => StartError::new(
            "io_uring is forbidden to this process, most likely by seccomp in a container",
            seccomp_fix,
        ),
        Some(Errno::NOSYS) if older_than(release, 5, 8) => kernel_too_old(release),
        Some(Errno::NOSYS) => StartError::new(
            format!("io_uring is not there, though Linux {release} should have it: a sandbox hides it"),
            seccomp_fix,
        ),
        Some(Errno::NOMEM) => StartError::new(
            "no locked memory is left for io_uring",
            "Raise the limit (ulimit -l, or LimitMEMLOCK= of its service), or stop other users of io_uring of this \
             account.",
        ),
        _ => StartError::new(
            format!("io_uring does not work: {error}"),
            "Use Linux 5.8 or newer outside a sandbox.",
        ),
    }
}

/// Whether a kernel release such as `6.1.0-18-amd64` is older than `major.minor`. False if it cannot be parsed.
fn older_than(release: &str, major: u32, minor: u32) -> bool {
    let mut numbers = release.split(|byte: char| !byte.is_ascii_digit()).map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(found_major)), Some(Ok(found_minor))) => (found_major, found_minor) < (major, minor),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::io::Errno;

    #[test]
    fn each_way_to_lack_io_uring_has_its_own_words() {
        let check = |errno: Errno, disabled: &str, release: &str, words: &[&str]| {
            let error = explain_io_uring(&io::Error::from(errno), disabled, release).to_string();
            assert!(words.iter().all(|word| error.contains(word)), "{errno:?}: {error}");
        };
        check(Errno::PERM, "2", "6.18.0", &["switched off", "sysctl -w kernel.io_uring_disabled=0"]);
        check(Errno::PERM, "0", "6.18.0", &["forbidden", "seccomp"]);
        check(Errno::ACCESS, "", "6.1.0", &["forbidden", "seccomp"]);
        check(Errno::NOSYS, "", "4.19.0-27-amd64", &["4.19.0-27-amd64", "5.8 or newer"]);
        check(Errno::NOSYS, "", "6.1.0-18-amd64", &["sandbox", "seccomp"]);
        check(Errno::NOMEM, "", "5.10.0", &["locked memory", "LimitMEMLOCK"]);
        check(Errno::INVAL, "", "6.1.0", &["does not work"]);
        assert!(check_memlock(64 << 10).expect_err("too small").to_string().contains("only 64 KiB"));
        assert!(check_memlock(512 << 10).is_ok());
    }

    #[test]
    fn releases_are_compared_as_numbers() {
        assert!(older_than("5.4.0", 5, 8) && older_than("4.19.0-27-amd64", 5, 8));
        assert!(!older_than("5.10.0", 5, 8) && !older_than("6.1.0", 5, 8) && !older_than("strange", 5, 8));
    }

    #[test]
    fn this_machine_passes() {
        io_uring_works().expect("io_uring");
        assert!(raise_to_hard(Resource::Nofile) > 0);
    }
}
