//! The three images that zkfast's image replaces. Each file is the table of one image.

mod bitnami;
mod confluent;
mod official;
mod row;

pub(super) use bitnami::{CLIENT_SASL, QUORUM_SASL};
pub(super) use row::{Meaning, VariableRow};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Vendor {
    Official,
    Bitnami,
    Confluent,
}

impl Vendor {
    pub(super) const ALL: [Self; 3] = [Self::Official, Self::Bitnami, Self::Confluent];

    /// Of two rows that set one key, the later one counts.
    pub(super) fn rows(self) -> &'static [VariableRow] {
        match self {
            Self::Official => official::ROWS,
            Self::Bitnami => bitnami::ROWS,
            Self::Confluent => confluent::ROWS,
        }
    }

    /// The image's default for a key of `zoo.cfg`.
    pub(super) fn default_for(self, key: &str) -> Option<&'static str> {
        let mut lines = self.rows().iter().filter_map(VariableRow::default_line);
        lines.find(|line| line.0 == key).map(|line| line.1)
    }

    /// The value of `ZKFAST_IMAGE_DEFAULTS`.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Official => "official",
            Self::Bitnami => "bitnami",
            Self::Confluent => "confluent",
        }
    }
}

impl fmt::Display for Vendor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Official => "the official image",
            Self::Bitnami => "Bitnami's image",
            Self::Confluent => "Confluent's image",
        })
    }
}
