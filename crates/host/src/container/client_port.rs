//! The port for clients without TLS. It is the port that the chosen image would open, unless the variables of
//! any image ask for TLS alone.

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

/// Sets `clientPort`, or the port in the server lines. `all` has the assignments before they were merged.
pub(super) fn settle(
    set: &mut Assignments,
    all: &[Assignment],
    variables: &SetVariables,
    chosen: Vendor,
    id: &str,
    remarks: &mut Remarks,
) {
    let has_official_list =
        variables.get("ZOO_SERVERS").is_some_and(|list| list.vendors == [Vendor::Official])
            || set.servers().any(|line| line.is_direct);
    let own_line = set.get(&format!("server.{id}")).or(set.servers().next());
    let in_line = own_line.and_then(|line| Some((line.source.clone(), plain_port(line)?.to_owned())));
    if let Some((line, address)) = own_line.zip(set.get("clientPortAddress"))
        && address.concern() == Concern::Restriction
        && line.vendors != address.vendors
        && client_address(line, 1).is_some_and(|own| !own.starts_with(&format!("{}:", address.value)))
    {
        remarks.disagree(&address.source, &line.source, "the address for clients");
    }
    match (tls_only(all, has_official_list), in_line) {
        (Some(tls), Some((source, _))) => remarks.disagree(&tls.source, source, "whether clients need TLS"),
        (Some(tls), None) => {
            if let Some(port) = set.get(PORT) {
                port.ignore(&format!("with {}, clients need TLS", tls.source), remarks);
            }
            set.remove(PORT);
        }
        (None, Some((source, port))) => {
            if let Some(other) = set.get(PORT).filter(|other| other.value != port) {
                other.ignore(&format!("{source} names the client port {port}. Remove one of them"), remarks);
                set.remove(PORT);
            }
        }
        (None, None) if has_official_list => {
            // The dynamic file, or this server's line, may have only a TLS port.
            let has_other_ports =
                set.get("dynamicConfigFile").is_some() || own_line.is_some_and(has_secure_port);
            if !has_other_ports {
                set.put_if_unset(default_port(Vendor::Official));
            }
        }
        (None, None) => use_port_of(chosen, set, id, remarks),
    }
}

/// The assignment of a TLS port, if its image would open no other port.
fn tls_only(all: &[Assignment], has_official_list: bool) -> Option<&Assignment> {
    let opens_plain_port = |vendor: Vendor| {
        let mut own = all.iter().filter(|one| one.belongs_to(vendor) && one.source != "ZOO_PORT");
        let is_named = own.any(|one| one.key == PORT || plain_port(one).is_some());
        match vendor {
            Vendor::Official => is_named || !has_official_list,
            Vendor::Bitnami => true,
            Vendor::Confluent => is_named,
        }
    };
    let mut secure = all.iter().filter(|one| one.key == SECURE_PORT || has_secure_port(one));
    secure.find(|one| !one.vendors.iter().copied().any(opens_plain_port))
}

fn plain_port(line: &Assignment) -> Option<&str> {
    client_address(line, 1)?.rsplit(':').next()
}

fn has_secure_port(line: &Assignment) -> bool {
    client_address(line, 2).is_some()
}

fn client_address(line: &Assignment, index: usize) -> Option<&str> {
    line.value.split(';').nth(index).filter(|address| line.key.starts_with("server.") && !address.is_empty())
}

fn default_port(vendor: Vendor) -> Assignment {
    Assignment::default(vendor, PORT, vendor.default(PORT).expect("each table has the default port"))
}

fn use_port_of(chosen: Vendor, set: &mut Assignments, id: &str, remarks: &mut Remarks) {
    let default = default_port(chosen);
    if let Some(other) = set.get(PORT).filter(|port| !port.belongs_to(chosen) || port.source == "ZOO_PORT") {
        if other.value != default.value {
            let advice = match other.vendors[0] {
                Vendor::Official => "Name the port in ZOO_SERVERS".to_owned(),
                vendor => choice::advice(vendor),
            };
            other.ignore(&format!("{chosen} listens on port {}. {advice}", default.value), remarks);
        }
        set.remove(PORT);
    }
    let port = set.get(PORT).unwrap_or(&default).value.clone();
    // A port in a server line would open all addresses.
    let may_use_lines = set.get("clientPortAddress").is_none();
    let mut needs_key = true;
    for line in set.servers().filter(|_| may_use_lines).cloned().collect::<Vec<_>>() {
        let port = match line.vendors[..] {
            [] if chosen == Vendor::Official => {
                needs_key = line.key != format!("server.{id}");
                &default.value
            }
            [Vendor::Bitnami] if !line.value.contains(';') => &port,
            _ => continue,
        };
        let value = format!("{};{port}", line.value);
        set.put(line.with_value(value));
    }
    if needs_key {
        set.put_if_unset(default);
    }
}
