//! The steps of an operator, and the sequences that a seed draws. Hosts are numbered from 0.

use super::{
    advice::{self, named_after},
    promises::{epoch, load},
    site::{SERVICE_MS, SETTLE_MS, Site, lines},
};
use crate::{
    simulated::disk::Random,
    turns::{
        operator,
        plan::Plan,
        store::{self, FileDamage},
    },
};
use std::fs;
use zkfast_storage::{
    DataDirs, diverged,
    epochs::EpochFile,
    restore::{RestoreTarget, end_sessions},
};
use zkfast_wire::{
    Epoch, Request, Zxid,
    request::{ReconfigRequest, SetDataRequest},
};
use zkfast_zab::{Condition, RECOVERY_EPOCH_GAP};

#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// One attempt, which may fail.
    Write,
    Wait,
    /// The faults end. If the running intact servers are a quorum, they must serve.
    Check,
    Start(usize),
    StartAll {
        gap_ms: u64,
    },
    Stop(usize),
    StopAll,
    Kill(usize),
    /// SIGTERM, and then SIGKILL, after a write that the disk has not completed.
    StopWithHungDisk(usize),
    /// `version-2` is deleted, and `zkfast.member` remains.
    Wipe(usize),
    ReplaceDisk(usize),
    Damage(usize, FileDamage),
    /// The host gets a copy of an up-to-date server's directory.
    CloneTo(usize),
    /// The host is replaced, and its package starts a standalone server, to which a client connects.
    RunStandalone {
        host: usize,
        writes: bool,
    },
    /// `zkfast restore`, with all servers stopped.
    RestoreBackup {
        except: Option<usize>,
    },
    /// An older snapshot replaces all snapshots and logs of the servers that serve.
    RestoreByScript,
    /// By a reconfig if that is enabled, and otherwise by a rolling restart with other server lines.
    Resize {
        voters: usize,
        keeps_disks: bool,
    },
    EnableReadOnly(usize),
    AcceptLoss(usize),
    /// If a running quorum waits, runs the one command that it names. The ensemble must serve then.
    FollowAdvice,
    /// The same, while the named server is stopped.
    FollowAdviceStopped,
}

/// The number of voters at first, and the steps. Each seed uses only some kinds of steps, so that those meet often.
pub fn draw(plan: &Plan) -> (usize, Vec<Step>) {
    use Step::*;
    let random = &mut Random::new(plan.seed.rotate_left(32));
    let voters = if random.below(4) == 0 { 5 } else { 3 };
    let kinds: Vec<_> = (0..4).map(|_| random.below(15)).chain(15..21).collect();
    let mut steps = Vec::new();
    for _ in 0..4 + random.below(8) {
        let (host, coin) = (random.below(15) as usize, random.below(2) == 0);
        steps.extend(match kinds[random.below(kinds.len() as u64) as usize] {
            0 | 1 => vec![if coin { Wipe(host) } else { ReplaceDisk(host) }],
            2 => {
                let majority = host..=host + voters / 2;
                let losses = majority
                    .clone()
                    .map(|host| if coin || random.below(2) == 0 { Wipe(host) } else { ReplaceDisk(host) });
                let losses = Vec::from_iter(losses);
                [StopAll].into_iter().chain(losses).chain(majority.map(Start)).collect()
            }
            3 | 4 => vec![Damage(host, FileDamage::ALL[random.below(5) as usize])],
            5 => vec![CloneTo(host)],
            6 => vec![RunStandalone { host, writes: random.below(4) == 0 }],
            7 => {
                vec![RestoreBackup { except: coin.then_some(host) }, StartAll { gap_ms: random.below(3000) }]
            }
            8 => vec![RestoreByScript, StartAll { gap_ms: random.below(1000) }],
            9 => vec![Resize { voters: 3 + random.below(3) as usize, keeps_disks: coin }],
            10 => vec![EnableReadOnly(host)],
            11 => vec![AcceptLoss(host)],
            12 => vec![StopWithHungDisk(host)],
            // The same mistake on several hosts.
            13 => Vec::from_iter(
                (host..host + 2 + random.below(4) as usize).map(|host| RunStandalone { host, writes: true }),
            ),
            14 => {
                let kind = FileDamage::ALL[random.below(5) as usize];
                Vec::from_iter((host..host + 2 + random.below(4) as usize).map(|host| Damage(host, kind)))
            }
            15 => vec![if coin { Stop(host + 1) } else { Kill(host + 1) }, Check],
            16 => vec![Kill(host), Check, Stop(host + 1), Stop(host + 2)],
            17 => vec![StopAll, Start(host + 1)],
            18 => vec![StartAll { gap_ms: random.below(2000) }],
            _ => vec![if coin { FollowAdvice } else { FollowAdviceStopped }],
        });
        steps.extend((random.below(4) > 0).then_some(Start(host)));
        steps.extend([&[][..], &[Write], &[Wait, Write], &[Check]][random.below(4) as usize]);
    }
    (voters, steps)
}

impl Step {
    pub fn take(self, site: &mut Site) {
        let voters = site.voters;
        site.has_faults = true;
        match self {
            Self::Write => _ = site.write(),
            Self::Wait => site.wait(SETTLE_MS),
            Self::Check => {
                if site.promises.intact.iter().filter(|host| !site.world.is_halted(**host)).count()
                    > voters / 2
                {
                    site.require_service("an intact quorum does not serve");
                }
            }
            Self::Start(host) => site.world.resume(host % voters, false),
            Self::StartAll { gap_ms } => {
                for host in 0..voters {
                    if site.world.is_halted(host) {
                        site.world.resume(host, false);
                        site.wait(gap_ms);
                    }
                }
            }
            Self::Stop(host) => site.world.terminate(host % voters),
            Self::StopAll => (0..voters).for_each(|host| site.world.terminate(host)),
            Self::Kill(host) => site.world.halt(host % voters),
            Self::StopWithHungDisk(host) => {
                site.world.hang_disk(host % voters);
                site.write();
                site.world.terminate(host % voters);
            }
            Self::Wipe(host) => site.wipe(host % voters),
            Self::ReplaceDisk(host) => site.replace_disk(host % voters),
            Self::Damage(host, kind) if site.promises.intact.contains(&(host % voters)) => {
                site.world.halt(host % voters);
                site.promises.has_wrong_tree |= matches!(kind, FileDamage::WrongSnapshot);
                site.world.damage(host % voters, kind);
                // The disk may have been replaced.
                site.promises.former_members.remove(&(host % voters));
                site.promises.note_damage(&site.world, host % voters);
            }
            Self::Damage(..) => {}
            Self::CloneTo(host) => clone_to(site, host % voters),
            Self::RunStandalone { host, writes } => run_standalone(site, host % voters, writes),
            Self::RestoreBackup { except } => restore_backup(site, except.map(|host| host % voters)),
            Self::RestoreByScript => restore_by_script(site),
            Self::Resize { voters, keeps_disks } => resize(site, voters, keeps_disks),
            Self::EnableReadOnly(host) => {
                site.world.terminate(host % voters);
                site.world.hosts[host % voters].has_read_only_mode = true;
            }
            Self::AcceptLoss(host) => _ = site.accept_loss(host % voters),
            Self::FollowAdvice => follow_advice(site, false),
            Self::FollowAdviceStopped => follow_advice(site, true),
        }
        // Mostly within an election or a synchronisation.
        let pause_ms = site.world.random.below(400);
        site.wait(pause_ms);
    }
}

/// A copy that is older than the host's own data would be a loss without a trace.
fn clone_to(site: &mut Site, host: usize) {
    site.world.halt(host);
    if site.write().is_none() {
        return;
    }
    let Some(source) = site.promises.copies.first().copied() else { return };
    site.world.terminate(source);
    if epoch(site.world.dirs(source), EpochFile::Accepted) >= site.promises.highest_epoch {
        let target = site.world.open_files(host);
        store::wipe(&target);
        store::copy_files(&site.world.dirs(source).snapshots, &target.snapshots);
        site.promises.unaware.remove(&host);
        site.promises.intact.insert(host);
    }
    site.world.resume(source, false);
}

fn run_standalone(site: &mut Site, host: usize, writes: bool) {
    site.replace_disk(host);
    site.heal();
    site.world.hosts[host].is_standalone = true;
    site.world.resume(host, false);
    site.wait(100);
    let set = Request::SetData(SetDataRequest { path: "/".into(), data: Some(&[0]), version: -1 });
    site.call(host, &if writes { set } else { Request::Sync(Some("/".into())) });
    site.world.halt(host);
    site.world.hosts[host].is_standalone = false;
}

fn backup(site: &Site) -> DataDirs {
    DataDirs { snapshots: site.backup.path().into(), logs: site.backup.path().into() }
}

fn restore_backup(site: &mut Site, except: Option<usize>) {
    Step::StopAll.take(site);
    let mut tree = load(&backup(site)).expect("a sound backup");
    let epoch = Epoch(site.promises.highest_epoch + 2 * RECOVERY_EPOCH_GAP);
    end_sessions(&mut tree, Zxid::new(epoch, 1)).expect("few sessions");
    tree.set_config("", Zxid::ZERO, 0);
    site.promises.consent();
    for host in (0..site.voters).filter(|host| Some(*host) != except) {
        let target = RestoreTarget::open(site.world.dirs(host).clone()).expect("a stopped server");
        target
            .stage(&mut tree, None, Default::default())
            .and_then(|()| target.commit(None, true))
            .expect("room");
        site.promises.unaware.remove(&host);
        site.promises.intact.insert(host);
        site.promises.copies.insert(host);
    }
    site.promises.copies.retain(|host| Some(*host) != except);
}

/// This is no consent, because log volumes that failed to mount look the same.
fn restore_by_script(site: &mut Site) {
    site.heal();
    if site.write().is_none() || site.promises.copies.len() <= site.voters / 2 {
        return;
    }
    Step::StopAll.take(site);
    let snapshot = backup(site).snapshots().expect("a backup").pop().expect("a snapshot").path;
    for host in site.promises.copies.clone() {
        let dirs = site.world.open_files(host);
        for file in
            [dirs.logs(), dirs.snapshots()].into_iter().flat_map(|files| files.expect("files of ours"))
        {
            fs::remove_file(file.path).expect("files of ours");
        }
        fs::copy(&snapshot, dirs.snapshots.join(snapshot.file_name().expect("a name"))).expect("room");
    }
    site.promises.intact.clear();
}

/// Only on an ensemble whose servers all serve, and one server at a time, as the manual says.
fn resize(site: &mut Site, voters: usize, keeps_disks: bool) {
    site.heal();
    let before = site.voters;
    if site.write().is_none() || site.promises.copies.len() < before {
        return;
    }
    let is_dynamic = site.world.plan.shape.first_members.is_some();
    for host in voters..before {
        site.wipe(host);
    }
    for host in before..voters {
        let mut lines = lines(voters);
        lines
            .members
            .retain(|member| !is_dynamic || member.id.0 <= before as i64 || member.id.0 == host as i64 + 1);
        site.world.hosts[host].lines = Some(lines);
        site.world.resume(host, false);
    }
    site.voters = voters;
    site.require_all();
    if is_dynamic {
        return reconfigure(site);
    }
    for host in (0..before.min(voters)).rev() {
        site.world.terminate(host);
        if !keeps_disks {
            site.replace_disk(host);
        }
        let pause_ms = site.world.random.below(2000);
        site.wait(pause_ms);
        site.world.hosts[host].lines = Some(lines(voters));
        site.world.resume(host, false);
        site.require_all();
    }
    site.wait(SETTLE_MS);
}

fn reconfigure(site: &mut Site) {
    let members: Vec<_> = (0..site.voters).map(|host| operator::line(host, 2888, "participant")).collect();
    let members = Some(members.join(",").into());
    let request = Request::Reconfig(ReconfigRequest { joining: None, leaving: None, members, config_id: -1 });
    site.await_some(SERVICE_MS, |site| site.call(0, &request)).expect("a reconfig of a healthy ensemble");
    site.require_all();
    // The servers rewrite their dynamic configuration files.
    let lines = site.world.server(0).tree().members();
    site.world.hosts.iter_mut().for_each(|host| host.lines.clone_from(&lines));
}

fn follow_advice(site: &mut Site, stops: bool) {
    site.heal();
    let (voters, mut running) = (site.voters, Vec::from_iter(0..site.voters));
    running.retain(|host| !site.world.is_halted(*host));
    if running.len() <= voters / 2
        || site.await_some(SERVICE_MS, Site::write).is_some()
        || site.promises.are_void()
    {
        return;
    }
    let advice = site.advice();
    log::info!("advice: {advice:?}");
    for host in advice.iter().flat_map(|(_, text)| named_after(text, "Start ")) {
        assert!(!running.contains(&host), "a wait names a running server: {advice:?}");
    }
    // A member with other data keeps it, and a server without a tree cannot lead. Both may need several
    // steps.
    running
        .retain(|host| !diverged::exists(&site.world.dirs(*host).snapshots) && !site.holds_other_data(*host));
    if running.len() <= voters / 2
        || running.iter().all(|host| store::condition(site.world.dirs(*host)) == Condition::Lost)
    {
        return advice::follow_until_served(site);
    }
    let Some(host) = advice.iter().flat_map(|(_, text)| named_after(text, "accept-loss` on ")).next() else {
        panic!("a wait names no command: {advice:?}");
    };
    if stops {
        site.world.terminate(host);
    }
    site.accept_loss(host);
    site.world.resume(host, false);
    site.require_service(if stops {
        "consent on a stopped server ends no wait"
    } else {
        "consent ends no wait"
    });
}
