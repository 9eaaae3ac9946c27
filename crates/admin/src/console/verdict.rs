//! Describes the current problems for the console, beginning with those that stop the service. It does no I/O.

use super::{
    ensemble::{EnsembleView, MemberView},
    history::Sample,
};
use crate::metrics::snapshot::{DiskSpace, Mode, StatusSnapshot, server_state};
use zkfast_config::limits::FILES_RESERVED;
use zkfast_host::status::{cluster::split_brain, obstacles::sentences};

/// A lag of fewer transactions is normal under load, and is not reported.
const BEHIND_MIN: u64 = 1000;
/// Clients notice a log flush that takes longer.
const FLUSH_US_MAX: u64 = 100_000;

/// The problems to show, and their severity: `ok`, `warning`, or `critical` if this server refuses writes,
/// its data may be wrong, or there are two leaders.
pub(super) fn assess(
    status: &StatusSnapshot,
    recent: Sample,
    ensemble: Option<&EnsembleView>,
) -> (Vec<String>, &'static str) {
    let state = server_state(status.mode, status.quorum.as_ref());
    let split = ensemble.and_then(|view| split_brain(&view.leaders));
    let mut found = Vec::from_iter(split.clone());
    found.extend(problems(status, recent));
    found.extend(ensemble.into_iter().flat_map(|view| member_problems(view, state == "leader")));
    let is_full = status.log_space_low > 0 || status.memory.is_low;
    let takes_writes = (status.serving || state == "leader") && state != "read-only" && !is_full;
    let is_in_doubt = status.has_diverged || status.data_differs;
    let severity = match (takes_writes && !is_in_doubt && split.is_none(), found.is_empty()) {
        (false, _) => "critical",
        (true, false) => "warning",
        (true, true) => "ok",
    };
    (found, severity)
}

/// The problems of this server.
fn problems(status: &StatusSnapshot, recent: Sample) -> Vec<String> {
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
        found.push(
            "Writes are refused: the disk of the log is full, or its files were deleted. See the log."
                .to_owned(),
        );
    }
    found.extend(memory_problem(&status.memory));
    for disk in status.disks.iter().filter(|disk| status.log_space_low == 0 && is_nearly_full(disk)) {
        let message = format!(
            "A disk has only {} MiB of free space left: free some, or writes will soon be refused.",
            thousands(disk.free_bytes >> 20)
        );
        if !found.contains(&message) {
            found.push(message);
        }
    }
    if let Some(flush_us) = recent.flush_us.filter(|us| *us > FLUSH_US_MAX) {
        found.push(format!("The disk of the log is slow: it takes {} ms to write.", flush_us / 1000));
    }
    if status.data_differs {
        found.push("This server's data is damaged, or differs from that of other members: see the errors in its log.".to_owned());
    } else if status.totals.count("data_repairs") > 0 {
        found.push(
            "This server has repaired its data since it started: find the cause in its log.".to_owned(),
        );
    }
    if status.totals.count("snapshot_error_count") > 0 {
        found.push("A snapshot has failed since the start, and without new ones the log keeps growing: its log lines say why.".to_owned());
    }
    // Warn at 90 % of the descriptors that clients may use. The server reserves the rest for itself.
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

fn memory_problem(memory: &crate::metrics::MemoryStatus) -> Option<String> {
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

/// The same threshold as in the alert `ZooKeeperDiskSpaceLow`: 10 % of the disk, and at most 10 GiB.
fn is_nearly_full(disk: &DiskSpace) -> bool {
    disk.free_bytes < (disk.total_bytes / 10).min(10 << 30)
}

/// The problems of the members that this server can detect.
fn member_problems(view: &EnsembleView, leads: bool) -> Vec<String> {
    // Only a leader sees two zxids at the same instant. Probes take time, so their difference is less exact.
    let behind_min = if leads { BEHIND_MIN } else { 10 * BEHIND_MIN };
    let problem = |member: &MemberView| {
        let message = match (member.state.as_str(), &member.problem) {
            _ if member.is_in_ensemble() => {
                let behind = member.behind.filter(|behind| *behind >= behind_min)?;
                format!("is {} transactions behind", thousands(behind))
            }
            _ if member.is_self => return None,
            ("syncing", _) => "is catching up".to_owned(),
            ("unknown", _) => return None,
            _ if leads => "is not connected to this leader".to_owned(),
            ("down", Some(problem)) => format!("does not answer ({problem})"),
            _ => "runs, but has no leader".to_owned(),
        };
        Some(format!("Server {} {message}.", member.id))
    };
    let mut found: Vec<String> = view.members.iter().filter_map(problem).collect();
    // An ensemble of two never tolerates a failure, so warn only if a member is missing.
    if view.failure_tolerance == Some(0)
        && view.members.iter().any(|member| !member.is_in_ensemble())
        && let Some(last) = found.last_mut()
    {
        last.push_str(" One more failure can stop the ensemble.");
    }
    found.extend(sentences(&view.obstacles).into_iter().map(|(_, sentence)| sentence));
    found
}

/// Formats a number as in `12,000`.
fn thousands(number: u64) -> String {
    let mut text = number.to_string();
    for at in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(at, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        console::probes::ProbeRound,
        metrics::{
            DiskFault, MetricsRegistry,
            four_letter::Word,
            links::LinkMetrics,
            snapshot::{LearnerStatus, QuorumStatus},
        },
    };
    use zkfast_host::status::cluster::{self, MemberStatus, State, Target};
    use zkfast_wire::ServerId;

    /// The view of server 1 of three, which is in `peer_state`, has `links`, and got these replies from 2 and
    /// 3.
    fn assessment(
        peer_state: &str,
        links: &[i64],
        replies: [State; 2],
    ) -> (Vec<String>, &'static str, Option<usize>) {
        let (mode, led_by) = match peer_state {
            "leading - broadcast" => (Mode::Leader, Some(ServerId(1))),
            "following - broadcast" => (Mode::Follower, Some(ServerId(2))),
            _ => (Mode::Standalone, None),
        };
        let link = |server: &i64| LinkMetrics {
            link: 1,
            server: Some(ServerId(*server)),
            address: "127.0.0.1:1".parse().expect("an address"),
            is_leader: false,
            up_ms: 1,
            traffic: Default::default(),
            queued_packets: 0,
            queued_bytes: 0,
            is_transferring: false,
        };
        let quorum = QuorumStatus {
            // Nothing is known of the observer, which has no link with a leader.
            membership: "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\nserver.4=d:1:2:observer\n"
                .to_owned(),
            has_observer_masters: true,
            quorum_size: 3,
            peer_state: peer_state.to_owned(),
            led_by,
            links: links.iter().map(link).collect(),
            learners: vec![LearnerStatus {
                server: ServerId(3),
                behind: Some(1200),
                ..LearnerStatus::default()
            }],
            ..QuorumStatus::default()
        };
        let mut status = StatusSnapshot {
            serving: led_by.is_some(),
            mode,
            quorum: Some(quorum.clone()),
            ..StatusSnapshot::default()
        };
        status.settings.server_id = ServerId(1);
        let mut round = ProbeRound::default();
        for (id, state) in (2..).zip(replies) {
            let target = Target {
                id: ServerId(id),
                host: String::new(),
                is_observer: false,
                address: None,
                is_tls: false,
            };
            round.others.push(MemberStatus { target, state });
        }
        let view = EnsembleView::of(&status, &quorum, &round);
        let (problems, severity) = assess(&status, Sample::default(), Some(&view));
        (problems, severity, view.failure_tolerance)
    }

    /// Danger: a follower stays green while a member is dead; or a client port that is closed to other members raises an alarm.
    #[test]
    fn any_member_reports_problems_of_the_others() {
        let serving = |mode: &str| {
            cluster::parse(&format!(
                "Zookeeper version: 1\nConnections: 1\nZxid: 0x0\nMode: {mode}\nNode count: 5"
            ))
        };
        let (down, unknown) = (|| State::Down("refused".to_owned()), || State::Unknown("TLS".to_owned()));
        let (leading, following) = ("leading - broadcast", "following - broadcast");
        let check = |state, links: &[i64], replies, problems: &[&str], severity, tolerance| {
            let problems = problems.iter().map(|problem| (*problem).to_owned()).collect();
            assert_eq!(assessment(state, links, replies), (problems, severity, tolerance));
        };
        check(following, &[2], [serving("leader"), serving("follower")], &[], "ok", Some(1));
        check(following, &[2], [down(), serving("follower")], &[], "ok", Some(1));
        check(following, &[2], [unknown(), unknown()], &[], "ok", None);
        let message = "Server 3 does not answer (refused). One more failure can stop the ensemble.";
        check(following, &[2], [serving("leader"), down()], &[message], "warning", Some(0));
        check(
            leading,
            &[2, 3],
            [down(), unknown()],
            &["Server 3 is 1,200 transactions behind."],
            "warning",
            Some(1),
        );
        let message = "Server 3 is not connected to this leader. One more failure can stop the ensemble.";
        check(leading, &[2], [serving("follower"), unknown()], &[message], "warning", Some(0));
        let message = [
            "This server has no leader and serves no clients. 2 of the 3 voters must run and reach each other.",
            "Server 2 runs, but has no leader.",
            "Server 3 does not answer (refused).",
        ];
        check("leader election", &[], [State::NotServing, down()], &message, "critical", None);
    }

    /// Danger: the console stays green while this member's own disk would keep it from leading.
    #[test]
    fn own_disk_fault_is_a_problem() {
        let cfg =
            zkfast_config::Config::standalone("/nowhere".as_ref(), 0, &Default::default()).expect("defaults");
        let registry = MetricsRegistry::new(1, &cfg, 2181);
        let quorum = QuorumStatus::default();
        registry.set_quorum(Mode::Follower, quorum.clone());
        registry.set_serving(true);
        registry.set_disk_fault(Some(DiskFault::DataHangs));
        let status = registry.status(Word::Ruok);
        let view = EnsembleView::of(&status, &quorum, &ProbeRound::default());
        let problem = "Server 0 could not lead if it were elected: a write to its dataDir hangs.";
        assert_eq!(assess(&status, Sample::default(), Some(&view)), (vec![problem.to_owned()], "warning"));
    }

    /// Danger: the on-call operator sees only metrics, with no description of the problem.
    #[test]
    fn problems_are_described_in_text() {
        let status = StatusSnapshot { serving: true, ..StatusSnapshot::default() };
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
        let slow = Sample { flush_us: Some(1_200_000), ..Sample::default() };
        assert_eq!(problems(&status, slow), ["The disk of the log is slow: it takes 1200 ms to write."]);
        for (free_gib, total_gib, count) in [(1, 20, 1), (3, 20, 0), (50, 4000, 0)] {
            let disk =
                DiskSpace { directory: "log", free_bytes: free_gib << 30, total_bytes: total_gib << 30 };
            assert_eq!(
                problems(&StatusSnapshot { disks: vec![disk; 2], ..status.clone() }, Sample::default()).len(),
                count
            );
        }
        assert_eq!([0, 999, 1000, 1_234_567].map(thousands), ["0", "999", "1,000", "1,234,567"]);
    }
}
