//! The zkfast binaries that `zkfast ensemble` can copy to a host, and the choice among them by architecture.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    process::Command,
};

use zkfast_config::StartError;

/// Each `e_machine` value of elf(5), with the output of `uname -m` on that architecture.
const MACHINES: [(u16, &str); 6] = [
    (62, "x86_64"),
    (183, "aarch64"),
    (21, "ppc64le"),
    (22, "s390x"),
    (243, "riscv64"),
    (258, "loongarch64"),
];

/// A binary on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Program {
    pub(super) path: PathBuf,
    /// The output of `cksum`, which is used because every host has that tool.
    pub(super) checksum: String,
    /// The architecture; `None` if the file's header does not identify it. The program is tested on the host in any case.
    pub(super) machine: Option<&'static str>,
}

impl Program {
    pub(super) fn read(path: &Path) -> Result<Self, StartError> {
        let read = || {
            let mut header = [0; 20];
            File::open(path)?.read_exact(&mut header)?;
            let output = Command::new("cksum").stdin(File::open(path)?).output()?;
            // In an ELF header, bytes 18 and 19 are `e_machine`, and byte 5 is 2 for big-endian.
            let bytes = [header[18], header[19]];
            let number = if header[5] == 2 { u16::from_be_bytes(bytes) } else { u16::from_le_bytes(bytes) };
            let known = MACHINES.iter().find(|(known, _)| header.starts_with(b"\x7fELF") && *known == number);
            let checksum = String::from_utf8_lossy(&output.stdout).trim().to_owned();
            io::Result::Ok(Self { path: path.to_owned(), checksum, machine: known.map(|(_, name)| *name) })
        };
        read().map_err(|error| {
            StartError::configuration(
                format!("cannot read the program {}: {error}", path.display()),
                "Correct --program.",
            )
        })
    }
}

/// The first program for a host whose `uname -sm` prints `system`. The error says why none suits.
pub(super) fn choose<'a>(programs: &'a [Program], system: &str) -> Result<&'a Program, String> {
    let Some(machine) = system.strip_prefix("Linux ") else {
        return Err(format!("it runs {system}, and zkfast needs Linux"));
    };
    programs.iter().find(|program| program.machine.is_none_or(|own| own == machine)).ok_or_else(|| {
        let built: Vec<_> = programs.iter().filter_map(|program| program.machine).collect();
        format!(
            "it is {machine}, but the program is built for {}. Build zkfast for {machine}, and name one file for each architecture with --program",
            built.join(" and ")
        )
    })
}
