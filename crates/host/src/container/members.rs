//! Reads the members of the ensemble and this server's id from a container's variables, such as `ZOO_SERVERS`
//! and `ZOO_MY_ID`. Each of the three replaced images has its own syntax for them.

use super::{
    assignments::Assignment,
    images::{Meaning, Vendor},
    remarks::Remarks,
    variables::{SetVariable, SetVariables},
};
use std::collections::BTreeMap;

/// The lines for the list of members. All valid lists must describe the same ensemble.
pub(super) fn lines(variables: &SetVariables, chosen: Vendor, remarks: &mut Remarks) -> Vec<Assignment> {
    let mut first: Option<(&str, Vec<Assignment>)> = None;
    for variable in variables.with_meaning(Meaning::Servers) {
        let Some(texts) = parse(variable) else {
            report_invalid(variable, chosen, remarks);
            continue;
        };
        let lines: Vec<_> = texts.iter().map(|text| Assignment::line(variable, text)).collect();
        match &first {
            None => first = Some((&variable.name, lines)),
            Some((_, earlier)) if are_same_ensemble(earlier, &lines) => {}
            Some((name, _)) => remarks.refuse_conflict(name, &variable.name, "the members of the ensemble"),
        }
    }
    first.map(|(_, lines)| lines).unwrap_or_default()
}

fn entries(variable: &SetVariable) -> impl Iterator<Item = &str> {
    variable.value.split([',', ';']).flat_map(str::split_ascii_whitespace)
}

/// The lines that the variable's image writes, or `None` if that image cannot use the value.
fn parse(variable: &SetVariable) -> Option<Vec<String>> {
    if variable.vendors == [Vendor::Official] {
        let words = || variable.value.split_ascii_whitespace();
        // The image copies any words into `zoo.cfg`. Only a list such as `server1=HOST:1:2` is a mistake.
        let is_misspelt = |word: &str| word.split_once('=').is_some_and(|(_, value)| is_address(value));
        let is_valid = words().any(|word| word.starts_with("server.")) || !words().any(is_misspelt);
        return is_valid.then(|| words().map(str::to_owned).collect());
    }
    let mut lines = Vec::new();
    let mut id = 0;
    for entry in entries(variable) {
        // In Bitnami's syntax, an entry may end in `::ID`.
        let numbered =
            entry.rsplit_once("::").and_then(|(address, id)| Some((address, id.parse::<u32>().ok()?)));
        let address = numbered.map_or(entry, |(address, _)| address);
        id = numbered.map_or(id + 1, |(_, id)| u64::from(id));
        lines.push(is_address(address).then(|| format!("server.{id}={address}"))?);
    }
    // A single server runs standalone, and needs no line.
    Some(if lines.len() > 1 { lines } else { Vec::new() })
}

/// Whether `text` is HOST:PORT:PORT, optionally with a role and a client address.
fn is_address(text: &str) -> bool {
    let address = peer_part(text);
    let address = address.trim_end_matches(":observer");
    let [election, quorum, host] = address.rsplitn(3, ':').collect::<Vec<_>>()[..] else { return false };
    !host.is_empty()
        && !host.contains('=')
        && [quorum, election].iter().all(|port| port.parse::<u16>().is_ok())
}

/// A server line without its client address and its default role. Roles and host names are not case
/// sensitive, so the result is in lower case.
fn peer_part(line: &str) -> String {
    let part = line.split(';').next().unwrap_or_default().to_ascii_lowercase();
    part.trim_end_matches(":participant").to_owned()
}

fn report_invalid(variable: &SetVariable, chosen: Vendor, remarks: &mut Remarks) {
    let prefix = if variable.vendors == [Vendor::Official] { "server.ID=" } else { "" };
    let problem = format!("each of its entries must be {prefix}HOST:PORT:PORT");
    let is_client_port = |entry: &str| entry.trim_matches(['"', '\'']).parse::<u16>().is_ok();
    let server_count = entries(variable).filter(|entry| !is_client_port(entry)).count();
    // Without their list, the members would run as separate servers.
    if server_count > 1 && variable.vendors == [chosen] {
        remarks.refuse(format!("{} is invalid: {problem}.", variable.name));
    } else {
        remarks.ignore(&variable.name, problem);
    }
}

fn are_same_ensemble(one: &[Assignment], other: &[Assignment]) -> bool {
    let (one, other) = (addresses(one), addresses(other));
    // Many files name the server itself as 0.0.0.0.
    let stands_for =
        |any: &str, named: &str| any.strip_prefix("0.0.0.0").is_some_and(|rest| named.ends_with(rest));
    let is_same = |(a, b): (&String, &String)| a == b || stands_for(a, b) || stands_for(b, a);
    let are_standalone = one.len() <= 1 && other.len() <= 1;
    are_standalone || one.keys().eq(other.keys()) && one.values().zip(other.values()).all(is_same)
}

fn addresses(lines: &[Assignment]) -> BTreeMap<&str, String> {
    lines
        .iter()
        .filter_map(|line| Some((line.key.strip_prefix("server.")?, peer_part(&line.value))))
        .collect()
}

/// This server's id. `stored` is the content of `myid`, and `server_count` is the number of server lines.
pub(super) fn id(
    variables: &SetVariables,
    stored: Option<&str>,
    server_count: usize,
    remarks: &mut Remarks,
) -> String {
    // With a single server line, only the official image's id counts. The other images write no such line.
    let applies = |variable: &&SetVariable| server_count != 1 || variable.vendors == [Vendor::Official];
    let named: Vec<_> = variables.with_meaning(Meaning::ServerId).filter(applies).collect();
    let id = stored.or(named.first().map(|variable| &*variable.value)).unwrap_or("1");
    if server_count < 2 {
        return id.to_owned();
    }
    let has_members = |list: &&SetVariable| parse(list).is_some_and(|lines| lines.len() > 1);
    let list_vendor = variables.with_meaning(Meaning::Servers).find(has_members).map(|list| list.vendors[0]);
    if named.is_empty() && stored.is_none() && list_vendor == Some(Vendor::Confluent) {
        remarks.refuse("ZOOKEEPER_SERVERS needs ZOOKEEPER_SERVER_ID.".to_owned());
    }
    for SetVariable { name, value, vendors, .. } in named.iter().filter(|variable| variable.value != id) {
        if stored.is_none() {
            remarks.refuse_conflict(&named[0].name, name, "the id of this server");
        } else if list_vendor == Some(vendors[0]) && vendors[0] != Vendor::Official {
            // The official image keeps an existing `myid`. Users of the others expect the variable to win.
            remarks.refuse(format!(
                "{name} is {value}, but the file myid has another id. Mount this server's own volume, or \
                 correct {name}."
            ));
        } else {
            remarks.ignore(name, format!("the file myid has the id {id}"));
        }
    }
    id.to_owned()
}
