//! Name constraints (RFC 5280, 4.2.1.10): the names for which an authority may issue certificates.

use super::{Defect, NAME_CONSTRAINTS, ParsedCertificate, Rejection};
use crate::identity::{
    der::{Elements, tag},
    hosts::{self, ADDRESS, NAME},
    names::{self, COMMON_NAME, DIRECTORY},
};
use std::net::IpAddr;

/// Tags of further kinds of GeneralName.
const MAIL: u8 = 0x81;
const URI: u8 = 0x86;

/// The attribute emailAddress.
const MAIL_ATTRIBUTE: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x09, 0x01];

/// The limit on names times constraints for one certificate. A handshake could otherwise carry enough of both
/// to keep a thread busy for minutes.
const COMPARISONS_MAX: usize = 100_000;

/// A name or a subtree of names, as tag and content. The content of a directory name is its components.
type Name = (u8, Vec<u8>);

/// Checks the certificates `below` an authority. `checks_common_name` says that a CN counts as a host name.
pub(super) fn check(
    authority: &ParsedCertificate<'_>,
    below: &[&ParsedCertificate<'_>],
    checks_common_name: bool,
) -> Result<(), Rejection> {
    let Some(extension) = authority.extension(NAME_CONSTRAINTS) else { return Ok(()) };
    let [permitted, excluded] =
        subtrees(extension.value).ok_or_else(|| authority.malformed("nameConstraints"))?;
    for (index, parsed) in below.iter().enumerate() {
        if index + 1 < below.len() && parsed.is_self_issued() {
            continue;
        }
        let names =
            names_of(parsed, checks_common_name).ok_or_else(|| parsed.malformed("a subjectAltName"))?;
        if names.len() * (permitted.len() + excluded.len()) > COMPARISONS_MAX {
            return Err(parsed.refusal(
                Defect::Other,
                "has too many names to check them against nameConstraints: use fewer",
            ));
        }
        if let Some(name) = names.iter().find(|name| !is_allowed(name, &permitted, &excluded)) {
            let rest = format!(
                "has the name {}, which the nameConstraints of {} do not allow: issue it with names that they allow",
                name_for_log(name),
                names::logged(authority.fields.subject)
            );
            return Err(parsed.refusal(Defect::Other, &rest));
        }
    }
    Ok(())
}

/// The permitted subtrees and the excluded ones.
fn subtrees(mut value: Elements<'_>) -> Option<[Vec<Name>; 2]> {
    let mut lists = value.open(tag::SEQUENCE)?;
    let mut list = |tag| {
        let (mut subtrees, mut names) = (lists.open(tag).unwrap_or(Elements::new(&[])), Vec::new());
        while !subtrees.is_empty() {
            let mut subtree = subtrees.open(tag::SEQUENCE)?;
            names.push(next_name(&mut subtree)?);
            // A minimum or maximum distance is not supported.
            if subtree.tagged_number(tag::IMPLICIT_0).unwrap_or(0) != 0 || !subtree.is_empty() {
                return None;
            }
        }
        Some(names)
    };
    let both = [list(tag::CONTEXT_0)?, list(tag::CONTEXT_0 + 1)?];
    lists.is_empty().then_some(both)
}

fn next_name(elements: &mut Elements<'_>) -> Option<Name> {
    let element = elements.next()?;
    let content = match element.tag {
        DIRECTORY => Elements::new(element.content).content(tag::SEQUENCE)?,
        _ => element.content,
    };
    Some((element.tag, content.to_vec()))
}

/// The names that constraints apply to (`NameConstraintsExtension.verify`).
fn names_of(parsed: &ParsedCertificate<'_>, with_common_name: bool) -> Option<Vec<Name>> {
    let subject = parsed.fields.subject;
    let (mut entries, mut all) = (parsed.fields.alternative_names()?, Vec::new());
    while !entries.is_empty() {
        all.push(next_name(&mut entries)?);
    }
    if all.is_empty() {
        all.extend(names::attributes(subject, MAIL_ATTRIBUTE).map(|address| (MAIL, address.into_bytes())));
    }
    let common_name = names::attributes(subject, COMMON_NAME).last().filter(|_| with_common_name);
    let host = common_name.and_then(|text| match text.parse() {
        Ok(IpAddr::V4(address)) => Some((ADDRESS, address.octets().to_vec())),
        Ok(IpAddr::V6(address)) => Some((ADDRESS, address.octets().to_vec())),
        Err(_) => is_host_name(&text).then(|| (NAME, text.into_bytes())),
    });
    let host = host.filter(|(kind, _)| all.iter().all(|(other, _)| other != kind));
    all.extend(host);
    all.extend((!subject.is_empty()).then(|| (DIRECTORY, subject.to_vec())));
    Some(all)
}

fn is_host_name(text: &str) -> bool {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "-*".contains(char);
    text.split('.').all(|label| !label.is_empty() && !label.starts_with('-') && label.chars().all(is_allowed))
}

/// A kind of name that no subtree has is not constrained. A name that cannot be compared is not allowed.
fn is_allowed(name: &Name, permitted: &[Name], excluded: &[Name]) -> bool {
    let (kind, name) = name;
    let of_kind = |subtree: &&Name| subtree.0 == *kind;
    let mut permitted = permitted.iter().filter(of_kind).peekable();
    let is_permitted = permitted.peek().is_none()
        || permitted.any(|(_, subtree)| contains(*kind, subtree, name) == Some(true));
    is_permitted
        && excluded.iter().filter(of_kind).all(|(_, subtree)| {
            let covers = match *kind {
                // A wildcard stands for an excluded host too.
                NAME => hosts::matches_pattern(name, &String::from_utf8_lossy(subtree)),
                // The same text in another string type is the same identity in ACLs.
                DIRECTORY => names::by_text(name).starts_with(&names::by_text(subtree)),
                _ => false,
            };
            !covers && contains(*kind, subtree, name) == Some(false)
        })
}

/// Whether a name lies in a subtree of its kind; `None` if that cannot be determined.
fn contains(kind: u8, subtree: &[u8], name: &[u8]) -> Option<bool> {
    if kind == DIRECTORY {
        return Some(names::canonical(name).starts_with(&names::canonical(subtree)));
    }
    if kind == ADDRESS {
        let (network, mask) = subtree.split_at(subtree.len() / 2);
        let is_inside =
            name.iter().zip(network).zip(mask).all(|((byte, own), mask)| (byte ^ own) & mask == 0);
        return Some(subtree.len() == 2 * name.len() && is_inside);
    }
    let [subtree, name] = [subtree, name].map(|bytes| String::from_utf8_lossy(bytes).to_ascii_lowercase());
    let is_at = |host: &str| {
        host == subtree || subtree.is_empty() || subtree.starts_with('.') && host.ends_with(&subtree)
    };
    match kind {
        NAME => Some(is_at(&name) || name.ends_with(&format!(".{subtree}"))),
        MAIL => Some(name == subtree || is_at(name.rsplit('@').next()?)),
        URI => {
            let authority = name.split_once("://")?.1.split(['/', '?', '#']).next()?;
            Some(is_at(authority.rsplit('@').next()?.split(':').next()?))
        }
        _ => None,
    }
}

fn name_for_log((kind, name): &Name) -> String {
    match (*kind, hosts::parse_address(name)) {
        (ADDRESS, Some(address)) => address.to_string(),
        (DIRECTORY, _) => names::logged(name),
        _ => names::quoted(&String::from_utf8_lossy(name)),
    }
}
