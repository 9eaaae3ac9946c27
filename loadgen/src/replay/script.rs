//! Turns the source into *cues* for the sender. A cue is one request, with its connection (its *link*) and
//! its due time. The first cues create the initial tree (the *layout*), and the others repeat the logged
//! writes.
//!
//! It runs on a thread of its own, and stays a bounded number of cues ahead of the sender. The cues depend on
//! the source and the number of connections alone, so every server gets the same requests.

use super::{
    outline::{Edit, Effect, Outline},
    source::{Period, Source, has_failed},
};
use std::{
    collections::{BTreeSet, HashMap},
    mem,
    ops::ControlFlow,
    slice,
    sync::mpsc::SyncSender,
};
use zkfast_wire::{SessionId, Txn, TxnHeader};

/// A batch is handed over when its cues take this much memory.
const BATCH_BYTES: usize = 64 << 10;

/// The link that is always open. It holds the claim on the root, lays out the persistent znodes, and sends
/// the writes that have no logged session: those of the server itself, and of local sessions.
const OWN_LINK: usize = 0;

#[derive(Debug)]
pub(super) enum Action {
    /// The layout is complete, and the measurement begins.
    Begin,
    Open,
    /// Closes the session, which deletes these ephemerals.
    Close(Vec<Edit>),
    Single(Edit),
    Multi(Vec<Edit>),
}

#[derive(Debug)]
pub(super) struct Cue {
    pub(super) link: usize,
    /// Since the first transaction of the period, by the source's clock.
    pub(super) offset_ms: u64,
    /// The progress through the layout, or through the period, for the progress line.
    pub(super) percent: u64,
    pub(super) action: Action,
    /// The other links whose ephemerals this cue deletes.
    pub(super) owners: Vec<usize>,
}

impl Cue {
    pub(super) fn edits(&self) -> &[Edit] {
        match &self.action {
            Action::Begin | Action::Open => &[],
            Action::Single(edit) => slice::from_ref(edit),
            Action::Close(edits) | Action::Multi(edits) => edits,
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.edits().iter().map(|edit| size_of::<Edit>() + edit.path.len()).sum::<usize>()
    }
}

/// Assigns each logged session to a link. Sessions share links if there are too few.
struct LinkAssignment {
    links: HashMap<SessionId, usize>,
    /// For each link: its number of sessions, and the value of `changes` when that number last changed.
    uses: Vec<(usize, u64)>,
    /// The entries of `uses` with their links. The first is chosen next, so a link that was just closed is
    /// chosen last.
    ranking: BTreeSet<((usize, u64), usize)>,
    changes: u64,
}

impl LinkAssignment {
    fn new(connections: usize) -> Self {
        let ranking = (1..=connections).map(|link| ((0, 0), link)).collect();
        Self { links: HashMap::new(), uses: vec![(0, 0); connections + 1], ranking, changes: 0 }
    }

    fn link(&self, session: SessionId) -> usize {
        self.links.get(&session).copied().unwrap_or(OWN_LINK)
    }

    /// Assigns a link to a new session. Returns the link if it must be opened first.
    fn assign(&mut self, session: SessionId) -> Option<usize> {
        let &((sessions, _), link) = self.ranking.first().filter(|_| !self.links.contains_key(&session))?;
        self.links.insert(session, link);
        self.set(link, sessions + 1);
        (sessions == 0).then_some(link)
    }

    /// Returns whether the session was the last on its link.
    fn release(&mut self, session: SessionId) -> bool {
        let Some(link) = self.links.remove(&session) else { return false };
        self.set(link, self.uses[link].0 - 1);
        self.uses[link].0 == 0
    }

    fn set(&mut self, link: usize, sessions: usize) {
        self.changes += 1;
        self.ranking.remove(&(self.uses[link], link));
        self.uses[link] = (sessions, self.changes);
        self.ranking.insert((self.uses[link], link));
    }
}

/// Facts about the source for the report.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct ScriptFacts {
    /// The znodes of the layout.
    pub(super) znodes: u64,
    /// The shortest and the longest value that was sent.
    pub(super) value_bytes: Option<(usize, usize)>,
    /// The most sessions that were open at the same time.
    pub(super) sessions_max: usize,
}

struct Script {
    assignment: LinkAssignment,
    facts: ScriptFacts,
    offset_ms: u64,
    percent: u64,
    batch: Vec<Cue>,
    batch_bytes: usize,
    /// `None` once the sender has stopped.
    out: Option<SyncSender<Vec<Cue>>>,
}

/// Sends the cues of `period` to `out`. Returns the tree that they leave.
pub(super) fn write(
    source: &Source,
    period: Period,
    connections: usize,
    out: SyncSender<Vec<Cue>>,
    is_stopped: impl Fn() -> bool,
) -> anyhow::Result<(Outline, ScriptFacts)> {
    let mut outline = Outline::new();
    source.snapshot(|entry| outline.load(entry))?;
    let mut script = Script {
        assignment: LinkAssignment::new(connections),
        facts: ScriptFacts::default(),
        offset_ms: 0,
        percent: 0,
        batch: Vec::new(),
        batch_bytes: 0,
        out: Some(out),
    };
    let (mut played, mut is_complete) = (0, false);
    source.transactions(|header, txn, _| {
        if header.zxid == period.first {
            script.lay_out(&mut outline);
        }
        if !has_failed(txn) {
            let action = apply(&mut outline, header.session, txn);
            if header.zxid >= period.first {
                let offset_ms = header.time_ms.saturating_sub(period.first_ms);
                script.offset_ms = script.offset_ms.max(offset_ms.try_into().unwrap_or(0));
                script.percent = played * 100 / period.transactions;
                played += 1;
                script.play(header, action);
            }
        }
        is_complete = header.zxid >= period.last;
        let is_over = is_complete || script.out.is_none() || is_stopped();
        if is_over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    anyhow::ensure!(
        played == period.transactions && is_complete || script.out.is_none() || is_stopped(),
        "the logs in {} were purged or cut during the replay; replay a copy of them",
        source.path.display()
    );
    script.send_batch();
    Ok((outline, script.facts))
}

/// Applies a successful transaction to the outline, and returns the action that repeats it.
fn apply(outline: &mut Outline, session: SessionId, txn: &Txn<'_>) -> Option<Action> {
    match txn {
        Txn::CreateSession { .. } => outline.open_sessions.insert(session).then_some(Action::Open),
        Txn::CloseSession { .. } => Some(Action::Close(outline.close(session))),
        Txn::Multi(parts) => {
            let edits: Vec<Edit> = parts.iter().filter_map(|part| outline.apply(session, part)).collect();
            (!edits.is_empty()).then_some(Action::Multi(edits))
        }
        single => outline.apply(session, single).map(Action::Single),
    }
}

impl Script {
    fn lay_out(&mut self, outline: &mut Outline) {
        self.push(OWN_LINK, Action::Open);
        outline.open_sessions.iter().for_each(|session| self.open(*session));
        let count = outline.nodes.len() as u64;
        for (path, node) in &mut outline.nodes {
            node.first_version = node.version;
            let effect = Effect::Create { bytes: node.bytes, is_ephemeral: node.owner.is_some() };
            let link = node.owner.map_or(OWN_LINK, |owner| self.assignment.link(owner));
            self.percent = self.facts.znodes * 100 / count;
            self.facts.znodes += 1;
            self.push(link, Action::Single(Edit { path: path.clone(), effect }));
        }
        self.push(OWN_LINK, Action::Begin);
    }

    fn play(&mut self, header: &TxnHeader, action: Option<Action>) {
        let link = self.assignment.link(header.session);
        match action {
            None => {}
            Some(Action::Open) => self.open(header.session),
            Some(Action::Close(edits)) => match self.assignment.release(header.session) {
                true => self.push(link, Action::Close(edits)),
                false => edits.into_iter().for_each(|edit| self.push(link, Action::Single(edit))),
            },
            Some(action) => self.push(link, action),
        }
    }

    fn open(&mut self, session: SessionId) {
        if let Some(link) = self.assignment.assign(session) {
            self.push(link, Action::Open);
        }
        self.facts.sessions_max = self.facts.sessions_max.max(self.assignment.links.len());
    }

    fn push(&mut self, link: usize, action: Action) {
        let mut cue =
            Cue { link, offset_ms: self.offset_ms, percent: self.percent, action, owners: Vec::new() };
        let owner_of = |edit: &Edit| match edit.effect {
            Effect::Delete { owner } => self.assignment.links.get(&owner?).copied(),
            _ => None,
        };
        cue.owners = cue.edits().iter().filter_map(owner_of).filter(|owner| *owner != link).collect();
        for edit in cue.edits() {
            if let Effect::Create { bytes, .. } | Effect::Set { bytes } = edit.effect {
                let (least, most) = self.facts.value_bytes.unwrap_or((bytes, bytes));
                self.facts.value_bytes = Some((least.min(bytes), most.max(bytes)));
            }
        }
        self.batch_bytes += cue.memory_bytes();
        self.batch.push(cue);
        if self.batch_bytes >= BATCH_BYTES {
            self.send_batch();
        }
    }

    fn send_batch(&mut self) {
        let batch = mem::take(&mut self.batch);
        self.batch_bytes = 0;
        self.out.take_if(|out| out.send(batch).is_err());
    }
}
