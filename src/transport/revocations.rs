//! Lists of revoked certificates (CRLs), from a file that the operator keeps up to date.
//!
//! Apache has Java download them during a handshake, from where each certificate says. Here no handshake waits for a web server.

use super::stores::STORE_BYTES_MAX;
use crate::config::ConfigError;
use rustls::pki_types::{CertificateRevocationListDer, pem::PemObject};
use std::{fs::File, io::Read, path::Path};
use webpki::{CertRevocationList, OwnedCertRevocationList};

/// The lists in the file that `<prefix>crl.location` names: one at least. Their signatures and dates are checked at each use.
pub(super) fn read(path: &Path, prefix: &str) -> Result<Vec<CertRevocationList<'static>>, ConfigError> {
    let refused = |what: String, cure| {
        ConfigError::new(format!("the file of {prefix}crl.location {what}"), cure).at(Some(path), None)
    };
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(STORE_BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(
        |error| {
            refused(
                format!("cannot be read: {error}"),
                "Check the path, and that the user of the server may read it.",
            )
        },
    )?;
    let cure = "Put the newest list of each authority into it, in PEM, or one list in DER. They must have version 2, which \
                openssl ca -gencrl writes where its configuration has a crlnumber.";
    parse(&bytes).map_err(|what| refused(what, cure))
}

fn parse(bytes: &[u8]) -> Result<Vec<CertRevocationList<'static>>, String> {
    if bytes.len() as u64 > STORE_BYTES_MAX {
        return Err(format!("has more than {} MiB", STORE_BYTES_MAX >> 20));
    }
    let blocks = match bytes {
        [0x30, ..] => Ok(vec![bytes.into()]),
        _ => CertificateRevocationListDer::pem_slice_iter(bytes).collect(),
    };
    let mut lists: Vec<CertRevocationList<'static>> = Vec::new();
    for block in blocks.map_err(|_| "has a damaged block")? {
        let list = OwnedCertRevocationList::from_der(&block);
        let list = CertRevocationList::from(
            list.map_err(|error| format!("has a list that cannot be used ({error})"))?,
        );
        // Only one of them would be asked, and what the other one revokes would pass.
        if lists.iter().any(|other| {
            other.issuer() == list.issuer()
                && other.issuing_distribution_point() == list.issuing_distribution_point()
        }) {
            return Err("has two lists of one authority".to_owned());
        }
        lists.push(list);
    }
    if lists.is_empty() { Err("has no list of revoked certificates".to_owned()) } else { Ok(lists) }
}
