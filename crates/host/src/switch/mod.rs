//! What a switch from Apache to zkfast changes: the Java flags that lose their effect, and the settings in
//! which a running Apache differs from the configuration that zkfast would start with.

mod apache_rules;
mod comparison;
mod flags;
#[cfg(test)]
mod tests;
mod unread;
mod version;

pub(crate) use comparison::{SwitchChange, SwitchFix, SwitchRisk, SwitchSide};
pub use flags::ignored_flags;
pub use unread::unread_variables;
pub(crate) use version::ApacheVersion;
