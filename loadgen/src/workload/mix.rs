//! The description of a generated load: the weights of its operations (its *mix*), its pace, keys and values.

use crate::{
    units::ByteRange,
    workload::{
        keys::{KeySpace, Popularity},
        operation::Operation,
    },
};

/// Weights of operations.
#[derive(Clone, PartialEq, Debug)]
pub struct Mix {
    parts: Vec<(Operation, f64)>,
    total: f64,
}

impl Mix {
    pub(crate) fn only(operation: Operation) -> Self {
        Self { parts: vec![(operation, 1.0)], total: 1.0 }
    }

    /// The operations and their weights.
    pub fn parts(&self) -> &[(Operation, f64)] {
        &self.parts
    }

    pub(crate) fn has(&self, operation: Operation) -> bool {
        self.parts.iter().any(|(part, _)| *part == operation)
    }

    /// Chooses an operation at random, by weight.
    pub fn next(&self, random: &mut fastrand::Rng) -> Operation {
        if let [(only, _)] = self.parts[..] {
            return only;
        }
        let mut at = random.f64() * self.total;
        for (operation, weight) in &self.parts {
            if at < *weight {
                return *operation;
            }
            at -= weight;
        }
        self.parts[self.parts.len() - 1].0
    }

    /// The value of `--mix` for this mix.
    pub fn show(&self) -> String {
        let parts: Vec<String> =
            self.parts.iter().map(|(op, weight)| format!("{}={weight}", op.name())).collect();
        parts.join(",")
    }
}

/// Reads `set` or `set=40,get=40,create=10,delete=10`.
pub fn mix(text: &str) -> Result<Mix, String> {
    let names = Operation::ALL.iter().map(|operation| operation.name());
    let names = Vec::from_iter(names.filter(|name| Operation::in_mix(name).is_some())).join(", ");
    let mut parts: Vec<(Operation, f64)> = Vec::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, weight) = part.split_once('=').unwrap_or((part, "1"));
        let operation = Operation::in_mix(name)
            .ok_or_else(|| format!("`{name}` is not an operation; there are {names}"))?;
        let weight = weight.trim_end_matches('%').parse::<f64>().ok().filter(|w| w.is_finite() && *w >= 0.0);
        let weight =
            weight.ok_or_else(|| format!("`{part}` has no weight; write a number, such as {name}=40"))?;
        if parts.iter().any(|(seen, _)| *seen == operation) {
            return Err(format!("`{name}` is in the mix twice"));
        }
        parts.push((operation, weight));
    }
    parts.retain(|(_, weight)| *weight > 0.0);
    let total = parts.iter().map(|(_, weight)| weight).sum();
    if parts.is_empty() {
        return Err(format!(
            "`{text}` is an empty mix; write weights, such as set=40,get=60. There are {names}"
        ));
    }
    Ok(Mix { parts, total })
}

/// A mix that is sent at one rate.
#[derive(Clone, PartialEq, Debug)]
pub struct Stream {
    /// Operations per second, for all threads together.
    pub rate: f64,
    /// The operations.
    pub mix: Mix,
}

/// How requests follow each other.
#[derive(Clone, PartialEq, Debug)]
pub enum Pace {
    /// An open loop: requests follow a fixed schedule, however fast the server replies.
    Open {
        /// One or more streams, each with its rate.
        streams: Vec<Stream>,
        /// Exponential gaps instead of equal ones.
        poisson: bool,
        /// Requests that a connection may have in flight before later ones wait for a reply.
        in_flight_limit: usize,
    },
    /// A closed loop: each reply is followed by a new request.
    Closed {
        /// What is sent.
        mix: Mix,
        /// Requests in flight on each connection.
        in_flight: usize,
    },
}

impl Pace {
    /// Whether any mix includes the operation.
    pub fn has(&self, operation: Operation) -> bool {
        match self {
            Self::Open { streams, .. } => streams.iter().any(|stream| stream.mix.has(operation)),
            Self::Closed { mix, .. } => mix.has(operation),
        }
    }
}

/// The description of a load, which all sending threads share.
#[derive(Clone, Debug)]
pub struct Plan {
    /// How requests follow each other.
    pub pace: Pace,
    /// The nodes that are read and set.
    pub keys: KeySpace,
    /// How often each is chosen.
    pub popularity: Popularity,
    /// Sizes of values in bytes.
    pub values: ByteRange,
    /// setData parts of a multi.
    pub multi_parts: usize,
    /// Connections of the whole run.
    pub connections: usize,
    /// Where created nodes go: the base path of the run.
    pub root: String,
    /// First random seed.
    pub seed: u64,
    /// Check replies against each other.
    pub verify: bool,
}

/// The most watch cycles in progress on one connection of a closed loop. A cycle is a read that sets a watch,
/// a set, and the event.
const CYCLES_LIMIT: usize = 100;
/// The most watch cycles in progress on one connection of an open loop.
const CYCLES_OF_OPEN_LOOP: usize = 16;

pub(crate) fn max_watch_cycles_per_link(plan: &Plan) -> usize {
    match &plan.pace {
        _ if !plan.pace.has(Operation::Watch) => 0,
        Pace::Closed { in_flight, .. } => (*in_flight).min(CYCLES_LIMIT),
        Pace::Open { .. } => CYCLES_OF_OPEN_LOOP,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mix_comes_as_it_was_weighted() {
        let mix = mix("set=30,get=70").unwrap();
        let mut random = fastrand::Rng::with_seed(1);
        let sets = (0..100_000).filter(|_| mix.next(&mut random) == Operation::Set).count();
        assert!((29_000..31_000).contains(&sets), "{sets}");
        assert_eq!(mix.show(), "set=30,get=70");
    }

    #[test]
    fn invalid_mix_error_lists_the_operations() {
        assert!(mix("put=1").unwrap_err().contains("create-seq"));
        assert!(mix("set=x").unwrap_err().contains("set=40"));
        assert!(mix("").is_err());
        assert!(mix("set=0").is_err());
        assert!(mix("set,set").is_err());
    }
}
