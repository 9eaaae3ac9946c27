//! Members that lag, or whose disks and files fail.

pub mod catch_up;
mod damage_table;
mod deleted_files;
mod disks;
mod diverged;
mod former_members;
pub mod idle;
mod local_failures;
mod lost_disks;
mod recovering;
mod traced;
mod wiped;
