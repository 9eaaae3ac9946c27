//! What is wrong, in words, worst first. Pure.

use super::history::Sample;
use crate::{
    config::limits::FILES_RESERVED,
    status::snapshot::{Mode, QuorumStatus, StatusSnapshot, server_state},
};
use zkfast_wire::Ensemble;

/// A follower that lags by fewer is only busy.
const BEHIND_MIN: u64 = 1000;
/// A flush that takes longer is felt by clients.
const FLUSH_US_MAX: u64 = 100_000;

/// Sentences for whoever looks at the console; none if all is well.
pub fn problems(status: &StatusSnapshot, recent: Sample) -> Vec<String> {
    let mut found = Vec::new();
    if status.has_diverged {
        found.push("This server has committed writes that the leader lacks, and stays out. The file version-2/diverged in its dataDir says what to do.".to_owned());
    } else if !status.serving && server_state(status.mode, status.quorum.as_ref()) != "leader" {
        // With `leaderServes=no` a healthy leader serves no clients.
        found.push(match &status.quorum {
            Some(quorum) => format!(
                "This server has no leader and serves no clients. {} of the {} voters must run and reach each other.",
                quorum.quorum_size / 2 + 1,
                quorum.quorum_size
            ),
            None => "This server serves no clients: it starts or stops.".to_owned(),
        });
    }
    if status.serving && status.mode == Mode::ReadOnly {
        found.push("This server has no leader, and only answers reads.".to_owned());
    }
    if status.log_space_low > 0 {
        found.push("The disk of the log is full: writes are refused until it has free space.".to_owned());
    }
    found.extend(memory(&status.memory));
    if let (Mode::Leader, Some(quorum)) = (status.mode, &status.quorum) {
        found.extend(learners(status, quorum));
    }
    if let Some(flush_us) = recent.flush_us.filter(|us| *us > FLUSH_US_MAX) {
        found.push(format!("The disk of the log is slow: it takes {} ms to write.", flush_us / 1000));
    }
    let count = |wanted: &str| {
        status.totals.counters().find(|(name, _)| *name == wanted).map_or(0, |(_, count)| count)
    };
    if count("digest_mismatches_count") > 0 {
        let words = "This server's data differ from those of another one: look for 'Digests are not matching' in its log.";
        found.push(words.to_owned());
    }
    if count("snapshot_error_count") > 0 {
        found.push("A snapshot has failed since the start, and without new ones the log keeps growing: its log lines say why.".to_owned());
    }
    // Clients are refused before the server's own reserve is touched.
    let (open, most) = status.files;
    if most > FILES_RESERVED && open >= most.saturating_sub(FILES_RESERVED) / 10 * 9 {
        found.push(format!(
            "{} of {} files and connections are open: new connections will soon be refused. Raise the limit on open files.",
            thousands(open),
            thousands(most)
        ));
    }
    found
}

fn memory(memory: &crate::status::MemoryStatus) -> Option<String> {
    let state = match (memory.is_low, memory.is_near_limit()) {
        (true, _) => "The memory limit is reached: writes that grow the tree are refused.",
        (false, true) => "The memory limit is near: writes that grow the tree will soon be refused.",
        (false, false) => return None,
    };
    let [tree, most, used] =
        [memory.tree_bytes, memory.tree_limit_bytes, memory.used_bytes].map(|bytes| thousands(bytes >> 20));
    Some(format!(
        "{state} The tree takes {tree} of {most} MiB, the process {used} MiB. Delete znodes, or raise the limit."
    ))
}

/// What the leader knows of the others.
fn learners(status: &StatusSnapshot, quorum: &QuorumStatus) -> Vec<String> {
    let members = Ensemble::parse(&quorum.membership).unwrap_or_default();
    let others = members.members.iter().filter(|member| member.id != status.settings.server_id);
    let told = others.filter_map(|member| {
        if !quorum.links.iter().any(|link| link.server == Some(member.id)) {
            return Some(format!("Server {} is not connected to this leader.", member.id));
        }
        let learner = quorum.learners.iter().find(|learner| learner.server == member.id)?;
        let behind = learner.behind.filter(|behind| *behind >= BEHIND_MIN)?;
        Some(format!("Server {} is {} transactions behind.", member.id, thousands(behind)))
    });
    told.collect()
}

/// `12,000`.
fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{links::LinkMetrics, snapshot::LearnerStatus};
    use zkfast_wire::ServerId;

    fn link(server: i64) -> LinkMetrics {
        LinkMetrics {
            link: 1,
            server: Some(ServerId(server)),
            address: "127.0.0.1:1".parse().expect("an address"),
            is_leader: false,
            up_ms: 1,
            traffic: Default::default(),
            queued_packets: 0,
            queued_bytes: 0,
            is_transferring: false,
        }
    }

    /// Danger: whoever is called at night sees numbers and not what is wrong.
    #[test]
    fn what_is_wrong_is_said_in_words() {
        let mut status = StatusSnapshot { serving: true, ..StatusSnapshot::default() };
        assert_eq!(problems(&status, Sample::default()), [""; 0]);
        let refusing = StatusSnapshot { files: (900, 1024), ..status.clone() };
        assert!(problems(&refusing, Sample::default())[0].contains("900 of 1,024 files"));
        for (tree_mib, is_low, expected) in [(90, false, "is near"), (100, true, "is reached")] {
            let mut filled = status.clone();
            (filled.memory.tree_bytes, filled.memory.tree_limit_bytes) = (tree_mib << 20, 100 << 20);
            filled.memory.is_low = is_low;
            let problem = &problems(&filled, Sample::default())[0];
            assert!(
                problem.contains(expected) && problem.contains(&format!("{tree_mib} of 100 MiB")),
                "{problem}"
            );
        }
        status.mode = Mode::Leader;
        status.settings.server_id = ServerId(1);
        status.quorum = Some(QuorumStatus {
            membership: "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n".to_owned(),
            quorum_size: 3,
            links: vec![link(2)],
            learners: vec![LearnerStatus {
                server: ServerId(2),
                behind: Some(12_000),
                ..LearnerStatus::default()
            }],
            ..QuorumStatus::default()
        });
        let slow = Sample { flush_us: Some(1_200_000), ..Sample::default() };
        assert_eq!(
            problems(&status, slow),
            [
                "Server 2 is 12,000 transactions behind.",
                "Server 3 is not connected to this leader.",
                "The disk of the log is slow: it takes 1200 ms to write.",
            ]
        );
        let looking = StatusSnapshot { serving: false, mode: Mode::Standalone, ..status };
        assert!(problems(&looking, Sample::default())[0].contains("2 of the 3 voters"));
        assert_eq!([0, 999, 1000, 1_234_567].map(thousands), ["0", "999", "1,000", "1,234,567"]);
    }
}
