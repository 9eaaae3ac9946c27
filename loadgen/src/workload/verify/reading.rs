//! The checks of `--verify` on reads during the load: each value was written by this run, and each list of
//! children is complete.

use super::Witness;
use crate::workload::{
    layout::FILLER_BYTE,
    stamp::{Expectation, Stamp},
};
use std::{
    collections::hash_map::DefaultHasher,
    hash::{Hash, Hasher},
};
use zkfast_wire::{Stat, jute::Decoder};

/// The fingerprint of a list of children: their number, and a sum of their hashes, which ignores their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct List {
    names: usize,
    sum: u64,
}

impl Witness {
    /// A witness for a run that writes these values.
    pub fn of(values: Expectation) -> Self {
        Self { values, ..Self::default() }
    }

    /// Checks a value that a read has returned. `key` is `None` for a watched znode.
    pub fn check_value(&mut self, link: u64, key: Option<u64>, value: &[u8], stat: &Stat) {
        let znode = || key.map_or("a watched node".to_owned(), |key| format!("key {key}"));
        let (length, mzxid) = (stat.data_length, stat.mzxid);
        let show =
            || format!("connection {link}, {}: expected {length} bytes, found {}", znode(), value.len());
        let has_length = usize::try_from(length) == Ok(value.len());
        self.findings.check(has_length, "a value has another length than its stat", show);
        let acknowledged = key
            .and_then(|key| self.sets.get(&key))
            .filter(|set| set.count > 0 && (set.mzxid, set.version) == (stat.mzxid, stat.version))
            .map(|set| set.stamp);
        let expected = match acknowledged {
            Some(stamp) => self.values.value(stamp),
            None if value.iter().all(|byte| *byte == FILLER_BYTE) => return,
            // The value is too short for a stamp.
            None if value.len() < size_of::<Stamp>() => return,
            None => Stamp::read(value).and_then(|stamp| self.values.value(stamp)),
        };
        let show = || {
            let found = super::describe_value(value);
            let expected = expected.as_deref().map_or("one of this run".to_owned(), super::describe_value);
            format!("connection {link}, {}, mzxid {mzxid}: expected {expected}, found {found}", znode())
        };
        self.findings.check(
            expected.as_deref() == Some(value),
            "a read value is none that was written",
            show,
        );
    }

    /// Checks a getChildren2 reply for a list that the load does not change. It must equal the first such
    /// reply.
    pub(crate) fn check_unchanged_list(&mut self, link: u64, body: &[u8]) {
        let Some(list) = self.check_list_length(link, body) else { return };
        let first = *self.list.get_or_insert(list);
        self.findings.check(first == list, "a list that nobody changes has changed", || {
            format!(
                "connection {link}, /list: expected the {} names of before, found {}",
                first.names, list.names
            )
        });
    }

    /// Checks a getChildren2 reply for a list that may change. Its length must agree with its stat.
    pub(crate) fn check_list_length(&mut self, link: u64, body: &[u8]) -> Option<List> {
        let mut decoder = Decoder::new(body);
        let read = decoder.texts("GetChildren2Response.children").and_then(|names| {
            let sum = names.iter().fold(0_u64, |sum, name| {
                let mut hasher = DefaultHasher::new();
                name.hash(&mut hasher);
                sum.wrapping_add(hasher.finish())
            });
            Ok((List { names: names.len(), sum }, Stat::decode(&mut decoder)?.num_children))
        });
        let (list, children) = match read {
            Ok(read) => read,
            Err(error) => {
                self.findings.add_violation("a reply does not decode", || error.to_string());
                return None;
            }
        };
        self.findings.check(
            usize::try_from(children) == Ok(list.names),
            "a list has another length than its stat",
            || format!("connection {link}, /list: expected {children} names, found {}", list.names),
        );
        Some(list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::{Zxid, reply::Reply};

    fn stat(mzxid: i64, version: i32, bytes: usize) -> Stat {
        Stat { mzxid: Zxid(mzxid), version, data_length: bytes as i32, ..Stat::default() }
    }

    fn kinds(witness: &Witness) -> Vec<&str> {
        witness.findings.violations.keys().map(|kind| &**kind).collect()
    }

    #[test]
    fn value_that_was_never_written_is_detected() {
        let values = Expectation::new(3, 2, 100);
        let stamp = Stamp::new(1, 7, 40);
        let honest = values.value(stamp).unwrap();
        let mut witness = Witness::of(values);
        let read = |witness: &mut Witness, value: &[u8]| {
            witness.check_value(1, Some(5), value, &stat(9, 2, value.len()))
        };
        for value in [&honest[..], b"..........", b"", b"\x07\0\0"] {
            read(&mut witness, value);
        }
        assert_eq!(kinds(&witness), Vec::<&str>::new());
        for at in [5, 30, 39] {
            let mut wrong = honest.clone();
            wrong[at] ^= 0x55;
            read(&mut witness, &wrong);
        }
        read(&mut witness, &honest[..39]);
        read(&mut witness, b".....x....");
        assert_eq!(kinds(&witness), ["a read value is none that was written"]);
        assert_eq!(witness.findings.violation_count(), 5);
        witness.check_value(1, None, &honest, &stat(9, 2, 41));
        assert_eq!(kinds(&witness).len(), 2);
    }

    /// If the stat belongs to an acknowledged set, the value must be that set's, not another valid one.
    #[test]
    fn the_value_of_an_acknowledged_set_is_that_set() {
        let values = Expectation::new(3, 1, 100);
        let (one, two) = (Stamp::new(0, 1, 40), Stamp::new(0, 2, 40));
        let (old, new) = (values.value(one).unwrap(), values.value(two).unwrap());
        let mut witness = Witness::of(values);
        witness.record_set(1, 5, two, &stat(9, 2, 40), Zxid(9), "set");
        witness.check_value(1, Some(5), &new, &stat(9, 2, 40));
        assert_eq!(witness.findings.violation_count(), 0);
        witness.check_value(1, Some(5), &old, &stat(9, 2, 40));
        assert_eq!(kinds(&witness), ["a read value is none that was written"]);
    }

    #[test]
    fn missing_child_is_detected() {
        let body = |names: &[&str], children: i32| {
            let mut out = Vec::new();
            Reply::Names(names.iter().map(|name| (*name).into()).collect()).encode(&mut out);
            Stat { num_children: children, ..Stat::default() }.encode(&mut out);
            out
        };
        let mut witness = Witness::default();
        witness.check_unchanged_list(1, &body(&["a", "b"], 2));
        witness.check_unchanged_list(2, &body(&["b", "a"], 2));
        assert_eq!(witness.findings.violation_count(), 0);
        witness.check_unchanged_list(1, &body(&["a"], 2));
        witness.check_unchanged_list(1, &body(&["a", "c"], 2));
        witness.check_unchanged_list(1, b"\0\0");
        assert_eq!(
            kinds(&witness),
            [
                "a list has another length than its stat",
                "a list that nobody changes has changed",
                "a reply does not decode",
            ]
        );
    }
}
