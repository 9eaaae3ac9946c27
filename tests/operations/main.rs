//! What operators use: the verbs, the shell, the AdminServer, the console and the metrics.

mod admin;
mod setup;
mod verbs;
