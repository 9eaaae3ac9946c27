//! The `stat` file of a process or a thread, as in proc_pid_stat(5).

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

/// The unit of the file's times. `USER_HZ` is 100 on every architecture that Rust supports.
const TICK_MS: u64 = 10;

/// The most times that the `task` directory is read, for a process whose threads start and end all the time.
const LISTINGS_MAX: usize = 10;

/// The fields that zkfast uses. Times are multiples of 10 ms.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProcessStat {
    /// The ID of the process or thread.
    pub id: u32,
    /// The name of the command or thread. U+FFFD replaces invalid UTF-8.
    pub name: String,
    /// The kernel's letter, such as `R` for running and `S` for sleeping.
    pub state: char,
    /// The ID of the parent process; 0 if it has none in this PID namespace.
    pub parent: u32,
    /// CPU time in user mode.
    pub user_time: Duration,
    /// CPU time in the kernel.
    pub system_time: Duration,
    /// CPU time in both modes of the children that the process has waited for.
    pub children_time: Duration,
    /// The time from the boot to the start of the process or thread.
    pub started_after_boot: Duration,
}

impl ProcessStat {
    /// Reads the file in a directory such as `/proc/42` or `/proc/self/task/43`. `None` if the process has
    /// ended or is hidden.
    pub fn read(directory: impl AsRef<Path>) -> Option<Self> {
        Self::parse(&fs::read(directory.as_ref().join("stat")).ok()?)
    }

    /// The threads of the process in a directory such as `/proc/42`, sorted by ID. Empty if it has ended.
    pub fn of_threads(directory: impl AsRef<Path>) -> Vec<Self> {
        let tasks = directory.as_ref().join("task");
        let mut threads = BTreeMap::new();
        // If a thread ends during a listing, the kernel may skip others. So list until two listings agree.
        let mut previous = Vec::new();
        for _ in 0..LISTINGS_MAX {
            let entries = fs::read_dir(&tasks).into_iter().flatten().flatten();
            let listed: Vec<_> = entries.map(|task| task.path()).collect();
            if listed == previous {
                break;
            }
            threads.extend(listed.iter().filter_map(Self::read).map(|thread| (thread.id, thread)));
            previous = listed;
        }
        threads.into_values().collect()
    }

    /// CPU time in user mode and in the kernel, without that of children.
    pub fn cpu_time(&self) -> Duration {
        self.user_time + self.system_time
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(bytes);
        // The name is not escaped, but no other field has a parenthesis.
        let (id, rest) = text.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
        // The manual page counts from 1, and the name is field 2.
        let field = |number: usize| fields.get(number - 3);
        let time =
            |number| Some(Duration::from_millis(field(number)?.parse::<u64>().ok()?.saturating_mul(TICK_MS)));
        Some(Self {
            id: id.parse().ok()?,
            name: name.to_owned(),
            state: field(3)?.parse().ok()?,
            parent: field(4)?.parse().ok()?,
            user_time: time(14)?,
            system_time: time(15)?,
            children_time: time(16)? + time(17)?,
            started_after_boot: time(22)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rest of a `stat` line. Each field's value is its number in the manual page.
    const AFTER_NAME: &[u8] = b") S 4 5 6 7 -8 9 10 11 12 13 14 15 16 17 18 -19 20 21 22 23\n";

    /// Danger: a process's name shifts the fields or hides the process, and it outlives `zkfast lock`.
    #[test]
    fn fields_are_found_after_any_name() {
        for (bytes, name) in [
            (&b"java"[..], "java"),
            (b"", ""),
            (b"a (b) c", "a (b) c"),
            (b") R 1 (", ") R 1 ("),
            (b"a\nb)", "a\nb)"),
            (b"caf\xc3", "caf\u{fffd}"),
        ] {
            let expected = ProcessStat {
                id: 42,
                name: name.to_owned(),
                state: 'S',
                parent: 4,
                user_time: Duration::from_millis(140),
                system_time: Duration::from_millis(150),
                children_time: Duration::from_millis(160 + 170),
                started_after_boot: Duration::from_millis(220),
            };
            assert_eq!(expected.cpu_time(), Duration::from_millis(290));
            assert_eq!(ProcessStat::parse(&[b"42 (", bytes, AFTER_NAME].concat()), Some(expected));
        }
        for incomplete in ["", "42 (java", "42 (java) S 4 5"] {
            assert_eq!(ProcessStat::parse(incomplete.as_bytes()), None);
        }
    }

    /// Danger: the parser handles the samples above, but not the running kernel's files.
    #[test]
    fn own_process_and_threads_are_read() {
        let own = ProcessStat::read("/proc/self").unwrap();
        assert_eq!((own.id, own.parent), (std::process::id(), std::os::unix::process::parent_id()));
        fs::write("/proc/thread-self/comm", b"a) Z (\xff").unwrap();
        let threads = ProcessStat::of_threads("/proc/self");
        assert!(threads.iter().any(|one| one.name == "a) Z (\u{fffd}" && one.state == 'R'), "{threads:?}");
        assert_eq!((ProcessStat::read("/proc/0"), ProcessStat::of_threads("/proc/0")), (None, Vec::new()));
    }

    /// Danger: a thread that ends during the listing hides the threads that started after it.
    #[test]
    fn no_thread_is_missed_while_others_end() {
        use std::{sync::Barrier, thread};
        for _ in 0..2_000 {
            let start = Barrier::new(4);
            thread::scope(|scope| {
                for _ in 0..3 {
                    scope.spawn(|| start.wait());
                }
                scope.spawn(|| {
                    let own = ProcessStat::read("/proc/thread-self").unwrap();
                    start.wait();
                    let threads = ProcessStat::of_threads("/proc/self");
                    assert!(threads.iter().any(|one| one.id == own.id), "{threads:?}");
                });
            });
        }
    }
}
