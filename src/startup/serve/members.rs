//! Updates the configuration files and the client port when the membership changes.

use super::client_ports::PortMover;
use crate::{clients::MovablePorts, metrics::MetricsRegistry, pipeline::MembersListener};
use std::{io, sync::Arc};
use zkfast_config::{Config, ensemble::files::MemberFiles};
use zkfast_storage::{DataDirs, member_lines};
use zkfast_wire::{Ensemble, ServerId};

/// Returns the callback for a member's pipeline, which calls it only with `reconfigEnabled`.
pub(super) fn listener(
    cfg: &Config,
    me: ServerId,
    ports: &Arc<MovablePorts>,
    registry: &Arc<MetricsRegistry>,
) -> io::Result<MembersListener> {
    let files = cfg.file.as_deref().map(|file| MemberFiles::new(file, me));
    let mut files =
        files.map(|files| FileKeeper { files, me, stored: cfg.ensemble.clone(), is_failing: false });
    let start_mover = || PortMover::start(cfg, Arc::clone(ports), Arc::clone(registry));
    let mut move_port = cfg.member.reconfig_enabled.then(start_mover).transpose()?;
    // The first call also records the server lines with which this server was started.
    let mut start = Some((DataDirs::new(&cfg.data_dir, None).snapshots, cfg.ensemble.clone()));
    Ok(Box::new(move |stored| {
        if let Some((directory, lines)) = start.take()
            && let Err(error) = member_lines::note_start(&directory, &lines)
        {
            log::warn!(
                "cannot write to {}: {error}. No data is affected. Check its free space and permissions",
                directory.display()
            );
        }
        files.iter_mut().for_each(|files| files.follow(&stored.committed, stored.pending.as_ref()));
        move_port.iter_mut().for_each(|move_port| move_port(&stored.committed));
    }))
}

/// Keeps zoo.cfg and its dynamic configuration files up to date (Q66).
struct FileKeeper {
    files: MemberFiles,
    me: ServerId,
    /// The membership in the files.
    stored: Ensemble,
    /// The last write failed.
    is_failing: bool,
}

impl FileKeeper {
    fn follow(&mut self, committed: &Ensemble, pending: Option<&Ensemble>) {
        // A server that is about to join keeps its own lines, without which it could not start again.
        let is_joining = self.stored.version == 0 && committed.member(self.me).is_none();
        let is_due = committed.version > self.stored.version && !is_joining;
        let old_client = self.stored.member(self.me).and_then(|own| own.client.as_ref());
        let written = if is_due { self.files.write_dynamic(committed, old_client) } else { Ok(()) };
        if is_due && written.is_ok() {
            self.stored = committed.clone();
        }
        let outcome = written.and_then(|()| self.files.write_next(pending));
        if let Some(error) = outcome.as_ref().err().filter(|_| !self.is_failing) {
            log::warn!(
                "cannot write the ensemble's members to {error}. No data is affected: this server goes by the members in its data \
                 directory. But Apache's server and scripts that read the files would see old ones. Let this server write to that directory"
            );
        }
        self.is_failing = outcome.is_err();
    }
}
