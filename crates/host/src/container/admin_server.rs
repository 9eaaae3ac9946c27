//! Whether the AdminServer runs, and where it listens. It serves metrics without a login, and the images'
//! defaults differ. So it is only as open as in every image for which the container may have been written.

use super::{
    access::Concern,
    assignments::{Assignment, Assignments, Carrier},
    choice::{ImageChoice, OVERRIDE},
    images::Vendor,
    remarks::Remarks,
};

pub(super) const ENABLED: &str = "admin.enableServer";
pub(super) const ADDRESS: &str = "admin.serverAddress";
const OFF: &str = "false";
const LOOPBACK: &str = "127.0.0.1";

pub(super) fn settle(set: &mut Assignments, choice: &ImageChoice, remarks: &mut Remarks) {
    let vendors = &deciding_images(set, choice);
    // The official image writes its default line, which overrides Java's variables.
    if *vendors == [Vendor::Official]
        && set.get(ENABLED).is_some_and(|flag| flag.carrier == Carrier::JavaVariable)
    {
        set.remove(ENABLED);
    }
    let is_turned_off = close(set, vendors, ENABLED, OFF, remarks);
    let is_made_local = close(set, vendors, ADDRESS, LOOPBACK, remarks);
    set.put_if_unset(default(set, choice.vendor, ENABLED));
    set.put_if_unset(open_address(choice.vendor));
    let runs = set.get(ENABLED).is_some_and(|enabled| enabled.value != OFF);
    if is_turned_off {
        remarks.notices.push(format!(
            "The AdminServer is off, as in Bitnami's newest image. To turn it on, set \
             ZOO_ENABLE_ADMIN_SERVER=yes, or name another image in {OVERRIDE}."
        ));
    } else if is_made_local && runs {
        explain_loopback("ZOO_CFG_EXTRA", remarks);
    }
}

/// `place` is where the user can set keys.
pub(super) fn explain_loopback(place: &str, remarks: &mut Remarks) {
    remarks.notices.push(format!(
        "The AdminServer listens only on {LOOPBACK}, because it serves metrics without a login. To open it, add \
         {ADDRESS}=0.0.0.0 to {place}."
    ));
}

/// The images whose defaults can close the AdminServer.
fn deciding_images(set: &Assignments, choice: &ImageChoice) -> Vec<Vendor> {
    let is_own = |one: &Assignment| one.vendors == [choice.trusted];
    let is_requested = set.get(ENABLED).is_some_and(|enabled| is_own(enabled) && !enabled.is_direct);
    // Our chart's probes need the AdminServer. The chart has server lines, and decides on both commands.
    let is_like_chart = set.servers().any(|line| line.vendors == [Vendor::Official])
        && ["admin.snapshot.enabled", "admin.restore.enabled"]
            .iter()
            .all(|key| set.get(key).is_some_and(is_own));
    if is_requested || is_like_chart {
        return vec![choice.trusted];
    }
    let restrictions = set.iter().filter(|one| one.concern() == Concern::Restriction);
    let confluent = restrictions.flat_map(|one| &one.vendors).find(|vendor| **vendor == Vendor::Confluent);
    choice.candidates.iter().chain(confluent).copied().collect()
}

/// Apache's default, for published ports. As a line of `zoo.cfg`, it would override a flag that is added
/// later.
pub(super) fn open_address(vendor: Vendor) -> Assignment {
    let address = Vendor::Official.default(ADDRESS).expect("the table has the default address");
    as_flag(Assignment::default(vendor, ADDRESS, address))
}

pub(super) fn as_flag(line: Assignment) -> Assignment {
    Assignment { carrier: Carrier::DefaultFlag(format!("zookeeper.{}", line.key)), ..line }
}

/// Sets `key` to `closed` if that default would apply in one of the images. Returns whether it did.
fn close(set: &mut Assignments, vendors: &[Vendor], key: &str, closed: &str, remarks: &mut Remarks) -> bool {
    let named = set.get(key);
    let overrides = |vendor| named.is_some_and(|named| named.belongs_to(vendor) || named.value == closed);
    let closes = |vendor: &&Vendor| !overrides(**vendor) && default(set, **vendor, key).value == closed;
    let Some(&vendor) = vendors.iter().find(closes) else { return false };
    if let Some(named) = named {
        named.ignore(&format!("it opens the AdminServer, and {vendor} does not read it"), remarks);
    }
    set.put(default(set, vendor, key));
    true
}

fn default(set: &Assignments, vendor: Vendor, key: &str) -> Assignment {
    let restriction =
        set.iter().find(|one| one.concern() == Concern::Restriction && !one.key.starts_with("admin."));
    let is_requested = set.get(ENABLED).is_some_and(|enabled| enabled.vendors.contains(&vendor));
    match restriction {
        // Few users of Confluent's image know of its AdminServer, which would bypass their restriction.
        Some(cause) if vendor == Vendor::Confluent && key == ADDRESS && !is_requested => Assignment {
            source: format!("the restriction in {}", cause.source),
            ..Assignment::default(vendor, key, LOOPBACK)
        },
        _ => Assignment::default(vendor, key, vendor.default(key).expect("each table has both defaults")),
    }
}
