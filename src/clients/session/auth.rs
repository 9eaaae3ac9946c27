//! Derives a client's identities from auth packets and certificates (rows A1-A7, A9, A11, A18, A19, A21, C21).

use super::kerberos::KerberosWorker;
use crate::clients::{
    AccessRules,
    connection::{Connection, close::Disconnect},
    context::{CoreContext, intake},
    flow::load::Load,
    replies::ReplyWriter,
};
use std::borrow::Cow;
use subtle::ConstantTimeEq;
use zkfast_config::{
    digest::digest_identity,
    limits,
    protection::{DigestAlgorithm, NameVerdict},
};
use zkfast_host::admin::local_login;
use zkfast_wire::{Decoder, ErrorCode, Id, OpCode, Request, Xid, Zxid};

/// The zxid in a reply that overtakes the outstanding requests (C16).
pub(super) const OVERTAKING_ZXID: Zxid = Zxid::ZERO;

/// Whether `id` is from digest credentials without a colon. Their user name is the whole secret.
pub(crate) fn reveals_secret(id: &Id<'_>, algorithm: DigestAlgorithm) -> bool {
    id.scheme == "digest" && digest_identity(user_name(id).as_bytes(), algorithm) == id.id
}

/// The identities that digest credentials prove, including `super` if their digest is `super_digest`.
pub(crate) fn digest_identities(
    credentials: &[u8],
    algorithm: DigestAlgorithm,
    super_digest: Option<&str>,
) -> Vec<Id<'static>> {
    let id = digest_identity(credentials, algorithm);
    let is_super = super_digest.is_some_and(|digest| digest.as_bytes().ct_eq(id.as_bytes()).into());
    let own = Id { scheme: Cow::Borrowed("digest"), id: Cow::Owned(id) };
    is_super.then_some(Id::new("super", "")).into_iter().chain([own]).collect()
}

/// The identities of a client whose certificate has this subject (A9), including `super` for the super user
/// (A7).
pub(crate) fn x509_identities(subject: String, access: &AccessRules) -> Vec<Id<'static>> {
    let is_super = access.super_subject.as_ref() == Some(&subject);
    let super_id = is_super.then(|| Id { scheme: Cow::Borrowed("super"), id: Cow::Owned(subject.clone()) });
    [Id { scheme: Cow::Borrowed("x509"), id: Cow::Owned(subject) }].into_iter().chain(super_id).collect()
}

/// The name that whoAmI shows for an identity: without the digest's secret part (OP29).
pub(crate) fn user_name(id: &Id<'_>) -> String {
    match &*id.scheme {
        "digest" => id.id.split(':').next().unwrap_or_default().to_owned(),
        // The certificate's subject is listed as a separate identity.
        "super" => String::new(),
        _ => id.id.clone().into_owned(),
    }
}

/// Whether adding `new` to the identities `old` would exceed the limit on their number or their bytes.
fn are_too_many(old: &[Id<'_>], new: &[Id<'_>]) -> bool {
    let lengths = old.iter().chain(new.iter().filter(|id| !old.contains(id))).map(|id| id.id.len());
    lengths.clone().count() > limits::IDENTITIES_MAX || lengths.sum::<usize>() > limits::IDENTITY_BYTES_MAX
}

/// Truncates text from an unauthenticated client for a log line.
fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(64)]
}

/// The parts of a client core that authenticate a client.
pub(crate) struct ClientAuthenticator<'a> {
    pub(crate) context: &'a CoreContext,
    pub(crate) load: &'a mut Load,
    pub(crate) replies: &'a mut ReplyWriter,
    pub(crate) kerberos: Option<&'a KerberosWorker>,
}

impl ClientAuthenticator<'_> {
    /// Answers an auth packet at once, ahead of the outstanding requests. Returns whether the connection has gained an identity.
    pub(crate) fn authenticate(&mut self, connection: &mut Connection, xid: Xid, body: &[u8]) -> bool {
        let Ok(Request::Auth(request)) = Request::decode(OpCode::Auth, &mut Decoder::new(body)) else {
            self.context
                .close(connection, Disconnect::Malformed { problem: &"an auth packet cannot be read" });
            return false;
        };
        let config = &self.context.config;
        let new_ids = match (&*request.scheme, request.auth) {
            ("digest", Some(credentials)) if config.protection.digest_enabled => {
                let super_digest = config.access.super_digest.as_deref();
                Some(digest_identities(credentials, config.protection.digest_algorithm, super_digest))
            }
            // Every connection has the identity of its address already.
            ("ip", _) => Some(Vec::new()),
            ("ensemble", name) => match config.protection.ensemble_names.judge(name) {
                NameVerdict::NoScheme => None,
                NameVerdict::Skipped => {
                    self.context.counters.ensemble_names_skipped.increment();
                    Some(Vec::new())
                }
                NameVerdict::Right => {
                    self.context.counters.ensemble_names_right.increment();
                    Some(Vec::new())
                }
                NameVerdict::Wrong => {
                    let name = String::from_utf8_lossy(name.unwrap_or_default());
                    self.context.close(connection, Disconnect::WrongEnsemble { name: truncated(&name) });
                    return false;
                }
            },
            _ => None,
        };
        let cause = match new_ids {
            Some(ids) if are_too_many(&connection.identities, &ids) => {
                "it has too many identities, or too long ones".to_owned()
            }
            Some(ids) => {
                // A new identity costs a pass over the queued requests and the withheld changes; a repeated one must not.
                let is_new = ids.iter().any(|id| !connection.identities.contains(id));
                if is_new {
                    connection.add_identities(ids);
                }
                self.replies.reply_code(connection, OVERTAKING_ZXID, xid, ErrorCode::OK);
                return is_new;
            }
            None => format!("authentication failed, scheme {:?}", truncated(&request.scheme)),
        };
        self.replies.reply_code(connection, OVERTAKING_ZXID, xid, ErrorCode::AUTH_FAILED);
        let reason = Disconnect::AuthFailed { cause: &cause };
        intake::close_after_flush(self.context, self.load, connection, reason);
        false
    }

    pub(crate) fn refuse_unauthenticated(&mut self, connection: &mut Connection, xid: Xid) {
        self.replies.reply_code(connection, OVERTAKING_ZXID, xid, ErrorCode::SESSION_CLOSED_REQUIRE_AUTH);
        intake::close_after_flush(self.context, self.load, connection, Disconnect::AuthRequired);
    }
}

/// A18: whether `enforce.auth.schemes` permits this operation on the connection.
#[inline]
pub(crate) fn permits(context: &CoreContext, connection: &Connection, op: Option<OpCode>) -> bool {
    context.config.protection.enforced_schemes.is_empty()
        || matches!(op, Some(OpCode::Auth | OpCode::Sasl))
        || connection.identities.iter().any(|id| context.config.protection.enforces(&id.scheme))
        || connection.identities.iter().any(|id| id.scheme == local_login::SCHEME)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The digest of Apache's documentation and of zkCli's `addauth digest user1:password1`.
    #[test]
    fn digests_match_known_values() {
        let sha1 = |text: &[u8]| digest_identity(text, DigestAlgorithm::Sha1);
        assert_eq!(sha1(b"super:test"), "super:D/InIHSb7yEEbrWz8b9l71RjZJU=");
        assert_eq!(sha1(b"user1:password1"), "user1:XDkd2dsEuhc9ImU3q8pa8UOdtpI=");
        assert!(sha1(b"nocolon").starts_with("nocolon:"));
        // The user name ends at the first colon (A4). Otherwise no ACL could name that user (A5).
        let several = sha1(b"bob:pass:word");
        assert_eq!(several.split(':').collect::<Vec<_>>(), ["bob", "SPSPLmKW+966THWzDOL2lGAgURQ="]);
        // By `printf user1:password1 | openssl dgst -sha256 -binary | base64`.
        let sha256 = digest_identity(b"user1:password1", DigestAlgorithm::Sha256);
        assert_eq!(sha256, "user1:5H+turoKCWLiKx8hdFikQWYmkXyXEGaXljKFRfuNMIE=");
        // The same with -sha3-256 and -sha512-256.
        let sha3 = digest_identity(b"user1:password1", DigestAlgorithm::Sha3To256);
        assert_eq!(sha3, "user1:PBu3bl6MKt688zwCaosxLz+LyE6w/uIxViDgIMIxfJ8=");
        let short = digest_identity(b"user1:password1", DigestAlgorithm::Sha512To256);
        assert_eq!(short, "user1:wfHYJObovNeT8VWqiuHe5mZbSVlybbM9/NY6etxEJXo=");
    }

    /// OP29.
    #[test]
    fn who_am_i_omits_password_digest() {
        assert_eq!(user_name(&Id::new("digest", "bob:secret=")), "bob");
        assert_eq!(user_name(&Id::new("ip", "::1")), "::1");
        assert_eq!(user_name(&Id::new("x509", "CN=a")), "CN=a");
        assert_eq!(user_name(&Id::new("super", "CN=a")), "");
    }
}
