//! Certificate authorities, the certificates that they sign, and the directory that holds them. Keys are ECDSA on P-256, which
//! every client supports.

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject};
use sha2::{Digest, Sha256};
use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, chown},
    path::{Path, PathBuf},
    time::SystemTime,
};
use time::{Duration, OffsetDateTime};
use zkfast_config::StartError;
use zkfast_tls::identity::hosts::alternative_hosts;

/// 20 years, because a new CA must be distributed to every client, while a new certificate affects only one host.
const AUTHORITY_DAYS: u16 = 7305;

/// The directory of the keys and certificates.
pub(super) struct Folder(PathBuf);

impl Folder {
    pub(super) fn open(path: &Path) -> Result<Self, StartError> {
        fs::create_dir_all(path)
            .and_then(|()| std::path::absolute(path))
            .map(Self)
            .map_err(|error| file_error(path, &error))
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    /// Returns the text of a file, creating it with `make` if it is missing. A secret file is readable only by its owner.
    pub(super) fn read_or_create(
        &self,
        name: &str,
        is_secret: bool,
        make: impl FnOnce() -> Result<String, StartError>,
    ) -> Result<String, StartError> {
        let path = self.0.join(name);
        if path.exists() {
            eprintln!("kept {}", path.display());
            return fs::read_to_string(&path).map_err(|error| file_error(&path, &error));
        }
        let text = make()?;
        create(&path, is_secret, &text)?;
        eprintln!("made {}", path.display());
        Ok(text)
    }

    /// Replaces a secret file atomically, since a running server may read it. The file keeps its owner.
    fn replace(&self, name: &str, text: &str) -> Result<(), StartError> {
        // Use a hidden name, because `NAME.new` may be the user's own next certificate.
        let hidden = format!(".zkfast-{name}");
        let (path, new) = (self.0.join(name), self.0.join(format!("{hidden}.new")));
        // Remove a temporary file left by an interrupted run.
        let _ = fs::remove_file(&new);
        create(&new, true, text)?;
        let replace = || {
            let old = fs::metadata(&path)?;
            let file = fs::File::open(&new)?;
            // A file system with fixed owners may refuse even a chown that changes nothing.
            if file.metadata().map(|new| (new.uid(), new.gid()))? != (old.uid(), old.gid()) {
                chown(&new, Some(old.uid()), Some(old.gid()))?;
            }
            zkfast_config::file_system::set_mode(&file, old.permissions())?;
            fs::rename(&new, &path)
        };
        replace().map_err(|error| file_error(&path, &error))
    }
}

fn create(path: &Path, is_secret: bool, text: &str) -> Result<(), StartError> {
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(if is_secret { 0o600 } else { 0o644 })
        .open(path);
    let mut file = file.map_err(|error| file_error(path, &error))?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(|error| {
        // Remove the partial file, or the next run would keep it.
        let _ = fs::remove_file(path);
        file_error(path, &error)
    })
}

fn file_error(path: &Path, error: &io::Error) -> StartError {
    StartError::new(format!("cannot use {}: {error}", path.display()), "--out names another directory.")
}

fn certificate_error(error: rcgen::Error) -> StartError {
    StartError::new(format!("cannot make a certificate: {error}"), "What was made so far stays.")
}

/// rcgen's default is P-384, which costs a handshake three times as much.
fn new_key() -> Result<KeyPair, StartError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(certificate_error)
}

/// A certificate authority (CA).
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    subject: String,
    /// The CA's own certificate, in PEM.
    pub(super) certificate: String,
}

impl Authority {
    /// Loads the CA from `NAME.key` and `NAME.pem`, or creates it if neither file exists.
    pub(super) fn open(folder: &Folder, name: &str) -> Result<Self, StartError> {
        let [key_file, certificate_file] = ["key", "pem"].map(|ending| format!("{name}.{ending}"));
        let mismatch = || {
            StartError::new(
                format!(
                    "{} and {key_file} beside it are no pair that this command has made",
                    folder.path(&certificate_file)
                ),
                "Put both back, or name an empty directory with --out for new authorities.",
            )
        };
        // A new CA would match neither the trust store nor the existing certificates.
        let is_in_use = [&certificate_file, "trusted.pem"].iter().any(|file| folder.0.join(file).exists());
        let key = folder.read_or_create(&key_file, true, || match is_in_use {
            true => Err(mismatch()),
            false => Ok(new_key()?.serialize_pem()),
        })?;
        let key = KeyPair::from_pem(&key).map_err(|_| mismatch())?;
        // Derive the subject from the key, so that it is the same in a later run, and unique to the ensemble.
        let digest = Sha256::digest(key.public_key_raw());
        let fingerprint: String = digest[..8].iter().map(|byte| format!("{byte:02x}")).collect();
        let subject = format!("zkfast {name} {fingerprint}");
        let mut params = certificate_params(&subject, &[], AUTHORITY_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = folder.read_or_create(&certificate_file, false, || {
            Ok(params.self_signed(&key).map_err(certificate_error)?.pem())
        })?;
        let bytes = CertificateDer::from_pem_slice(certificate.as_bytes()).map_err(|_| mismatch())?;
        if memchr::memmem::find(&bytes, subject.as_bytes()).is_none() {
            return Err(mismatch());
        }
        Ok(Self { issuer: Issuer::new(params, key), subject, certificate })
    }

    /// Ensures that server `name` has a certificate for all `hosts`. A certificate that lacks some is
    /// reissued, with its old names and the new ones. Returns false if it lacks some and stays, because
    /// another authority has issued it.
    pub(super) fn certify(
        &self,
        folder: &Folder,
        name: &str,
        hosts: &[String],
        days: u16,
    ) -> Result<bool, StartError> {
        let file = format!("{name}.pem");
        let old =
            fs::read(folder.0.join(&file)).ok().and_then(|text| CertificateDer::from_pem_slice(&text).ok());
        let named = old.as_deref().and_then(alternative_hosts).unwrap_or_default();
        let added: Vec<String> = hosts.iter().filter(|host| !named.contains(host)).cloned().collect();
        let Some(old) = old.filter(|_| !added.is_empty()) else {
            return folder.read_or_create(&file, true, || self.issue(name, hosts, days)).map(|_| true);
        };
        let (path, list) = (folder.path(&file), added.join(", "));
        if memchr::memmem::find(&old, self.subject.as_bytes()).is_none() {
            eprintln!(
                "kept {path}, which does not name {list}: it is of another authority. Remove it to get a new one"
            );
            return Ok(false);
        }
        folder.replace(&file, &self.issue(name, &[named, added].concat(), days)?)?;
        eprintln!("renewed {path}: added {list}. Copy it to its server, which needs no restart");
        Ok(true)
    }

    /// A new key and its certificate for `CN=name`, in PEM. With `hosts` it is a server's certificate, which
    /// is valid for client authentication too, because servers connect to each other.
    pub(super) fn issue(&self, name: &str, hosts: &[String], days: u16) -> Result<String, StartError> {
        let mut params = certificate_params(name, hosts, days)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.extended_key_usages.extend(hosts.first().map(|_| ExtendedKeyUsagePurpose::ServerAuth));
        let key = new_key()?;
        Ok(key.serialize_pem() + &params.signed_by(&key, &self.issuer).map_err(certificate_error)?.pem())
    }
}

fn certificate_params(name: &str, hosts: &[String], days: u16) -> Result<CertificateParams, StartError> {
    if let Some(host) = hosts.iter().find(|host| ServerName::try_from(host.trim_start_matches("*.")).is_err())
    {
        let fix = "Write a host's name in ASCII, or an address, without a port.";
        return Err(StartError::configuration(format!("a certificate cannot name {host:?}"), fix));
    }
    let mut params = CertificateParams::new(hosts).map_err(certificate_error)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = OffsetDateTime::from(SystemTime::now());
    // For hosts whose clocks are behind.
    params.not_before = now - Duration::DAY;
    params.not_after = now + Duration::days(days.into());
    Ok(params)
}
