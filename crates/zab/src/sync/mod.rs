//! The serving end of learner links, which a leader and an observer master share: each link's stage, and its synchronisation.

pub(crate) mod learner_links;
pub(crate) mod progress;
pub(crate) mod sync_plan;
pub(crate) mod synchroniser;
