//! Where settings come from: properties files, Java flags, shell files and the environment. `settings` merges them.

pub mod environment;
pub mod java_flags;
pub(crate) mod jvm_command;
pub(crate) mod jvm_process;
pub mod my_id;
pub mod properties;
pub mod secrets;
pub mod settings;
pub(crate) mod shell;
pub(crate) mod small_file;
pub mod spaced_path;
