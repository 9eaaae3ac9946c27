//! The paths and formats that the AdminServer shares with its clients.

pub mod export_format;
pub mod local_login;
pub mod routes;
pub mod session_list;
