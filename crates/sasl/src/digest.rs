//! The SASL mechanism DIGEST-MD5 (RFC 2831), for authentication only. The server sends a challenge. The
//! client's response proves that it knows the password, and the server's last token proves the same.

use crate::{
    directives::{Directives, put_quoted},
    terms::{Audience, LoginStep, Refusal},
};
use md5::{Digest, Md5};
use std::collections::BTreeMap;
use subtle::ConstantTimeEq;

/// The nonce count, `nc-value` in the RFC. Each nonce is used once.
const NC_VALUE: &str = "00000001";

/// The values that both ends sign.
struct Exchange<'a> {
    realm: &'a [u8],
    nonce: &'a [u8],
    cnonce: &'a [u8],
    uri: &'a [u8],
    authzid: Option<&'a [u8]>,
}

impl Exchange<'_> {
    /// The client's proof and the server's proof (RFC 2831, 2.1.2.1 and 2.1.3).
    fn proofs(&self, user: &[u8], password: &[u8]) -> [String; 2] {
        let hash = |parts: &[&[u8]]| Md5::digest(parts.join(&b':'));
        let hex = |parts: &[&[u8]]| format!("{:032x}", u128::from_be_bytes(hash(parts).into()));
        let secret = hash(&[user, self.realm, password]);
        let key: Vec<_> = [&secret[..], self.nonce, self.cnonce].into_iter().chain(self.authzid).collect();
        let key = hex(&key);
        ["AUTHENTICATE", ""].map(|method| {
            let target = hex(&[method.as_bytes(), self.uri]);
            hex(&[key.as_bytes(), self.nonce, NC_VALUE.as_bytes(), self.cnonce, b"auth", target.as_bytes()])
        })
    }
}

/// Encodes text as the RFC and Java hash it: in ISO 8859-1 if all its characters fit, and otherwise in UTF-8.
fn latin_1_or_utf_8(text: &str) -> Vec<u8> {
    text.chars().map(u8::try_from).collect::<Result<_, _>>().unwrap_or_else(|_| text.into())
}

/// 128 random bits from the kernel.
pub(crate) fn nonce() -> Result<String, Refusal> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| Refusal::new(format!("no random numbers: {error}")))?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}

/// The server's first token.
pub(crate) fn challenge(audience: Audience, nonce: &str) -> Vec<u8> {
    format!("realm=\"{}\",nonce=\"{nonce}\",charset=utf-8,algorithm=md5-sess", audience.realm).into()
}

/// Checks the response to the challenge with `nonce`.
pub(crate) fn verify(
    audience: Audience,
    nonce: &str,
    users: &BTreeMap<String, String>,
    token: &[u8],
) -> Result<LoginStep, Refusal> {
    let directives = Directives::parse(token)?;
    let uri = directives.required("digest-uri")?;
    for (name, value, expected) in [
        ("realm", directives.required("realm")?, audience.realm),
        ("nonce", directives.required("nonce")?, nonce),
        ("nc", directives.required("nc")?, NC_VALUE),
        ("qop", directives.optional("qop")?.unwrap_or(b"auth"), "auth"),
        ("digest-uri", uri, audience.uri),
    ] {
        if !value.eq_ignore_ascii_case(expected.as_bytes()) {
            return Err(Refusal::new(format!("the {name} of DIGEST-MD5 is not {expected}")));
        }
    }
    let name = directives.required("username")?;
    let name =
        String::from_utf8(name.to_vec()).unwrap_or_else(|_| name.iter().copied().map(char::from).collect());
    let exchange = Exchange {
        realm: audience.realm.as_bytes(),
        nonce: nonce.as_bytes(),
        cnonce: directives.required("cnonce")?,
        uri,
        authzid: directives.optional("authzid")?,
    };
    let response = directives.required("response")?;
    // Do the same work for an unknown user, so that timing does not reveal which users exist.
    let known = users.get(&name);
    let password = known.map_or("", String::as_str);
    // Python's pure-sasl always hashes UTF-8, so both encodings are accepted.
    let proofs = [
        exchange.proofs(&latin_1_or_utf_8(&name), &latin_1_or_utf_8(password)),
        exchange.proofs(name.as_bytes(), password.as_bytes()),
    ];
    match (known, proofs.iter().find(|[expected, _]| expected.as_bytes().ct_eq(response).into())) {
        (Some(_), Some([_, server_proof])) => {
            Ok(LoginStep::Proven { token: Some(format!("rspauth={server_proof}").into()), name })
        }
        (Some(_), None) => Err(Refusal::new(format!("wrong password for user {name:?}"))),
        // The name is not logged: it may be a password in the wrong field.
        (None, _) => Err(Refusal::new("the JAAS file has no such user")),
    }
}

/// The response to a challenge, and the proof expected from the server.
pub(crate) fn respond(
    audience: Audience,
    user: &str,
    password: &str,
    challenge: &[u8],
) -> Result<(Vec<u8>, String), Refusal> {
    let (directives, cnonce) = (Directives::parse(challenge)?, nonce()?);
    let exchange = Exchange {
        realm: audience.realm.as_bytes(),
        nonce: directives.required("nonce")?,
        cnonce: cnonce.as_bytes(),
        uri: audience.uri.as_bytes(),
        authzid: Some(user.as_bytes()),
    };
    let [client_proof, server_proof] = exchange.proofs(&latin_1_or_utf_8(user), &latin_1_or_utf_8(password));
    let mut token = format!("charset=utf-8,nc={NC_VALUE},qop=auth,response={client_proof}").into_bytes();
    put_quoted(&mut token, "username", user.as_bytes());
    put_quoted(&mut token, "realm", exchange.realm);
    put_quoted(&mut token, "nonce", exchange.nonce);
    put_quoted(&mut token, "cnonce", exchange.cnonce);
    put_quoted(&mut token, "digest-uri", exchange.uri);
    put_quoted(&mut token, "authzid", user.as_bytes());
    Ok((token, server_proof))
}

/// Checks the server's last token.
pub(crate) fn confirm(server_proof: &str, token: &[u8]) -> Result<(), Refusal> {
    let is_right = Directives::parse(token)?.required("rspauth")?.ct_eq(server_proof.as_bytes());
    if is_right.into() { Ok(()) } else { Err(Refusal::new("the server does not know the password")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first example of RFC 2831, 4.
    #[test]
    fn rfc_example_is_accepted_and_variations_are_rejected() {
        let audience = Audience { realm: "elwood.innosoft.com", uri: "imap/elwood.innosoft.com" };
        let token = "charset=utf-8,username=\"chris\",realm=\"elwood.innosoft.com\",nonce=\"OA6MG9tEQGm2hh\",\
                     nc=00000001,cnonce=\"OA6MHXh6VqTrRk\",digest-uri=\"imap/elwood.innosoft.com\",\
                     response=d388dad90d4bbd760a152321f2143af7,qop=auth";
        let users = BTreeMap::from([("chris".to_owned(), "secret".to_owned())]);
        let verify_token = |token: &str| verify(audience, "OA6MG9tEQGm2hh", &users, token.as_bytes());
        let proof = b"rspauth=ea40f60335c427b5527b84dbabcdfffd".to_vec();
        assert_eq!(verify_token(token), Ok(LoginStep::Proven { token: Some(proof), name: "chris".into() }));
        assert_eq!(verify_token(&token.replace(',', " ,\r\n ").replace("nc=", "NC = ")), verify_token(token));
        for (old, new) in [
            ("af7", "af8"),
            ("af7", "af"),
            ("=auth", "=auth-int"),
            ("=auth", "=auth,authzid=super"),
            ("=auth", "=auth,username=super"),
            ("00000001", "00000002"),
        ] {
            assert!(verify_token(&token.replace(old, new)).is_err(), "{new}");
        }
    }
}
