//! Certificates for `--auto-tls`, which are generated at the first start and kept.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose};

use super::files::{TlsError, read_error, unusable_file_error};
use crate::real::privacy;

/// Returns the certificate and key in a directory, generated for these hosts if missing.
pub(super) fn ensure_certificate(
    folder: &Path,
    hosts: impl Iterator<Item = String>,
) -> Result<(PathBuf, PathBuf), TlsError> {
    let cert = folder.join("cert.pem");
    let key = folder.join("key.pem");
    if cert.exists() && key.exists() {
        return Ok((cert, key));
    }
    let failed = |error: rcgen::Error| unusable_file_error(&cert, &error);
    let mut names: Vec<String> = hosts.chain(["localhost".to_owned()]).collect();
    names.sort();
    names.dedup();
    let mut params = CertificateParams::new(names).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "tribunal");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let pair = KeyPair::generate().map_err(failed)?;
    let made = params.self_signed(&pair).map_err(failed)?;
    let write = || -> io::Result<()> {
        privacy::create_dir(folder)?;
        for (path, text) in [(&key, pair.serialize_pem()), (&cert, made.pem())] {
            // Replaces a file that is incomplete.
            let _ = fs::remove_file(path);
            let mut file = privacy::open(path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
        }
        Ok(())
    };
    write().map_err(|source| read_error(folder, source))?;
    Ok((cert, key))
}
