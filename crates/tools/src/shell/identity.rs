//! Evaluates ACLs for the shell's own session, and builds the *temporary entry*. `import`, `restore` and
//! `undo` add that entry to a node's ACL while the final ACL would forbid their own writes.
//!
//! The entry names one SASL or digest login. It never names an address or a certificate, which other clients
//! may share.

use super::{error::CommandError, state::Shell};
use std::cell::OnceCell;
use zkfast_config::digest::possible_identities;
use zkfast_host::text::escaped;
use zkfast_tree::acl::allowed;
use zkfast_wire::{Acl, Id, Perms};

#[derive(Default)]
pub(super) struct ShellIdentity {
    /// For each password, the identities that it may have on the server.
    digests: Vec<Vec<Id<'static>>>,
    /// The reply to whoAmI. It is requested only if needed, because ZooKeeper before 3.7 lacks that operation.
    reported: OnceCell<Vec<Id<'static>>>,
}

impl ShellIdentity {
    pub(super) fn of(shell: &Shell) -> Self {
        let ids = |text: &String| {
            possible_identities(text.as_bytes()).map(|id| Id::new("digest", &id).into_owned())
        };
        Self {
            digests: shell.session.digest_logins.iter().map(|text| ids(text).into()).collect(),
            ..Self::default()
        }
    }

    fn reported(&self, shell: &Shell) -> &[Id<'static>] {
        self.reported.get_or_init(|| shell.client().who_am_i().unwrap_or_default())
    }

    /// The permissions among `wanted` that `acl` does not give this session.
    pub(super) fn missing_perms(&self, shell: &Shell, acl: &[Acl<'_>], wanted: Perms) -> Option<Perms> {
        let has = |one| {
            allowed(acl, one, &[])
                || self.digests.iter().any(|ids| allowed(acl, one, ids))
                || allowed(acl, one, self.reported(shell))
        };
        let each = Perms::LETTERS.into_iter().map(|(_, one)| one);
        each.filter(|one| wanted.any(*one) && !has(*one)).reduce(Perms::or)
    }

    /// The temporary entries. `None` without a login.
    pub(super) fn temporary_entries(&self, shell: &Shell) -> Option<Vec<Acl<'static>>> {
        let logins = Vec::from_iter(self.reported(shell).iter().filter(|id| id.scheme != "ip"));
        let ids = match (logins.iter().find(|id| id.scheme == "sasl"), self.digests.last()) {
            (Some(sasl), _) => vec![(*sasl).clone()],
            // The server stores the session's only login in place of `auth`, with the right algorithm.
            (None, Some(_)) if logins.len() == 1 => vec![Id::new("auth", "")],
            (None, digests) => digests?.clone(),
        };
        Some(ids.into_iter().map(|id| Acl { perms: Perms::ALL, id }).collect())
    }

    /// Whether `live` is `saved` with this login's temporary entries, as an interrupted run leaves it.
    pub(super) fn is_temporary_acl(
        &self,
        shell: &Shell,
        saved: &[Acl<'static>],
        live: &[Acl<'static>],
    ) -> bool {
        let is_own = |Acl { perms, id }: &Acl<'static>| {
            *perms == Perms::ALL
                && (self.digests.iter().any(|ids| ids.contains(id))
                    || id.scheme == "sasl" && self.reported(shell).contains(id))
        };
        let mut added = live.iter().filter(|entry| !saved.contains(entry)).peekable();
        added.peek().is_some() && saved.iter().all(|entry| live.contains(entry)) && added.all(is_own)
    }
}

/// How to log in. `addauth` is of no use to `zkfast undo` or to a single command, whose session ends with it.
pub(super) fn login_hint(shell: &Shell) -> &'static str {
    if shell.runs_one_command {
        "For a digest login, write USER:PASSWORD into a file, and add: --digest-file FILE"
    } else {
        "For a digest login, first run: addauth digest USER:PASSWORD"
    }
}

/// The error for a session that lacks `perms` on `path`. `alternative` continues the list of logins that would do.
pub(super) fn login_needed(
    shell: &Shell,
    path: &str,
    acl: &[Acl<'_>],
    perms: Perms,
    alternative: &str,
) -> CommandError {
    let name = |Acl { id: Id { scheme, id }, .. }: &Acl<'_>| {
        let user = if scheme == "digest" { id.split(':').next().unwrap_or_default() } else { id };
        format!("{}:{} or ", escaped(scheme), escaped(user))
    };
    let holders: String = acl.iter().filter(|entry| entry.perms.any(perms)).map(name).collect();
    CommandError::invalid(format!(
        "Insufficient permission: this command needs '{}' on {path}. Nothing was changed. Log in as {holders}a super user{alternative}. \
         {}",
        perms.letters(),
        login_hint(shell)
    ))
}
