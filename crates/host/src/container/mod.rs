//! zkfast's container image replaces three ZooKeeper images: the official one, Bitnami's and Confluent's.
//! This module **translates** their variables and volumes into a `zoo.cfg` and Java flags. `translator.rs`
//! has the steps.
//!
//! The tables in `images` have a row for each variable and default. Real Compose files mix the variables of
//! the three images, so:
//!
//! 1. The rows of all images apply. If two images disagree on members, data or access, the start is refused.
//! 2. One image is **chosen**, for its defaults and its client port. Only its variables may lift a
//!    protection.
//! 3. The directories that have data are used, whichever image is chosen.
//!
//! The translation writes nothing. The entry point, the server and the tools each compute it, with the same
//! result.

pub(crate) mod access;
mod admin_server;
mod assignments;
mod choice;
mod client_port;
mod existing_file;
mod filesystem;
mod images;
mod jaas_file;
mod logins;
mod meanings;
mod members;
mod misspelt;
mod remarks;
mod templates;
mod translation;
mod translator;
mod variables;
mod volumes;

pub use logins::ImageLogins;
pub use remarks::Remarks;
pub use translation::{ServerDirectories, Translation};

use filesystem::ContainerFiles;
use std::path::Path;
use zkfast_config::Environment;

/// Translates `environment`, or returns `None` if it is not that of our container image.
pub fn translate(environment: &Environment) -> Option<Translation> {
    environment.get("ZOO_CONF_DIR").and(environment.get("ZOO_DATA_DIR"))?;
    Some(translator::translate(environment, &ContainerFiles::below(Path::new("/"))))
}

/// In the image, adds the flags of variables such as `KAFKA_OPTS` to `environment`.
pub(crate) fn with_image_flags(mut environment: Environment) -> Environment {
    if let Some(translation) = translate(&environment) {
        translation.add_flags(&mut environment);
    }
    environment
}

#[cfg(test)]
mod tests;
