//! The client side of a SASL login. With either mechanism the server must authenticate too.

use crate::{
    digest,
    gss::GssUsage,
    jaas::Section,
    kerberos::{KerberosClient, KerberosKeys},
    terms::{Audience, Refusal, UnfitSection},
};
use std::{fmt, sync::Arc};

/// The credentials to log in with. Cheap to clone.
#[derive(Clone)]
pub struct Initiator(Secret);

#[derive(Clone)]
enum Secret {
    Password(Arc<Account>),
    Kerberos(Arc<KerberosKeys>),
}

struct Account {
    audience: Audience,
    user: String,
    password: String,
}

impl Initiator {
    /// Creates an initiator from a section with `username` and `password`, or with a keytab or a ticket cache.
    pub fn new(section: &Section, audience: Audience) -> Result<Self, UnfitSection> {
        match (section.kerberos(), section.option("username"), section.option("password")) {
            (Some(module), ..) => {
                Ok(Self(Secret::Kerberos(KerberosKeys::new(section, module, GssUsage::Initiate)?.into())))
            }
            (None, Some(user), Some(password)) => Ok(Self::with_password(user, password, audience)),
            (None, ..) => Err(UnfitSection {
                what: format!("section {} does not say as whom to log in", section.name),
                fix: "Add username=\"NAME\" and password=\"PASSWORD\", or use Krb5LoginModule.",
            }),
        }
    }

    /// Creates an initiator for DIGEST-MD5 without a JAAS file.
    pub fn with_password(user: &str, password: &str, audience: Audience) -> Self {
        Self(Secret::Password(
            Account { audience, user: user.to_owned(), password: password.to_owned() }.into(),
        ))
    }

    /// Whether the mechanism is Kerberos, whose first step may wait for the KDC.
    pub fn is_kerberos(&self) -> bool {
        matches!(self.0, Secret::Kerberos(_))
    }

    /// Starts a login, and returns it with its first token. Only Kerberos uses `service_principal`, such as
    /// `zookeeper/host`.
    pub fn begin(&self, service_principal: &str) -> Result<(Initiating, Vec<u8>), Refusal> {
        match &self.0 {
            Secret::Password(account) => {
                Ok((Initiating(Stage::AwaitsChallenge(Arc::clone(account))), Vec::new()))
            }
            Secret::Kerberos(keys) => {
                let (client, token) = KerberosClient::new(keys, service_principal)?;
                Ok((Initiating(Stage::Kerberos(client)), token))
            }
        }
    }
}

/// The client-side state of one login.
pub struct Initiating(Stage);

enum Stage {
    AwaitsChallenge(Arc<Account>),
    Responded { expected_proof: String },
    Kerberos(KerberosClient),
    Complete,
    Failed,
}

impl Initiating {
    /// Processes the server's token and returns the response, if any. An empty response must be sent too.
    pub fn step(&mut self, token: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
        let answer;
        (answer, self.0) = match std::mem::replace(&mut self.0, Stage::Failed) {
            Stage::AwaitsChallenge(account) => {
                let (response, expected_proof) =
                    digest::respond(account.audience, &account.user, &account.password, token)?;
                (Some(response), Stage::Responded { expected_proof })
            }
            Stage::Responded { expected_proof } => {
                digest::confirm(&expected_proof, token)?;
                (None, Stage::Complete)
            }
            Stage::Kerberos(mut client) => {
                let (answer, is_last) = client.step(token)?;
                (Some(answer), if is_last { Stage::Complete } else { Stage::Kerberos(client) })
            }
            // With Kerberos the server's final message has no token.
            Stage::Complete if token.is_empty() => (None, Stage::Complete),
            Stage::Complete | Stage::Failed => return Err(Refusal::finished()),
        };
        Ok(answer)
    }

    /// Whether the server has authenticated, and the client has produced its last token.
    pub fn is_complete(&self) -> bool {
        matches!(self.0, Stage::Complete)
    }
}

impl fmt::Debug for Initiator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Initiator").finish_non_exhaustive()
    }
}

impl fmt::Debug for Initiating {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Initiating").finish_non_exhaustive()
    }
}
