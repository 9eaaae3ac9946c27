//! Decides whether the files cover the range that `--since` and `--until` name. Without this check, a missing
//! log would look like a period without changes. This file does no I/O.
//!
//! Without `--since` and `--by`, a listing begins where the files do. An undo must reverse all of its
//! selection, so it needs all earlier transactions, unless the files show when the selected sessions began.

use super::{arguments::RangeOptions, point::HistoryPoint};
use std::ops::RangeInclusive;
use zkfast_history::{clients::server_of, missing::MissingPeriod, span::LogSpan};
use zkfast_wire::{SessionId, Txn, TxnHeader, Zxid};

/// What the files that were read have and lack.
#[derive(Default)]
pub(super) struct LogExtent {
    /// The first and the last transaction.
    pub(super) span: Option<LogSpan>,
    /// The periods before `end`, oldest first.
    pub(super) missing: Vec<MissingPeriod>,
    /// The last zxid, and the time until which no transaction has followed it.
    pub(super) end: Option<(Zxid, i64)>,
}

impl LogExtent {
    pub(super) fn add(&mut self, at: (Zxid, i64)) {
        self.span.get_or_insert(LogSpan { first: at, last: at }).last = at;
        self.end = Some(at);
    }

    /// Notes that the transactions from the current end through `through` are missing.
    pub(super) fn skip(&mut self, through: (Zxid, i64)) {
        if self.end.is_none_or(|(end, _)| end < through.0) {
            self.missing.push(MissingPeriod { after: self.end, through: Some(through) });
            self.end = Some(through);
        }
    }

    /// Continues with the files that a member began when it received a leader's snapshot.
    pub(super) fn append(&mut self, later: &Self) {
        for period in &later.missing {
            self.end = period.after.or(self.end);
            period.through.into_iter().for_each(|through| self.skip(through));
        }
        self.end = later.end.or(self.end);
    }
}

/// The zxids at which the logs show that a range of `--by` began and ended.
struct SessionLife {
    sessions: RangeInclusive<SessionId>,
    opened: Option<Zxid>,
    closed: Option<Zxid>,
}

/// The period and the sessions for which a command needs all transactions.
pub(super) struct LogQuery<'a> {
    range: &'a RangeOptions,
    /// Empty for all sessions.
    lives: Vec<SessionLife>,
}

impl<'a> LogQuery<'a> {
    pub(super) fn new(range: &'a RangeOptions, by: &[RangeInclusive<SessionId>]) -> Self {
        let life = |sessions| SessionLife { sessions, opened: None, closed: None };
        Self { range, lives: by.iter().cloned().map(life).collect() }
    }

    /// Call this for each transaction, also outside the range.
    pub(super) fn add(&mut self, header: &TxnHeader, txn: &Txn<'_>) {
        if !matches!(txn, Txn::CreateSession { .. } | Txn::CloseSession { .. }) {
            return;
        }
        for life in self.lives.iter_mut().filter(|life| *life.sessions.start() == header.session) {
            let last = *life.sessions.end();
            // A server numbers its sessions in order, so the first of a range was opened first.
            match txn {
                Txn::CreateSession { .. } if server_of(last) == server_of(header.session) => {
                    life.opened.get_or_insert(header.zxid);
                }
                Txn::CloseSession { .. } if last == header.session => life.closed = Some(header.zxid),
                _ => {}
            }
        }
    }

    /// Whether `period` may have a selected change.
    pub(super) fn needs(&self, &MissingPeriod { after, through }: &MissingPeriod) -> bool {
        let RangeOptions { since, until } = *self.range;
        let is_alive = |life: &SessionLife| {
            life.opened.zip(through).is_none_or(|(opened, (through, _))| opened <= through)
                && life.closed.zip(after).is_none_or(|(closed, (after, _))| closed > after)
        };
        since.zip(through).is_none_or(|(since, (zxid, ms))| since.compare(zxid, ms).is_le())
            && until.zip(after).is_none_or(|(until, (zxid, ms))| until.compare(next(zxid), ms).is_ge())
            && (self.lives.is_empty() || self.lives.iter().any(is_alive))
    }

    /// The periods that `extent` lacks and the query needs. `is_live` is true for a server's directories,
    /// which get no transactions while the server is idle.
    pub(super) fn missing(&self, extent: &LogExtent, is_live: bool) -> Vec<MissingPeriod> {
        let RangeOptions { since, until } = *self.range;
        let is_beyond = |point, (end, end_ms): (Zxid, i64)| match point {
            // The start of an epoch is no transaction.
            HistoryPoint::Zxid(zxid) => zxid > end && zxid.counter() > 0,
            HistoryPoint::Time(time_ms) => time_ms > end_ms && !is_live,
        };
        let rest = extent.end.filter(|&(end, end_ms)| {
            since.is_some_and(|since| is_beyond(since, (next(end), end_ms)))
                || until.is_some_and(|until| is_beyond(until, (end, end_ms)))
        });
        let rest = rest.map(|end| MissingPeriod { after: Some(end), through: None });
        extent.missing.iter().copied().chain(rest).filter(|period| self.needs(period)).collect()
    }

    /// As [`Self::missing`], for a listing. The period before the files counts only if the range names it, or
    /// a selected session may have written in it.
    pub(super) fn missing_from_listing(&self, extent: &LogExtent, is_live: bool) -> Vec<MissingPeriod> {
        let RangeOptions { since, until } = *self.range;
        let mut periods = self.missing(extent, is_live);
        periods.retain(|period| {
            let ends_within = |(until, (zxid, ms)): (HistoryPoint, _)| until.compare(zxid, ms).is_le();
            period.after.is_some()
                || since.is_some()
                || !self.lives.is_empty()
                || until.zip(period.through).is_some_and(ends_within)
        });
        periods
    }
}

pub(super) fn next(zxid: Zxid) -> Zxid {
    Zxid(zxid.0.saturating_add(1))
}
