//! Authorities, the certificates that they sign, and the directory in which all of them lie. Keys are ECDSA on P-256, which every
//! client reads.

use crate::command::start_error::StartError;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject};
use sha2::{Digest, Sha256};
use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::SystemTime,
};
use time::{Duration, OffsetDateTime};

/// Twenty years: a new authority must reach every client, a new certificate one host.
const AUTHORITY_DAYS: u16 = 7305;

/// Where the files go.
pub(super) struct Folder(PathBuf);

impl Folder {
    pub(super) fn open(path: &Path) -> Result<Self, StartError> {
        fs::create_dir_all(path)
            .and_then(|()| std::path::absolute(path))
            .map(Self)
            .map_err(|error| unusable(path, &error))
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    /// The text of a file, which `make` gives if it is not there yet. A secret one is its owner's alone.
    pub(super) fn provide(
        &self,
        name: &str,
        is_secret: bool,
        make: impl FnOnce() -> Result<String, StartError>,
    ) -> Result<String, StartError> {
        let path = self.0.join(name);
        if path.exists() {
            eprintln!("kept {}", path.display());
            return fs::read_to_string(&path).map_err(|error| unusable(&path, &error));
        }
        let text = make()?;
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(if is_secret { 0o600 } else { 0o644 })
            .open(&path);
        let mut file = file.map_err(|error| unusable(&path, &error))?;
        if let Err(error) = file.write_all(text.as_bytes()).and_then(|()| file.sync_all()) {
            // The next run would keep half a file.
            let _ = fs::remove_file(&path);
            return Err(unusable(&path, &error));
        }
        eprintln!("made {}", path.display());
        Ok(text)
    }
}

fn unusable(path: &Path, error: &io::Error) -> StartError {
    StartError::new(format!("cannot use {}: {error}", path.display()), "--out names another directory.")
}

fn unmade(error: rcgen::Error) -> StartError {
    StartError::new(format!("cannot make a certificate: {error}"), "What was made so far stays.")
}

/// Who signs.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
}

impl Authority {
    /// That of `NAME.key` and `NAME.pem`, made if neither is there.
    pub(super) fn open(folder: &Folder, name: &str) -> Result<Self, StartError> {
        let [key_file, own_file] = ["key", "pem"].map(|ending| format!("{name}.{ending}"));
        let foreign = || {
            StartError::new(
                format!(
                    "{} and {key_file} beside it are no pair that this command has made",
                    folder.path(&own_file)
                ),
                "Put both back, or name an empty directory with --out for new authorities.",
            )
        };
        // A new authority would not be the one that is trusted, nor that of the certificates that are kept.
        let is_in_use = [&own_file, "trusted.pem"].iter().any(|file| folder.0.join(file).exists());
        let key = folder.provide(&key_file, true, || match is_in_use {
            true => Err(foreign()),
            false => Ok(KeyPair::generate().map_err(unmade)?.serialize_pem()),
        })?;
        let key = KeyPair::from_pem(&key).map_err(|_| foreign())?;
        // The name follows from the key: a later run finds it again, and two ensembles have different ones.
        let subject = format!("zkfast {name} {:.16x}", Sha256::digest(key.public_key_raw()));
        let mut own = described(&subject, &[], AUTHORITY_DAYS)?;
        own.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        own.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate =
            folder.provide(&own_file, false, || Ok(own.self_signed(&key).map_err(unmade)?.pem()))?;
        let bytes = CertificateDer::from_pem_slice(certificate.as_bytes()).map_err(|_| foreign())?;
        if !bytes.windows(subject.len()).any(|window| window == subject.as_bytes()) {
            return Err(foreign());
        }
        Ok(Self { issuer: Issuer::new(own, key), certificate })
    }

    /// Its own, in PEM.
    pub(super) fn certificate(&self) -> &str {
        &self.certificate
    }

    /// A key store in PEM for `CN=name`. With `hosts` it is a server's, which connects to others too.
    pub(super) fn issue(&self, name: &str, hosts: &[String], days: u16) -> Result<String, StartError> {
        let mut holder = described(name, hosts, days)?;
        holder.is_ca = IsCa::ExplicitNoCa;
        holder.use_authority_key_identifier_extension = true;
        holder.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        holder.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        holder.extended_key_usages.extend(hosts.first().map(|_| ExtendedKeyUsagePurpose::ServerAuth));
        let key = KeyPair::generate().map_err(unmade)?;
        Ok(key.serialize_pem() + &holder.signed_by(&key, &self.issuer).map_err(unmade)?.pem())
    }
}

fn described(name: &str, hosts: &[String], days: u16) -> Result<CertificateParams, StartError> {
    if let Some(host) = hosts.iter().find(|host| ServerName::try_from(host.trim_start_matches("*.")).is_err())
    {
        let cure = "Write a host's name in ASCII, or an address, without a port.";
        return Err(StartError::configuration(format!("a certificate cannot name {host:?}"), cure));
    }
    let mut described = CertificateParams::new(hosts).map_err(unmade)?;
    described.distinguished_name = DistinguishedName::new();
    described.distinguished_name.push(DnType::CommonName, name);
    let now = OffsetDateTime::from(SystemTime::now());
    // For hosts whose clocks are behind.
    described.not_before = now - Duration::DAY;
    described.not_after = now + Duration::days(days.into());
    Ok(described)
}
