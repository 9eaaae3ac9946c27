//! Breadth-first search over sequences of actions.

use super::{
    liveness,
    safety::Finding,
    world::{Action, World},
};
use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
};

/// A number of actions, and how many of them are early: they interrupt a run before it rests.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub actions: usize,
    pub early: usize,
}

/// The part of the state space that one search covers.
#[derive(Clone, Debug)]
pub struct Scope {
    pub name: &'static str,
    /// Leads from empty, stopped servers to the first state.
    pub opening: Vec<Action>,
    pub actions: Vec<Action>,
    /// The setting of the servers that start after the opening.
    pub votes_empty: bool,
    /// A run with one of these findings ends, and is counted.
    pub excluded: &'static [Finding],
}

#[derive(Debug)]
pub struct Counterexample {
    pub finding: Finding,
    world: Box<World>,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} after {:?}", self.finding, self.world.trace)?;
        self.world.servers.iter().try_for_each(|server| write!(f, "\n    {server}"))
    }
}

impl Scope {
    pub fn first_state(&self) -> World {
        let mut world = World::new();
        for action in &self.opening {
            world.act(*action);
            world.run_to_rest().expect("the opening breaks no invariant");
        }
        world.votes_empty = self.votes_empty;
        world.trace.clear();
        world
    }

    /// Prints the bounds, and the size of the search or its first counterexample.
    pub fn search(&self, bounds: Bounds) -> Result<(), Counterexample> {
        let Bounds { actions, early } = bounds;
        print!("{}: up to {actions} of {} actions, {early} early: ", self.name, self.actions.len());
        let mut search = Search {
            scope: self,
            pending: vec![Vec::new(); actions + 1],
            seen: HashMap::new(),
            run_count: 0,
            step_count: 0,
            excluded: BTreeMap::new(),
        };
        search.explore(bounds).inspect_err(|counterexample| println!("{counterexample}"))?;
        let Search { seen, run_count, step_count, excluded, .. } = search;
        println!(
            "{} states at rest, {run_count} runs, {step_count} steps, excluded {excluded:?}",
            seen.len()
        );
        Ok(())
    }

    /// Repeats a counterexample, and prints its messages.
    pub fn explain(&self, counterexample: &Counterexample) {
        let mut world = self.first_state();
        world.is_verbose = true;
        let actions = counterexample.world.trace.iter().map(|(step, action)| (*step, Some(*action)));
        for (step, action) in actions.chain([(counterexample.world.step_count, None)]) {
            while world.step_count < step {
                if world.advance() == Ok(None) && world.step_count < step {
                    _ = world.wait();
                }
            }
            action.into_iter().for_each(|action| world.act(action));
        }
    }
}

struct Search<'a> {
    scope: &'a Scope,
    /// The states to continue from, by the number of actions left, each with the number of early actions left.
    pending: Vec<Vec<(World, usize)>>,
    /// For each fingerprint, the bounds that were left when it was reached.
    seen: HashMap<u64, Vec<Bounds>>,
    run_count: u64,
    step_count: u64,
    excluded: BTreeMap<Finding, u64>,
}

impl Search<'_> {
    fn explore(&mut self, bounds: Bounds) -> Result<(), Counterexample> {
        self.rest(self.scope.first_state(), bounds)?;
        for actions in (0..bounds.actions).rev() {
            for (world, early) in std::mem::take(&mut self.pending[actions + 1]) {
                for action in self.scope.actions.iter().filter(|action| world.allows(**action)) {
                    self.run(world.clone(), *action, Bounds { actions, early })?;
                }
            }
        }
        Ok(())
    }

    /// Runs from an action to the next rest, and branches on the way if early actions are left.
    fn run(&mut self, mut world: World, action: Action, left: Bounds) -> Result<(), Counterexample> {
        self.run_count += 1;
        self.guard(&mut world, |world| {
            world.act(action);
            Ok(())
        })?;
        let mut stepped = None;
        loop {
            if let (Some(actions), Some(early)) = (left.actions.checked_sub(1), left.early.checked_sub(1)) {
                for next in &self.scope.actions {
                    if stepped.is_none_or(|id| next.concerns(id) || world.starts_stopped_server(*next))
                        && world.allows(*next)
                    {
                        self.run(world.clone(), *next, Bounds { actions, early })?;
                    }
                }
            }
            match self.guard(&mut world, World::advance)? {
                None => return Ok(()),
                Some(None) => return self.rest(world, left),
                Some(server) => stepped = server,
            }
        }
    }

    fn rest(&mut self, mut world: World, left: Bounds) -> Result<(), Counterexample> {
        let visits = self.seen.entry(world.fingerprint()).or_default();
        if visits.iter().any(|visit| visit.actions >= left.actions && visit.early >= left.early) {
            return Ok(());
        }
        visits.push(left);
        if left.actions > 0 {
            self.pending[left.actions].push((world.clone(), left.early));
        }
        if visits.len() == 1 {
            self.guard(&mut world, liveness::check)?;
        }
        Ok(())
    }

    /// Counts the steps of `work`, and turns its finding or panic into a counterexample. `None` for an excluded finding.
    fn guard<T>(
        &mut self,
        world: &mut World,
        work: impl FnOnce(&mut World) -> Result<T, Finding>,
    ) -> Result<Option<T>, Counterexample> {
        let before = world.step_count;
        let outcome = catch_unwind(AssertUnwindSafe(|| work(world))).unwrap_or(Err(Finding::Panic));
        self.step_count += world.step_count - before;
        match outcome {
            Ok(value) => Ok(Some(value)),
            Err(finding) if self.scope.excluded.contains(&finding) => {
                *self.excluded.entry(finding).or_default() += 1;
                Ok(None)
            }
            Err(finding) => Err(Counterexample { finding, world: Box::new(world.clone()) }),
        }
    }
}
