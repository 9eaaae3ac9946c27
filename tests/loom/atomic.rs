//! loom's atomics, with orderings that [`crate::weakening`] can replace.

use crate::weakening::effective;
pub use std::sync::atomic::Ordering;

#[track_caller]
pub fn fence(order: Ordering) {
    loom::sync::atomic::fence(effective("fence", order));
}

macro_rules! atomic {
    ($name:ident, $value:ty) => {
        #[derive(Debug, Default)]
        pub struct $name(pub loom::sync::atomic::$name);

        #[allow(dead_code)]
        impl $name {
            pub fn new(value: $value) -> Self {
                Self(loom::sync::atomic::$name::new(value))
            }

            pub fn into_inner(self) -> $value {
                self.0.into_inner()
            }

            #[track_caller]
            pub fn load(&self, order: Ordering) -> $value {
                self.0.load(effective("load", order))
            }

            #[track_caller]
            pub fn store(&self, value: $value, order: Ordering) {
                // A destructor that calls loom after a failure would abort the process.
                if !std::thread::panicking() {
                    self.0.store(value, effective("store", order));
                }
            }

            #[track_caller]
            pub fn compare_exchange(
                &self,
                current: $value,
                new: $value,
                success: Ordering,
                failure: Ordering,
            ) -> Result<$value, $value> {
                self.0.compare_exchange(current, new, effective("compare_exchange", success), failure)
            }
        }
    };
}

macro_rules! read_modify_write {
    ($name:ident, $value:ty, $($method:ident),+) => {
        impl $name {$(
            #[track_caller]
            pub fn $method(&self, value: $value, order: Ordering) -> $value {
                // As in `store`.
                if std::thread::panicking() {
                    return value;
                }
                self.0.$method(value, effective(stringify!($method), order))
            }
        )+}
    };
}

atomic!(AtomicBool, bool);
atomic!(AtomicU8, u8);
atomic!(AtomicU32, u32);
atomic!(AtomicI64, i64);
atomic!(AtomicU64, u64);
read_modify_write!(AtomicBool, bool, swap);
read_modify_write!(AtomicU8, u8, swap, fetch_or);
read_modify_write!(AtomicU64, u64, fetch_add, fetch_and, fetch_or);
