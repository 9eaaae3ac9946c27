//! An **assignment** is one value for one key of `zoo.cfg`, from a container variable, a Java flag or an
//! image's default. This file merges the assignments, and decides between two values of one key.

use super::{
    access::{self, Concern},
    choice::{self, ImageChoice},
    images::{Meaning, Vendor},
    remarks::Remarks,
    variables::SetVariable,
};
use zkfast_config::{
    keys::{self, Way},
    properties,
};

/// The form in which an assignment reaches the server.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum SettingForm {
    /// This line of `zoo.cfg`, with the user's escapes.
    Line(String),
    /// The property with this name, from an image's variable such as `KAFKA_OPTS`.
    Flag(String),
    /// A flag in one of Java's own variables, which the server reads anyway.
    JavaVariable,
    /// The property with this name, which the entry point passes with the lowest priority.
    DefaultFlag(String),
}

#[derive(Clone)]
pub(super) struct Assignment {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) form: SettingForm,
    /// For messages: the name of the variable, or "the defaults of" an image.
    pub(super) source: String,
    /// The images that read the variable. A default has none.
    pub(super) vendors: Vec<Vendor>,
    /// It counts whichever image is chosen, because the user has spelt out the key: in `ZOO_CFG_EXTRA`, or in
    /// one of Java's own variables, such as `JVMFLAGS`.
    pub(super) is_for_any_image: bool,
}

impl Assignment {
    fn new(key: &str, value: &str, form: SettingForm, source: &str, vendors: &[Vendor]) -> Self {
        let (key, value, source) = (key.to_owned(), value.to_owned(), source.to_owned());
        Self { key, value, form, source, vendors: vendors.to_vec(), is_for_any_image: false }
    }

    /// One line of `zoo.cfg`. The server reports a line that cannot be parsed.
    pub(super) fn line(variable: &SetVariable, text: &str) -> Self {
        let is_for_any_image = variable.row.meaning == Meaning::Lines;
        Self { is_for_any_image, ..Self::line_from(&variable.name, &variable.vendors, text) }
    }

    /// Like [`Self::line`], for a `source` that is no known variable.
    pub(super) fn line_from(source: &str, vendors: &[Vendor], text: &str) -> Self {
        let property = properties::parse(text.as_bytes()).unwrap_or_default().pop();
        let (key, value) = property.as_ref().map_or((text, ""), |line| (&line.key, &line.value));
        Self::new(key, value, SettingForm::Line(text.to_owned()), source, vendors)
    }

    /// The flag `-Dname=value`. If a line can set the same key, the flag gets that key, so the two merge.
    pub(super) fn flag(source: &str, vendors: &[Vendor], name: &str, value: &str) -> Self {
        let is_also_line = |key: &&str| matches!(keys::in_flag(key), Some((_, Way::Either)));
        let key = match name.strip_prefix("zookeeper.").filter(is_also_line) {
            Some(key) => key.to_owned(),
            None if keys::in_java(name).is_some() => name.to_owned(),
            None => format!("-D{name}"),
        };
        Self::new(&key, value, SettingForm::Flag(name.to_owned()), source, vendors)
    }

    /// A line with a default of the image `vendor`.
    pub(super) fn image_default(vendor: Vendor, key: &str, value: &str) -> Self {
        let source = format!("the defaults of {vendor}");
        Self::new(key, value, SettingForm::Line(format!("{key}={value}")), &source, &[])
    }

    /// The default in the image's table, which must have one for `key`.
    pub(super) fn from_table(vendor: Vendor, key: &str) -> Self {
        Self::image_default(vendor, key, vendor.default_for(key).expect("the image's table has this default"))
    }

    pub(super) fn with_value(mut self, value: String) -> Self {
        if self.is_line() {
            self.form = SettingForm::Line(format!("{}={value}", self.key));
        }
        Self { value, ..self }
    }

    pub(super) fn is_line(&self) -> bool {
        matches!(self.form, SettingForm::Line(_))
    }

    /// Whether it comes from `ZOO_PORT`. That variable is in the official image's table, but only old
    /// versions of the image read it.
    pub(super) fn is_from_zoo_port(&self) -> bool {
        self.source == "ZOO_PORT"
    }

    pub(super) fn concern(&self) -> Concern {
        access::concern(&self.key, &self.value)
    }

    /// Whether the assignment applies in the image of `vendor`.
    pub(super) fn applies_in(&self, vendor: Vendor) -> bool {
        self.is_for_any_image || self.vendors.contains(&vendor)
    }

    /// Reports that the assignment has no effect.
    pub(super) fn ignore(&self, reason: &str, remarks: &mut Remarks) {
        remarks.ignore(format!("{} from {}", self.key, self.source), reason);
    }
}

/// At most one assignment for each key.
pub(super) struct Assignments(Vec<Assignment>);

impl Assignments {
    /// Applies the assignments of all images in order.
    pub(super) fn merge(all: &[Assignment], choice: &ImageChoice, remarks: &mut Remarks) -> Self {
        let mut merged = Self(Vec::new());
        for new in all {
            // A whitelist can lift a protection, so the trusted image's value is preferred.
            let preferred = if new.key == access::WHITELIST { choice.trusted } else { choice.vendor };
            merged.put(match merged.get(&new.key) {
                Some(old) => winner(old, new, preferred, remarks),
                None => new.clone(),
            });
        }
        Self(merged.0.into_iter().filter_map(|one| without_weakening(one, choice.trusted, remarks)).collect())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Assignment> {
        self.0.iter()
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = &Assignment> {
        self.iter().filter(|one| one.is_line() && one.key.starts_with("server."))
    }

    pub(super) fn get(&self, key: &str) -> Option<&Assignment> {
        self.iter().find(|one| one.key == key)
    }

    pub(super) fn put(&mut self, new: Assignment) {
        match self.0.iter_mut().find(|old| old.key == new.key) {
            Some(old) => *old = new,
            None => self.0.push(new),
        }
    }

    pub(super) fn put_if_unset(&mut self, new: Assignment) {
        if self.get(&new.key).is_none() {
            self.0.push(new);
        }
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.0.retain(|one| one.key != key);
    }
}

/// Decides between two assignments of one key. If they come from different images and differ in more than
/// tuning, the start is refused.
fn winner(old: &Assignment, new: &Assignment, chosen: Vendor, remarks: &mut Remarks) -> Assignment {
    if old.value == new.value {
        let mut both = new.clone();
        both.vendors.extend(&old.vendors);
        both.is_for_any_image |= old.is_for_any_image;
        return both;
    }
    // An image that reads both variables takes the later one.
    let share_an_image = old.vendors.iter().any(|vendor| new.vendors.contains(vendor));
    if !share_an_image && new.concern() != Concern::Tuning {
        remarks.refuse_conflict(&old.source, &new.source, &new.key);
    }
    let keeps_old = !share_an_image && old.applies_in(chosen) && !new.applies_in(chosen);
    let (winner, loser) = if keeps_old { (old, new) } else { (new, old) };
    if !share_an_image && new.concern() == Concern::Tuning {
        loser.ignore(&format!("{} has another value", winner.source), remarks);
    }
    winner.clone()
}

/// Drops an assignment that lifts a protection, unless the `chosen` image reads its variable. A leftover
/// variable of another image had no effect before the move to zkfast. A whitelist keeps its monitoring
/// commands.
fn without_weakening(one: Assignment, chosen: Vendor, remarks: &mut Remarks) -> Option<Assignment> {
    let Some(&vendor) = one.vendors.first().filter(|_| !one.applies_in(chosen)) else { return Some(one) };
    let advice = choice::advice(vendor);
    if one.key == access::WHITELIST {
        let default = chosen.default_for(access::WHITELIST).unwrap_or_default();
        let allowed = access::monitoring_part(&format!("{default},{}", one.value));
        if one.value.split(',').any(|word| !access::MONITORING.contains(&word.trim())) {
            let source = &one.source;
            remarks.warn(format!(
                "{source} allows only {allowed}, because {chosen} does not read it. {advice}."
            ));
        }
        return Some(one.with_value(allowed));
    }
    if one.concern() == Concern::Weakening {
        one.ignore(&format!("it lifts a protection, and {chosen} does not read it. {advice}"), remarks);
        return None;
    }
    Some(one)
}
