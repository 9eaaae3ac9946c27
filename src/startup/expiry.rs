//! Updates the gauge `certificate_expiry_days`. A dedicated thread reads renewed certificates even while no client connects.

use crate::metrics::MetricsRegistry;
use std::{collections::BTreeMap, sync::Arc};
use zkfast_tls::Credentials;

/// Reports the certificates of one kind of `port` until the registry is dropped.
pub(super) fn report(registry: &Arc<MetricsRegistry>, port: &'static str, credentials: Option<&Credentials>) {
    let Some(credentials) = credentials.cloned() else { return };
    let update = move |registry: &MetricsRegistry| {
        registry.set_certificate_days(port, by_key(port, credentials.days_left()))
    };
    if let Err(error) = super::keep_updating("certificates", registry, update) {
        log::warn!(
            "Cannot spawn a thread ({error}): certificate_expiry_days keeps its first value. Restart the server to update it."
        );
    }
}

/// The days until expiry, by metric key. A key becomes part of a name in `mntr`, so it has only letters,
/// digits and `_`. If certificates share a key, the earliest expiry counts.
fn by_key(port: &str, certificates: Vec<(String, f64)>) -> BTreeMap<String, f64> {
    let mut all = BTreeMap::new();
    for (subject, days) in certificates {
        let key = format!("{port}_{}", subject.replace(|char: char| !char.is_ascii_alphanumeric(), "_"));
        all.entry(key).and_modify(|other: &mut f64| *other = other.min(days)).or_insert(days);
    }
    all
}
