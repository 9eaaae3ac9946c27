//! Decides whether a container's AdminServer runs, and on which address. It serves metrics without a login,
//! and the defaults of the three replaced images differ. So the most restrictive default applies, among the
//! images for which the container may have been written.

use super::{
    access::Concern,
    assignments::{Assignment, Assignments, SettingForm},
    choice::{ImageChoice, OVERRIDE},
    images::Vendor,
    remarks::Remarks,
};

pub(super) const ENABLED: &str = "admin.enableServer";
pub(super) const ADDRESS: &str = "admin.serverAddress";
const OFF: &str = "false";
const LOOPBACK: &str = "127.0.0.1";

/// Sets `admin.enableServer` and `admin.serverAddress`, and adds a notice if a default closes the
/// AdminServer.
pub(super) fn configure(merged: &mut Assignments, choice: &ImageChoice, remarks: &mut Remarks) {
    let vendors = &deciding_images(merged, choice);
    // The official image writes its default line, which overrides Java's variables.
    if *vendors == [Vendor::Official]
        && merged.get(ENABLED).is_some_and(|flag| flag.form == SettingForm::JavaVariable)
    {
        merged.remove(ENABLED);
    }
    let is_turned_off = restrict(merged, vendors, ENABLED, OFF, remarks);
    let is_made_local = restrict(merged, vendors, ADDRESS, LOOPBACK, remarks);
    merged.put_if_unset(default_of(merged, choice.vendor, ENABLED));
    merged.put_if_unset(open_address(choice.vendor));
    let runs = merged.get(ENABLED).is_some_and(|enabled| enabled.value != OFF);
    if is_turned_off {
        remarks.notices.push(format!(
            "The AdminServer is off, as in Bitnami's newest image. To turn it on, set \
             ZOO_ENABLE_ADMIN_SERVER=yes, or name another image in {OVERRIDE}."
        ));
    } else if is_made_local && runs {
        explain_loopback("ZOO_CFG_EXTRA", remarks);
    }
}

/// Adds the notice that the AdminServer is local. `location` is the variable or file in which the user can
/// change that.
pub(super) fn explain_loopback(location: &str, remarks: &mut Remarks) {
    remarks.notices.push(format!(
        "The AdminServer listens only on {LOOPBACK}, because it serves metrics without a login. To open it, add \
         {ADDRESS}=0.0.0.0 to {location}."
    ));
}

/// The images whose defaults can close the AdminServer.
fn deciding_images(merged: &Assignments, choice: &ImageChoice) -> Vec<Vendor> {
    let is_trusted = |one: &Assignment| one.vendors == [choice.trusted];
    // The user has set the trusted image's own variable for the AdminServer.
    let is_requested =
        merged.get(ENABLED).is_some_and(|enabled| is_trusted(enabled) && !enabled.is_for_any_image);
    // The probes of zkfast's Helm chart need the AdminServer. The chart is recognized by its server lines,
    // and by its explicit keys for the commands `snapshot` and `restore`.
    let is_like_chart = merged.servers().any(|line| line.vendors == [Vendor::Official])
        && ["admin.snapshot.enabled", "admin.restore.enabled"]
            .iter()
            .all(|key| merged.get(key).is_some_and(is_trusted));
    if is_requested || is_like_chart {
        return vec![choice.trusted];
    }
    // Confluent's image counts too if one of its variables restricts access: see `default_of`.
    let restrictions = merged.iter().filter(|one| one.concern() == Concern::Restriction);
    let confluent = restrictions.flat_map(|one| &one.vendors).find(|vendor| **vendor == Vendor::Confluent);
    choice.candidates.iter().chain(confluent).copied().collect()
}

/// Apache's default address, 0.0.0.0, which a published port needs. It is a flag, because a line of `zoo.cfg`
/// would override a flag that the user adds later.
pub(super) fn open_address(vendor: Vendor) -> Assignment {
    let address = Assignment::from_table(Vendor::Official, ADDRESS).value;
    as_default_flag(Assignment::image_default(vendor, ADDRESS, &address))
}

/// Turns a line into a flag that the entry point passes with the lowest priority.
pub(super) fn as_default_flag(line: Assignment) -> Assignment {
    Assignment { form: SettingForm::DefaultFlag(format!("zookeeper.{}", line.key)), ..line }
}

/// Sets `key` to the value `closed`, if one of the `vendors` has that default and would not read an explicit
/// setting. Returns whether it did.
fn restrict(
    merged: &mut Assignments,
    vendors: &[Vendor],
    key: &str,
    closed: &str,
    remarks: &mut Remarks,
) -> bool {
    let explicit = merged.get(key);
    let overrides = |vendor| explicit.is_some_and(|one| one.applies_in(vendor) || one.value == closed);
    let closes = |vendor: &&Vendor| !overrides(**vendor) && default_of(merged, **vendor, key).value == closed;
    let Some(&vendor) = vendors.iter().find(closes) else { return false };
    if let Some(explicit) = explicit {
        explicit.ignore(&format!("it opens the AdminServer, and {vendor} does not read it"), remarks);
    }
    merged.put(default_of(merged, vendor, key));
    true
}

/// The image's default for `key`.
fn default_of(merged: &Assignments, vendor: Vendor, key: &str) -> Assignment {
    let restriction =
        merged.iter().find(|one| one.concern() == Concern::Restriction && !one.key.starts_with("admin."));
    let is_requested = merged.get(ENABLED).is_some_and(|enabled| enabled.vendors.contains(&vendor));
    match restriction {
        // Few users of Confluent's image know of its AdminServer, which would bypass their restriction.
        Some(cause) if vendor == Vendor::Confluent && key == ADDRESS && !is_requested => Assignment {
            source: format!("the restriction in {}", cause.source),
            ..Assignment::image_default(vendor, key, LOOPBACK)
        },
        _ => Assignment::from_table(vendor, key),
    }
}
