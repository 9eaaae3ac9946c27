//! The server side of a SASL login.

use crate::{
    digest,
    gss::GssUsage,
    jaas::Section,
    kerberos::{KerberosKeys, KerberosServer},
    terms::{Audience, LoginStep, Refusal, UnfitSection},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, PoisonError, RwLock},
};

/// The server-side credentials that logins are verified against. Cheap to clone, and clones share
/// their users.
#[derive(Clone)]
pub struct Acceptor(Secrets);

#[derive(Clone)]
enum Secrets {
    Passwords(Audience, Users),
    Kerberos(Arc<KerberosKeys>),
}

/// Passwords by name.
type Passwords = BTreeMap<String, String>;

/// The current users. The lock is held only to copy or replace the pointer.
#[derive(Clone)]
struct Users(Arc<RwLock<Arc<Passwords>>>);

impl Users {
    fn current(&self) -> Arc<Passwords> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }
}

/// How a user differs after [`Acceptor::replace_users`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UserChange {
    /// The user is new.
    Added,
    /// The user is gone.
    Removed,
    /// The user has another password.
    Password,
}

fn passwords(section: &Section) -> Result<Arc<Passwords>, UnfitSection> {
    let users = section.users();
    if users.is_empty() {
        let what = format!("section {} names no user", section.name);
        return Err(UnfitSection { what, fix: "Add user_NAME=\"PASSWORD\", or use Krb5LoginModule." });
    }
    Ok(users.into())
}

impl Acceptor {
    /// Creates an acceptor from a section with `user_NAME="PASSWORD"`, or with a principal and its keytab.
    pub fn new(section: &Section, audience: Audience) -> Result<Self, UnfitSection> {
        if let Some(module) = section.kerberos() {
            return Ok(Self(Secrets::Kerberos(KerberosKeys::new(section, module, GssUsage::Accept)?.into())));
        }
        Ok(Self(Secrets::Passwords(audience, Users(Arc::new(passwords(section)?.into())))))
    }

    /// Replaces the users by those of `section`, also for the logins in progress, and returns the changes. If
    /// this acceptor or the section uses Kerberos, it replaces nothing and returns `None`.
    ///
    /// # Errors
    /// If the section names no user. The old users stay.
    pub fn replace_users(
        &self,
        section: &Section,
    ) -> Result<Option<Vec<(String, UserChange)>>, UnfitSection> {
        let (Secrets::Passwords(_, users), None) = (&self.0, section.kerberos()) else { return Ok(None) };
        let (old, new) = (users.current(), passwords(section)?);
        *users.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(&new);
        let change = |name: &String| match (old.get(name), new.get(name)) {
            (None, _) => Some(UserChange::Added),
            (_, None) => Some(UserChange::Removed),
            (old, new) => (old != new).then_some(UserChange::Password),
        };
        let names = BTreeSet::from_iter(old.keys().chain(new.keys()));
        Ok(Some(names.into_iter().filter_map(|name| Some((name.clone(), change(name)?))).collect()))
    }

    /// Whether the mechanism is Kerberos, whose steps block on file I/O.
    pub fn is_kerberos(&self) -> bool {
        matches!(self.0, Secrets::Kerberos(_))
    }

    /// A login that waits for its first token.
    pub fn begin(&self) -> Accepting {
        Accepting(Stage::Fresh(self.0.clone()))
    }
}

/// The server-side state of one login.
pub struct Accepting(Stage);

enum Stage {
    Fresh(Secrets),
    Challenged { audience: Audience, users: Users, nonce: String },
    Proven { users: Users, name: String },
    Kerberos(KerberosServer),
    Finished,
}

impl Accepting {
    /// Whether this login has proved the password of a user who has been removed since.
    pub fn is_revoked(&self) -> bool {
        matches!(&self.0, Stage::Proven { users, name } if !users.current().contains_key(name))
    }

    /// Processes the client's next token. A login has at most three.
    ///
    /// # Errors
    /// If the token is invalid. After a failure or a completed login, every further token is rejected.
    pub fn step(&mut self, token: &[u8]) -> Result<LoginStep, Refusal> {
        let (step, stage) = match std::mem::replace(&mut self.0, Stage::Finished) {
            // The server sends the first challenge; the client's initial token is ignored.
            Stage::Fresh(Secrets::Passwords(audience, users)) => {
                let nonce = digest::nonce()?;
                let challenge = digest::challenge(audience, &nonce);
                (LoginStep::Challenge(challenge), Stage::Challenged { audience, users, nonce })
            }
            Stage::Challenged { audience, users, nonce } => {
                let step = digest::verify(audience, &nonce, &users.current(), token)?;
                if let LoginStep::Proven { name, .. } = &step {
                    self.0 = Stage::Proven { users, name: name.clone() };
                }
                return Ok(step);
            }
            // The stage must stay, so that `is_revoked` still knows the connection's user.
            proven @ Stage::Proven { .. } => {
                self.0 = proven;
                return Err(Refusal::finished());
            }
            Stage::Fresh(Secrets::Kerberos(keys)) => {
                let (server, step) = KerberosServer::new(&keys, token)?;
                (step, Stage::Kerberos(server))
            }
            Stage::Kerberos(mut server) => (server.step(token)?, Stage::Kerberos(server)),
            Stage::Finished => return Err(Refusal::finished()),
        };
        if let LoginStep::Challenge(_) = step {
            self.0 = stage;
        }
        Ok(step)
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acceptor").finish_non_exhaustive()
    }
}

impl fmt::Debug for Accepting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Accepting").finish_non_exhaustive()
    }
}
