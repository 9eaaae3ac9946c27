//! The released constructors of the pipeline and the client cores. Their lanes carry the released messages,
//! which each end converts.

use super::messages::{Delivery, Submission};
use crate::{
    clients::{ClientCore, ClientCoreSetup, ClientInbox, EdgeConfig, EdgeShared, core::Core},
    metrics::{CoreCounters, PipelineCounters},
    pipeline::{LogDisk, MemberOptions, Pipeline, PipelineLanes, PipelineOptions},
    runtime::{
        clock::Clock,
        lanes::{BellEnd, Doorbell, LaneReceiver, LaneSender},
        messages::Touched,
    },
};
use std::{io, sync::Arc};
use zkfast_storage::TxnLog;
use zkfast_tree::{Reader, Tree};
use zkfast_zab::quorum::QuorumError;

#[derive(Debug)]
pub struct CoreLanes {
    pub touches: LaneReceiver<Vec<Touched>>,
    pub submissions: LaneReceiver<Submission>,
    pub deliveries: LaneSender<Delivery>,
}

fn converted(cores: Vec<CoreLanes>) -> Vec<PipelineLanes> {
    let convert = |CoreLanes { touches, submissions, deliveries }| PipelineLanes {
        touches,
        submissions: submissions.converted(),
        deliveries: deliveries.converted(),
    };
    cores.into_iter().map(convert).collect()
}

#[doc(hidden)]
impl<F: LogDisk> Pipeline<F> {
    pub fn new(
        options: PipelineOptions,
        clock: Clock,
        tree: Tree,
        log: TxnLog<F>,
        cores: Vec<CoreLanes>,
        counters: Arc<PipelineCounters>,
    ) -> Self {
        Self::standalone(options, clock, tree, log, converted(cores), counters)
    }

    #[allow(clippy::too_many_arguments, reason = "each is a part that the caller has built")]
    pub fn member(
        options: PipelineOptions,
        member: MemberOptions,
        links: F::Links,
        clock: Clock,
        tree: Tree,
        log: TxnLog<F>,
        cores: Vec<CoreLanes>,
        doorbell: Doorbell,
        counters: Arc<PipelineCounters>,
    ) -> Result<Self, QuorumError> {
        let cores = converted(cores);
        Self::member_with_lines(options, member, links, clock, tree, log, cores, doorbell, counters)
    }
}

pub struct ClientCoreParts {
    pub index: u16,
    pub config: EdgeConfig,
    pub inbox: ClientInbox,
    pub reader: Reader,
    pub submissions: LaneSender<Submission>,
    pub touches: LaneSender<Vec<Touched>>,
    pub deliveries: LaneReceiver<Delivery>,
    pub bell: BellEnd,
    pub counters: Arc<CoreCounters>,
    pub shared: Arc<EdgeShared>,
}

#[doc(hidden)]
impl ClientCore {
    pub fn new(parts: impl Into<ClientCoreParts>) -> io::Result<Self> {
        let parts = parts.into();
        Self::set_up(ClientCoreSetup {
            index: parts.index,
            config: parts.config,
            inbox: parts.inbox,
            reader: parts.reader,
            submissions: parts.submissions.converted(),
            touches: parts.touches,
            deliveries: parts.deliveries.converted(),
            bell: parts.bell,
            counters: parts.counters,
            shared: parts.shared,
        })
    }
}

#[doc(hidden)]
impl Core {
    #[allow(clippy::too_many_arguments, reason = "the caller makes each part")]
    pub fn new(
        index: u16,
        config: impl Into<EdgeConfig>,
        shared: Arc<EdgeShared>,
        counters: Arc<CoreCounters>,
        reader: Reader,
        submissions: LaneSender<Submission>,
        touches: LaneSender<Vec<Touched>>,
        deliveries: LaneReceiver<Delivery>,
    ) -> Self {
        let (submissions, deliveries) = (submissions.converted(), deliveries.converted());
        Self::with_lanes(index, config.into(), shared, counters, reader, submissions, touches, deliveries)
    }
}
