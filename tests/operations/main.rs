//! What operators use: the verbs, the shell, the AdminServer, the console, the metrics and the packages.

mod admin;
mod packages;
mod setup;
mod verbs;
