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
    net::IpAddr,
    os::unix::fs::{MetadataExt, OpenOptionsExt, chown},
    path::{Path, PathBuf},
    time::SystemTime,
};
use time::{Duration, OffsetDateTime};
use yasna::models::TaggedDerValue;
use zkfast_config::StartError;

/// 20 years, because a new CA must be distributed to every client, while a new certificate affects only one host.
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

    /// Returns the text of a file, creating it with `make` if it is missing. A secret file is readable only by its owner.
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
        create(&path, is_secret, &text)?;
        eprintln!("made {}", path.display());
        Ok(text)
    }

    /// Replaces a secret file atomically, since a running server may read it. The file keeps its owner.
    fn replace(&self, name: &str, text: &str) -> Result<(), StartError> {
        // `NAME.new` may be the user's own next certificate.
        let hidden = format!(".zkfast-{name}");
        let (path, new) = (self.0.join(name), self.0.join(format!("{hidden}.new")));
        // Remove a temporary file left by an interrupted run.
        let _ = fs::remove_file(&new);
        create(&new, true, text)?;
        let replace = || {
            let old = fs::metadata(&path)?;
            let file = fs::File::open(&new)?;
            // A file system that decides the owners may refuse even a call that changes nothing.
            if file.metadata().map(|new| (new.uid(), new.gid()))? != (old.uid(), old.gid()) {
                chown(&new, Some(old.uid()), Some(old.gid()))?;
            }
            zkfast_config::file_system::set_mode(&file, old.permissions())?;
            fs::rename(&new, &path)
        };
        replace().map_err(|error| unusable(&path, &error))
    }
}

fn create(path: &Path, is_secret: bool, text: &str) -> Result<(), StartError> {
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(if is_secret { 0o600 } else { 0o644 })
        .open(path);
    let mut file = file.map_err(|error| unusable(path, &error))?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(|error| {
        // Remove the partial file, or the next run would keep it.
        let _ = fs::remove_file(path);
        unusable(path, &error)
    })
}

fn unusable(path: &Path, error: &io::Error) -> StartError {
    StartError::new(format!("cannot use {}: {error}", path.display()), "--out names another directory.")
}

fn unmade(error: rcgen::Error) -> StartError {
    StartError::new(format!("cannot make a certificate: {error}"), "What was made so far stays.")
}

/// rcgen's default is P-384, which costs a handshake three times as much.
fn new_key() -> Result<KeyPair, StartError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(unmade)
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
        // A new CA would match neither the trust store nor the existing certificates.
        let is_in_use = [&own_file, "trusted.pem"].iter().any(|file| folder.0.join(file).exists());
        let key = folder.provide(&key_file, true, || match is_in_use {
            true => Err(foreign()),
            false => Ok(new_key()?.serialize_pem()),
        })?;
        let key = KeyPair::from_pem(&key).map_err(|_| foreign())?;
        // The name follows from the key: a later run finds it again, and two ensembles have different ones.
        let digest = Sha256::digest(key.public_key_raw());
        let fingerprint: String = digest[..8].iter().map(|byte| format!("{byte:02x}")).collect();
        let subject = format!("zkfast {name} {fingerprint}");
        let mut own = described(&subject, &[], AUTHORITY_DAYS)?;
        own.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        own.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate =
            folder.provide(&own_file, false, || Ok(own.self_signed(&key).map_err(unmade)?.pem()))?;
        let bytes = CertificateDer::from_pem_slice(certificate.as_bytes()).map_err(|_| foreign())?;
        if memchr::memmem::find(&bytes, subject.as_bytes()).is_none() {
            return Err(foreign());
        }
        Ok(Self { issuer: Issuer::new(own, key), subject, certificate })
    }

    /// Gives the server `name` a file whose certificate names all `hosts`. One that lacks some is replaced, and keeps its other names.
    pub(super) fn certify(
        &self,
        folder: &Folder,
        name: &str,
        hosts: &[String],
        days: u16,
    ) -> Result<(), StartError> {
        let file = format!("{name}.pem");
        let old =
            fs::read(folder.0.join(&file)).ok().and_then(|text| CertificateDer::from_pem_slice(&text).ok());
        let named = old.as_deref().and_then(alternative_names).unwrap_or_default();
        let added: Vec<String> = hosts.iter().filter(|host| !named.contains(host)).cloned().collect();
        let Some(old) = old.filter(|_| !added.is_empty()) else {
            return folder.provide(&file, true, || self.issue(name, hosts, days)).map(drop);
        };
        let (path, list) = (folder.path(&file), added.join(", "));
        if memchr::memmem::find(&old, self.subject.as_bytes()).is_none() {
            eprintln!(
                "kept {path}, which does not name {list}: it is of another authority. Remove it to get a new one"
            );
            return Ok(());
        }
        folder.replace(&file, &self.issue(name, &[named, added].concat(), days)?)?;
        eprintln!("renewed {path}: added {list}. Copy it to its server, which needs no restart");
        Ok(())
    }

    /// A key store in PEM for `CN=name`. With `hosts` it is a server's, which connects to others too.
    pub(super) fn issue(&self, name: &str, hosts: &[String], days: u16) -> Result<String, StartError> {
        let mut holder = described(name, hosts, days)?;
        holder.is_ca = IsCa::ExplicitNoCa;
        holder.use_authority_key_identifier_extension = true;
        holder.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        holder.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        holder.extended_key_usages.extend(hosts.first().map(|_| ExtendedKeyUsagePurpose::ServerAuth));
        let key = new_key()?;
        Ok(key.serialize_pem() + &holder.signed_by(&key, &self.issuer).map_err(unmade)?.pem())
    }
}

/// The host names and addresses of a certificate (RFC 5280, 4.2.1.6).
fn alternative_names(certificate: &[u8]) -> Option<Vec<String>> {
    const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];
    let whole =
        |der: &[u8]| yasna::parse_der(der, |reader| reader.collect_sequence_of(|part| part.read_der())).ok();
    let parts = |der: &[u8]| {
        yasna::parse_der(der, |reader| reader.collect_sequence_of(|part| part.read_tagged_der())).ok()
    };
    let fields = parts(whole(certificate)?.first()?)?;
    let extensions = whole(fields.last()?.value())?;
    let mut extensions = extensions.iter().filter_map(|extension| parts(extension));
    let names = extensions
        .find(|extension| extension.first().is_some_and(|name| name.value() == SUBJECT_ALT_NAME))?;
    let text = |name: &TaggedDerValue| match (name.tag().tag_number, name.value()) {
        (2, host) => String::from_utf8(host.to_vec()).ok(),
        (7, bytes) => {
            let address = <[u8; 4]>::try_from(bytes)
                .map(IpAddr::from)
                .or(<[u8; 16]>::try_from(bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    };
    Some(parts(names.last()?.value())?.iter().filter_map(text).collect())
}

fn described(name: &str, hosts: &[String], days: u16) -> Result<CertificateParams, StartError> {
    if let Some(host) = hosts.iter().find(|host| ServerName::try_from(host.trim_start_matches("*.")).is_err())
    {
        let fix = "Write a host's name in ASCII, or an address, without a port.";
        return Err(StartError::configuration(format!("a certificate cannot name {host:?}"), fix));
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
