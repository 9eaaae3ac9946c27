//! Checks that the files hold the data that the running Apache serves from memory, before zkfast replaces it.
//! The files can look intact and lack data, for example after a cleaner of `/tmp` has deleted a log.

use super::{
    data,
    diagnosis::{Diagnosis, Severity},
    switch::{RunningApache, TOPIC},
    switch_answers,
};
use crate::{launch::forecast::StartForecast, status::cluster::Serving, text::absolute_word};
use std::{thread, time::Duration};
use zkfast_config::Config;
use zkfast_storage::{data_dirs::log_zxid, lock, log_scan::Finding, origin};
use zkfast_tree::Tree;
use zkfast_wire::Zxid;

/// The delay before each reading of the files. A follower can apply a write before it has logged it, so a
/// mismatch is read again.
const LOG_LAG: [Duration; 3] = [Duration::ZERO, Duration::from_millis(200), Duration::from_secs(2)];

/// The findings about the data of `cfg`, beside `apache`. Calls `inspect` with each tree that is read.
pub(super) fn examine(
    cfg: &Config,
    apache: &RunningApache,
    inspect: &mut dyn FnMut(&Tree),
) -> Vec<Diagnosis> {
    let mut findings = Vec::new();
    for lag in LOG_LAG {
        // Query Apache before reading the files, so that writes in between only add to the files.
        let served = apache.served();
        thread::sleep(lag);
        let (mut answers, mut mismatches) = (None, 0);
        let forecast = data::forecast_start(cfg, &mut |tree| {
            inspect(tree);
            answers = Some(switch_answers::differences(apache, cfg, Some(tree)));
            mismatches = tree.digest_mismatches().0;
        });
        let removed = removed_log(cfg, apache, &forecast);
        let comparison = incomplete_history(cfg, &forecast, mismatches)
            .unwrap_or_else(|| compare(served.as_ref(), &forecast));
        let is_final =
            removed.is_some() || forecast.refusal.is_some() || comparison.severity <= Severity::Unknown;
        let lacks_data = removed.is_some() || comparison.severity == Severity::Error;
        findings = data::start_findings(cfg, forecast, true);
        findings.retain(|finding| !lacks_data || finding.severity > Severity::Ok);
        findings.push(removed.unwrap_or(comparison));
        findings.extend(answers.unwrap_or_else(|| switch_answers::differences(apache, cfg, None)));
        if is_final {
            break;
        }
    }
    findings
}

/// The finding for data that only Apache has used, if that Apache is not running.
pub(super) fn absent_apache(cfg: &Config) -> Option<Diagnosis> {
    let dirs = data::dirs(cfg);
    let is_from_apache = !dirs.snapshots().ok()?.is_empty()
        && lock::last_holder(&dirs.snapshots).is_none()
        && !origin::is_created_here(&dirs).ok()?;
    let what = "no running Apache was found, so neither its settings nor its data were compared";
    let fix = "If you are migrating, start Apache and check again on its host, as its user or as root.";
    is_from_apache.then(|| Diagnosis::unknown(TOPIC, what, fix))
}

/// The error for files that reach the right zxid, but lack earlier writes. Apache still has those writes in
/// memory, so the usual advice to accept the loss would be wrong.
fn incomplete_history(cfg: &Config, forecast: &StartForecast, digest_mismatches: u64) -> Option<Diagnosis> {
    // With digests, a gap that has lost a write causes a mismatch too.
    let is_gap = |finding: &Finding| {
        !finding.is_damage && finding.path.file_name().and_then(|name| log_zxid(name.to_str()?)).is_some()
    };
    let has_gap = !cfg.storage.digest_enabled && forecast.findings.iter().any(is_gap);
    (digest_mismatches > 0 || has_gap || forecast.is_refused_for_logs).then(|| {
        let what = "the files lead to another tree than the one that wrote them, so a switch or a restart would lose writes";
        let fix = format!("{KEEP_RUNNING} If Apache has logged a digest mismatch, see docs/runbooks.md, \"Data differs\".");
        Diagnosis::error(TOPIC, what, fix)
    })
}

fn last_zxid(forecast: &StartForecast) -> Zxid {
    forecast.state.as_ref().map_or(Zxid(0), |state| state.last)
}

fn compare(served: Option<&Serving>, forecast: &StartForecast) -> Diagnosis {
    let not_compared = |reason: &str, fix: &str| {
        Diagnosis::unknown(TOPIC, format!("the files were not compared with Apache's data: {reason}"), fix)
    };
    let Some(served) = served else {
        let fix = "Check again while Apache serves. For a TLS port, compare the zxid of its srvr by hand.";
        return not_compared("Apache does not report its zxid on a plain client port", fix);
    };
    if forecast.refusal.is_some() {
        return not_compared("zkfast would not start on them", "");
    }
    let (last, zxid) = (last_zxid(forecast), Zxid(served.zxid.cast_signed()));
    // Apache counts the root twice.
    let served_znodes = served.znodes.saturating_sub(1);
    let znodes = forecast.state.as_ref().and_then(|state| state.counts).map(|(znodes, _)| znodes);
    let other_count = znodes.filter(|znodes| *znodes != served_znodes);
    // After an election, Apache reports the start of the epoch, which is no transaction.
    let is_epoch_start = zxid.counter() == 0 && forecast.state.is_some() && other_count.is_none();
    if last >= zxid || is_epoch_start {
        let Some(znodes) = other_count.filter(|_| last == zxid) else {
            return Diagnosis::ok(TOPIC, format!("the files reach the zxid that Apache serves, {zxid}"));
        };
        return Diagnosis::warning(
            TOPIC,
            format!("at zxid {zxid}, Apache serves {served_znodes} znodes, but its files lead to {znodes}"),
            "Apache would have that tree after a restart too. Save what it serves with zkfast cli export.",
        );
    }
    let what = format!("Apache serves zxid {zxid}, but its files end at {last}");
    match served.mode.as_str() {
        // With syncEnabled=false, an observer logs nothing.
        "observer" => Diagnosis::ok(TOPIC, what + "; an observer fetches the rest from the leader"),
        _ => Diagnosis::error(TOPIC, what + ", so a switch or a restart would lose writes", KEEP_RUNNING),
    }
}

const KEEP_RUNNING: &str = "Keep Apache running, and find out what has removed its files. Check again after \
                            its next snapshot, which takes up to snapCount writes. Meanwhile, save the znodes \
                            with zkfast cli export.";

/// The error for a log that Apache writes to, although it has been deleted.
fn removed_log(cfg: &Config, apache: &RunningApache, forecast: &StartForecast) -> Option<Diagnosis> {
    let (descriptor, name) =
        apache.process()?.removed_logs().into_iter().max_by_key(|(_, name)| log_zxid(name))?;
    let (dirs, first) = (data::dirs(cfg), log_zxid(&name)?);
    // A purge may delete an old log while Apache sends it to a follower.
    if dirs.logs().unwrap_or_default().iter().any(|log| log.zxid > first) {
        return None;
    }
    let (file, last) = (dirs.logs.join(name), last_zxid(forecast));
    let what = format!(
        "Apache writes to {}, which has been deleted, so a switch or a restart would lose writes",
        file.display()
    );
    let has_snapshot = forecast.state.as_ref().is_some_and(|state| state.snapshot.is_some());
    let is_all_that_is_missing = has_snapshot && last.0 + 1 >= first.0;
    let (source, target) = (absolute_word(&descriptor), absolute_word(&file));
    let fix = match is_all_that_is_missing {
        true => format!(
            "Keep Apache running for now. The following command waits until Apache closes the log, and then \
             restores it. Stop Apache only while the command waits, and start no server until it has ended. \
             As Apache's user, run: \
             (while [ -e {source} ]; do sleep 0.1; done; cat > {target}) < {source}"
        ),
        false => KEEP_RUNNING.to_owned(),
    };
    Some(Diagnosis::error(TOPIC, what, fix))
}
