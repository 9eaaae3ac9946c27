//! The names that Apache 3.10 gives to its Prometheus counters.

use super::{fresh, get};
use std::collections::BTreeMap;

/// The value of each sample without labels.
fn samples(page: &str) -> BTreeMap<&str, &str> {
    page.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' ')).collect()
}

/// Danger: an alert on `digest_mismatches_count_total` never fires after a switch from Apache 3.10; or the
/// parameter silences the alerts on the older names.
#[test]
fn counters_have_the_names_of_apache_3_10_on_request() {
    let (server, address) = fresh(&[]);
    server.client(10_000).create("/a", b"", 0).expect("a znode");
    let (plain, both) = (get(address, "/metrics").2, get(address, "/metrics?names=apache-3.10").2);
    let (plain, both) = (samples(&plain), samples(&both));
    assert!(plain.keys().all(|name| both.contains_key(name)));
    let mut renamed = 0;
    for name in include_str!("../../golden/apache-3.10.0-counters.txt").lines() {
        let older = name.strip_suffix("_total").expect(name);
        if plain.contains_key(older) {
            assert_eq!((both.get(name), plain.get(name)), (both.get(older), None), "{name}");
            renamed += 1;
        }
    }
    assert!(renamed >= 56, "{renamed}");
    assert_eq!(both["op_count_create_total"], "1");
    assert!(both.contains_key("op_count_total") && !both.contains_key("op_count_total_total"));

    let (status, _, message) = get(address, "/metrics?names=apache-3.1");
    assert!(status == 400 && message.contains("apache-3.10"), "{status}: {message}");
}
