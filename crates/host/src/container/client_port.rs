//! Decides on a container's plain client port. It is the port that the chosen image (see `choice.rs`) would
//! open. There is none if the variables of any image request TLS only.

use super::{
    access::Concern,
    assignments::{Assignment, Assignments},
    choice,
    images::Vendor,
    remarks::Remarks,
    variables::SetVariables,
};

const PORT: &str = "clientPort";
const SECURE_PORT: &str = "secureClientPort";

/// The positions of the client addresses among the parts of a server line, which `;` separates.
const PLAIN_PART: usize = 1;
const TLS_PART: usize = 2;

/// Sets `clientPort`, or the port in the server lines. `all` has the assignments before they were merged, and
/// `id` is this server's id.
pub(super) fn configure(
    merged: &mut Assignments,
    all: &[Assignment],
    variables: &SetVariables,
    chosen: Vendor,
    id: &str,
    remarks: &mut Remarks,
) {
    // The server lines are in `ZOO_SERVERS` in the official image's syntax, or in `ZOO_CFG_EXTRA`.
    let has_official_list =
        variables.has_official_server_list() || merged.servers().any(|line| line.is_for_any_image);
    let own_line = merged.get(&format!("server.{id}")).or(merged.servers().next());
    let port_in_line = own_line.and_then(|line| Some((line.source.clone(), plain_port(line)?.to_owned())));
    // One image's server line must not open another address than another image's `clientPortAddress` allows.
    if let Some((line, address)) = own_line.zip(merged.get("clientPortAddress"))
        && address.concern() == Concern::Restriction
        && line.vendors != address.vendors
        && client_address(line, PLAIN_PART)
            .is_some_and(|own| !own.starts_with(&format!("{}:", address.value)))
    {
        remarks.refuse_conflict(&address.source, &line.source, "the address for clients");
    }
    match (tls_only(all, has_official_list), port_in_line) {
        (Some(tls), Some((source, _))) => {
            remarks.refuse_conflict(&tls.source, source, "whether clients need TLS")
        }
        (Some(tls), None) => {
            if let Some(port) = merged.get(PORT) {
                port.ignore(&format!("with {}, clients need TLS", tls.source), remarks);
            }
            merged.remove(PORT);
        }
        (None, Some((source, port))) => {
            if let Some(other) = merged.get(PORT).filter(|other| other.value != port) {
                other.ignore(&format!("{source} names the client port {port}. Remove one of them"), remarks);
                merged.remove(PORT);
            }
        }
        (None, None) if has_official_list => {
            // The dynamic file, or this server's line, may have only a TLS port.
            let has_other_ports =
                merged.get("dynamicConfigFile").is_some() || own_line.is_some_and(has_secure_port);
            if !has_other_ports {
                merged.put_if_unset(Assignment::from_table(Vendor::Official, PORT));
            }
        }
        (None, None) => use_port_of(chosen, merged, id, remarks),
    }
}

/// The assignment of a TLS port, if its image would open no other port.
fn tls_only(all: &[Assignment], has_official_list: bool) -> Option<&Assignment> {
    let opens_plain_port = |vendor: Vendor| {
        let mut own = all.iter().filter(|one| one.applies_in(vendor) && !one.is_from_zoo_port());
        let names_plain_port = own.any(|one| one.key == PORT || plain_port(one).is_some());
        match vendor {
            // Without a list of servers, it writes a server line with the port 2181.
            Vendor::Official => names_plain_port || !has_official_list,
            Vendor::Bitnami => true,
            Vendor::Confluent => names_plain_port,
        }
    };
    let mut secure = all.iter().filter(|one| one.key == SECURE_PORT || has_secure_port(one));
    secure.find(|one| !one.vendors.iter().copied().any(opens_plain_port))
}

fn plain_port(line: &Assignment) -> Option<&str> {
    client_address(line, PLAIN_PART)?.rsplit(':').next()
}

fn has_secure_port(line: &Assignment) -> bool {
    client_address(line, TLS_PART).is_some()
}

fn client_address(line: &Assignment, index: usize) -> Option<&str> {
    line.value.split(';').nth(index).filter(|address| line.key.starts_with("server.") && !address.is_empty())
}

/// Opens the port that the `chosen` image would open, with `clientPort` or in the server lines.
fn use_port_of(chosen: Vendor, merged: &mut Assignments, id: &str, remarks: &mut Remarks) {
    let default = Assignment::from_table(chosen, PORT);
    if let Some(other) = merged.get(PORT).filter(|port| !port.applies_in(chosen) || port.is_from_zoo_port()) {
        if other.value != default.value {
            let advice = match other.vendors[0] {
                Vendor::Official => "Name the port in ZOO_SERVERS".to_owned(),
                vendor => choice::advice(vendor),
            };
            other.ignore(&format!("{chosen} listens on port {}. {advice}", default.value), remarks);
        }
        merged.remove(PORT);
    }
    let port = merged.get(PORT).unwrap_or(&default).value.clone();
    // A port in a server line would open all addresses.
    let may_use_lines = merged.get("clientPortAddress").is_none();
    let mut needs_client_port_key = true;
    for line in merged.servers().filter(|_| may_use_lines).cloned().collect::<Vec<_>>() {
        let port = match line.vendors[..] {
            // The official image's default line, which no variable has set.
            [] if chosen == Vendor::Official => {
                needs_client_port_key = line.key != format!("server.{id}");
                &default.value
            }
            // Bitnami's image appends the client port to each line that has none.
            [Vendor::Bitnami] if !line.value.contains(';') => &port,
            _ => continue,
        };
        let value = format!("{};{port}", line.value);
        merged.put(line.with_value(value));
    }
    if needs_client_port_key {
        merged.put_if_unset(default);
    }
}
