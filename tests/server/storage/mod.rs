//! The storage rooms against real directories.

mod bytes_read;
mod damage;
mod forecast;
mod golden;
mod losses;
mod naive_snapshot;
mod recovery;
mod releases;
mod txnlog;
mod unused_space;
mod upgrade_check;
