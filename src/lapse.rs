//! Precautions of the pipeline and of the client cores that a test leaves out, one at a time, to prove that the simulator of the whole
//! server notices (`tests/turns`). `zab` has those of the order in the same way.
//!
//! Only builds for tests have the feature `mutations`. In every other one [`is_on`](Lapse::is_on) is false when the code is
//! compiled, and nothing of this is left.

/// One precaution that is left out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lapse {
    /// What comes over a connection that its client has left is done (C12).
    LeftConnectionObeyed,
    /// The pipeline takes no turn while its disk writes, and the client cores answer as if it did.
    DiskAwaited,
    /// An image takes the place of any history (P14).
    ForeignImageTaken,
    /// No session expires in a tick that is late, however often that happens.
    ExpiryPutOff,
    /// A client core that does not run is waited for.
    CoreAwaited,
    /// Whatever does not fit into a client core's lane is kept, and more is taken.
    OverflowUnbounded,
    /// A snapshot holds on to whatever it could read, as long as it takes.
    SnapshotPins,
    /// Client cores answer whether the ensemble hears of their sessions or not.
    PulseUnheard,
    /// A client that comes back is told so before it is known what became of what it asked.
    WelcomedEarly,
    /// A new leader does not know when the sessions of its ensemble expire (S8).
    DeadlinesForgotten,
    /// A session may write through a server that it has left for another one (S12).
    MovedSessionObeyed,
    /// An event follows the answers that show what it tells of (W16).
    EventsLast,
    /// What the clients of a lost learner asked is done (Q45).
    LostLearnerObeyed,
    /// What was asked in a role that has ended is done in the next one.
    FormerRoleObeyed,
    /// What is told to a client core overtakes what had no room in its lane.
    LaneOvertaken,
    /// A client is told that its session is over before that is committed.
    EndToldEarly,
    /// A session lives on only by what the server hears that was asked for it last.
    OwnerAloneHeard,
    /// A client core answers reads while its lane lacks what other cores have told.
    BehindUnnoticed,
    /// A leader that was replaced says of a session that it never knew that it is over.
    UnknownToldEnded,
    /// Sessions expire while a client core has heard of more than its lane took.
    TouchesUnawaited,
    /// A leader renews its lease with every turn, whether a quorum answers or not.
    LeaseWithoutQuorum,
    /// A learner renews its lease when it queues its touches, whether they arrive or not.
    LeaseWithoutReceipt,
    /// Heartbeats follow the tick, however short sessions are.
    HeartbeatsByTick,
}

impl Lapse {
    /// All of them.
    pub const ALL: [Self; 23] = [
        Self::LeftConnectionObeyed,
        Self::DiskAwaited,
        Self::ForeignImageTaken,
        Self::ExpiryPutOff,
        Self::CoreAwaited,
        Self::OverflowUnbounded,
        Self::SnapshotPins,
        Self::PulseUnheard,
        Self::WelcomedEarly,
        Self::DeadlinesForgotten,
        Self::MovedSessionObeyed,
        Self::EventsLast,
        Self::LostLearnerObeyed,
        Self::FormerRoleObeyed,
        Self::LaneOvertaken,
        Self::EndToldEarly,
        Self::OwnerAloneHeard,
        Self::BehindUnnoticed,
        Self::UnknownToldEnded,
        Self::TouchesUnawaited,
        Self::LeaseWithoutQuorum,
        Self::LeaseWithoutReceipt,
        Self::HeartbeatsByTick,
    ];

    /// Whether this precaution is left out by the servers of this thread.
    #[cfg(feature = "mutations")]
    pub fn is_on(self) -> bool {
        CHOSEN.get() == Some(Some(self))
    }

    /// Whether this precaution is left out: never.
    #[cfg(not(feature = "mutations"))]
    #[inline(always)]
    pub const fn is_on(self) -> bool {
        false
    }

    /// From now on the servers of this thread are simulated, and leave this precaution out, or none.
    #[cfg(feature = "mutations")]
    pub fn choose(mutation: Option<Self>) {
        CHOSEN.set(Some(mutation));
    }
}

/// Whether the servers of this thread are simulated: then one that cannot go on panics, and leaves the process to the others.
#[cfg(feature = "mutations")]
pub(crate) fn is_simulated() -> bool {
    CHOSEN.get().is_some()
}

#[cfg(feature = "mutations")]
thread_local! {
    static CHOSEN: std::cell::Cell<Option<Option<Lapse>>> = const { std::cell::Cell::new(None) };
}
