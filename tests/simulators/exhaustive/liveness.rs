//! The return to service, which is checked from every state at rest.

use super::{
    network::SERVERS,
    safety::{Check, Finding},
    server::Server,
    world::{Action, World, is_majority},
};
use zkfast_zab::Condition;

/// A member obeys one repair order a minute.
const RETURN_MS_MAX: u64 = 70_000;

/// Ends the faults in stages: the network heals, the stopped servers start, and an operator accepts the loss if that is needed.
pub fn check(world: &mut World) -> Check {
    if world.allows(Action::Heal) {
        world.act(Action::Heal);
        world.run_to_rest()?;
    }
    if world.running().count() < SERVERS.len() {
        if has_intact_majority(world) {
            await_equal_data(world)?;
        }
        for id in SERVERS {
            if world.server(id).node.is_none() {
                world.act(Action::Start(id));
            }
        }
        world.run_to_rest()?;
    }
    if has_intact_majority(world) || has_complete_server(world) {
        return await_equal_data(world);
    }
    await_state(world, |world| {
        for id in SERVERS {
            if world.writer().is_none() && world.allows(Action::AcceptLoss(id)) {
                world.act(Action::AcceptLoss(id));
            }
        }
        // Without any usable tree, only a backup helps.
        world.writer().is_some() || world.running().all(|server| server.condition() == Condition::Lost)
    })
}

/// An empty server cannot tell that it has lost nothing, unless the ensemble is new.
fn is_intact(world: &World, server: &Server) -> bool {
    let is_new = world.servers.iter().all(|server| server.disk.is_empty());
    let disk = &server.disk;
    !disk.has_lost_files
        && !is_lone_suspect(world, server)
        && disk.data.flaw == 0
        && (!disk.is_empty() || is_new)
}

/// Whether this server alone has the newest writes, and their digests differ from its tree. No peer can show that the tree is sound.
fn is_lone_suspect(world: &World, server: &Server) -> bool {
    server.condition() == Condition::Suspect
        && world.running().all(|other| other.id == server.id || other.disk.durable < server.disk.durable)
}

fn has_intact_majority(world: &World) -> bool {
    is_majority(world.running().filter(|server| is_intact(world, server)).count())
}

/// Whether an intact server has the newest epoch and the newest proposal, and it is known which trees are wrong.
fn has_complete_server(world: &World) -> bool {
    let newest = (world.running().filter_map(|server| server.disk.current).max(), world.proposed);
    world.running().all(|server| server.disk.data.flaw == 0 || server.condition().is_recovering())
        && world.running().all(|server| server.condition() != Condition::Suspect)
        && world
            .running()
            .any(|server| is_intact(world, server) && (server.disk.current, server.disk.durable) == newest)
}

/// Each leader is given one write, because only a write compares digests.
fn await_equal_data(world: &mut World) -> Check {
    let mut written_in = None;
    await_state(world, |world| {
        let Some(id) = world.writer() else { return false };
        let leader = &world.server(id).disk;
        if std::mem::replace(&mut written_in, leader.current) != leader.current {
            world.act(Action::Write(id));
            return false;
        }
        world.running().all(|server| {
            let is_equal = server.disk.data == leader.data && server.comparison.zxid == leader.data.last();
            // A server that has the writes which an operator gave up keeps them, and stays out.
            is_equal && (server.id == id || server.follows()) || world.was_forced && server.disk.has_diverged
        })
    })
}

fn await_state(world: &mut World, mut is_reached: impl FnMut(&mut World) -> bool) -> Check {
    let deadline_ms = world.now_ms + RETURN_MS_MAX;
    while !is_reached(world) {
        if world
            .running()
            .any(|server| server.disk.data.flaw != 0 && server.condition() == Condition::Dissenting)
        {
            return Err(Finding::WrongTreeDissents);
        }
        if world.now_ms > deadline_ms {
            return Err(Finding::NoReturnToService);
        }
        world.wait()?;
    }
    Ok(())
}
