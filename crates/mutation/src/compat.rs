//! Released names that the server does not use.
#![allow(deprecated, missing_docs)]

#[deprecated = "the client cores have no such faults"]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum OrderFault {
    ReadPostponedBeforeWrite,
    WritePassesWaitingRead,
    OutputStopsInput,
    EphemeralsSubmittedEarly,
}

impl OrderFault {
    pub fn is_on(self) -> bool {
        false
    }

    pub fn is_any_on() -> bool {
        false
    }

    #[cfg(feature = "mutations")]
    pub fn choose(_fault: Option<Self>) {}
}
