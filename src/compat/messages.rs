//! The released messages between the cores, as views of `runtime::submission` and `runtime::delivery`.
//!
//! These enums can get no new variant, so a negative timeout stands for one.

use crate::runtime::{
    delivery,
    gather::Gather,
    messages::{CommitBatch, ConnectionId, ReplyAddress, Touched, Write},
    read_handle::ReadHandleRequest,
    submission,
};
use std::sync::Arc;
use zkfast_tree::Reader;
use zkfast_wire::{ErrorCode, SessionId, Zxid};

/// The timeout of a `ResumeSession` that stands for `CheckStranded`.
const STRANDED: i32 = -1;

#[derive(Debug)]
pub enum Submission {
    OpenSession { connection: ConnectionId, timeout_ms: i32 },
    ResumeSession { connection: ConnectionId, session: SessionId, password: [u8; 16], timeout_ms: i32 },
    Write(Write),
    Sync { asker: ReplyAddress, session: SessionId },
    GetEphemerals { asker: ReplyAddress, session: SessionId, prefix: Box<str> },
    Touch(Vec<Touched>),
    Gone { connection: ConnectionId, session: SessionId, heard: Option<Touched> },
    Closed { connection: ConnectionId },
    Gather(Arc<Gather>),
    Gathered(Arc<Gather>),
    Lend(Arc<ReadHandleRequest>),
    Quiet,
    StartedOver,
}

#[derive(Debug)]
pub enum Delivery {
    Batch(Arc<CommitBatch>),
    Resumed { connection: ConnectionId, session: SessionId, timeout_ms: i32 },
    Refused { connection: ConnectionId },
    Synced { asker: ReplyAddress },
    Ephemerals { asker: ReplyAddress, paths: Arc<[Box<str>]> },
    Failed { asker: ReplyAddress, code: ErrorCode },
    Close { connection: ConnectionId, reason: CloseReason },
    Serve(Box<Reader>),
    ServeReadOnly(Box<Reader>),
    NotReadOnly { connection: ConnectionId },
    LocalClosed { asker: ReplyAddress, session: SessionId },
    StopServing,
    View(Zxid),
    Tree(Box<Reader>),
    StartOver,
    Gather(Arc<Gather>),
    Gathered(Arc<Gather>),
    Stop,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CloseReason {
    SessionMoved,
    NoSpace,
    ReadOnly,
    LocalExpired,
    Undecided,
    PassedOver,
    LeaderDeposed,
}

/// Converts between a view and its private type. The variants in `same` are alike in both. The arms in
/// `to_own` and `to_view` come first, and handle the others.
macro_rules! conversions {
    (
        $view:ident <=> $module:ident;
        same { $($variant:ident $(($value:ident))? $({ $($field:ident),* })?,)* }
        to_own { $($to_own:tt)* }
        to_view { $($to_view:tt)* }
    ) => {
        impl From<$view> for $module::$view {
            fn from(view: $view) -> Self {
                match view {
                    $($to_own)*
                    $($view::$variant $(($value))? $({ $($field),* })? => {
                        Self::$variant $(($value))? $({ $($field),* })?
                    })*
                }
            }
        }

        impl From<$module::$view> for $view {
            fn from(own: $module::$view) -> Self {
                match own {
                    $($to_view)*
                    $($module::$view::$variant $(($value))? $({ $($field),* })? => {
                        Self::$variant $(($value))? $({ $($field),* })?
                    })*
                }
            }
        }
    };
}

conversions! {
    Submission <=> submission;
    same {
        OpenSession { connection, timeout_ms },
        ResumeSession { connection, session, password, timeout_ms },
        Write(write),
        Sync { asker, session },
        GetEphemerals { asker, session, prefix },
        Touch(touched),
        Gone { connection, session, heard },
        Closed { connection },
        Gather(gather),
        Gathered(gather),
        Lend(request),
        Quiet,
        StartedOver,
    }
    to_own {
        Submission::ResumeSession { connection, session, password, timeout_ms: STRANDED } => {
            Self::CheckStranded { connection, session, password }
        }
    }
    to_view {
        submission::Submission::CheckStranded { connection, session, password } => {
            Self::ResumeSession { connection, session, password, timeout_ms: STRANDED }
        }
    }
}

conversions! {
    Delivery <=> delivery;
    same {
        Batch(batch),
        Resumed { connection, session, timeout_ms },
        Refused { connection },
        Synced { asker },
        Ephemerals { asker, paths },
        Failed { asker, code },
        Serve(reader),
        ServeReadOnly(reader),
        NotReadOnly { connection },
        LocalClosed { asker, session },
        StopServing,
        View(zxid),
        Tree(reader),
        StartOver,
        Gather(gather),
        Gathered(gather),
        Stop,
    }
    to_own {
        Delivery::Resumed { connection, session, timeout_ms: negated @ ..0 } => {
            Self::Revalidated { connection, session, timeout_ms: -negated }
        }
        Delivery::Close { connection, reason } => Self::Close { connection, reason: reason.into() },
    }
    to_view {
        delivery::Delivery::Revalidated { connection, session, timeout_ms } => {
            Self::Resumed { connection, session, timeout_ms: -timeout_ms }
        }
        delivery::Delivery::LocalOpened { connection, session, timeout_ms } => {
            Self::Resumed { connection, session, timeout_ms }
        }
        delivery::Delivery::Close { connection, reason } => Self::Close { connection, reason: reason.into() },
    }
}

conversions! {
    CloseReason <=> delivery;
    same { SessionMoved, NoSpace, ReadOnly, LocalExpired, Undecided, PassedOver, }
    to_own {
        // Both close at once, and the client retries.
        CloseReason::LeaderDeposed => Self::Undecided,
    }
    to_view {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::lanes::{lane, mute_doorbell};

    const CONNECTION: ConnectionId = ConnectionId { core: 0, slot: 1, generation: 2 };

    /// Danger: between a released pipeline and a released core, a session is resumed before its move is
    /// committed.
    #[test]
    fn revalidation_crosses_a_released_lane() {
        let (sender, receiver) = lane::<Delivery>(1, mute_doorbell().0);
        let (sender, receiver) = (sender.converted(), receiver.converted());
        let (connection, session) = (CONNECTION, SessionId(7));
        let revalidated = || delivery::Delivery::Revalidated { connection, session, timeout_ms: 4000 };
        let expected = format!("{:?}", revalidated());
        sender.push(revalidated()).expect("a free slot");
        assert_eq!((sender.len(), sender.room(), receiver.is_empty()), (1, 0, false));
        let returned = sender.push(revalidated()).expect_err("the lane is full");
        let delivered: delivery::Delivery = receiver.pop().expect("a delivery");
        assert_eq!([returned, delivered].map(|delivery| format!("{delivery:?}")), [&*expected; 2]);
    }

    /// Danger: a client whose history is gone gets its session back.
    #[test]
    fn stranded_client_stays_so_in_the_view() {
        let (connection, session, password) = (CONNECTION, SessionId(7), [3; 16]);
        let view = Submission::from(submission::Submission::CheckStranded { connection, session, password });
        assert!(matches!(view, Submission::ResumeSession { timeout_ms: -1, .. }));
        assert!(matches!(view.into(), submission::Submission::CheckStranded { .. }));
    }
}
