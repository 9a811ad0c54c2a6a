//! Flags of `tribunal node` for certificates and users.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use tribunal_store::api::TOKEN_TTL;
use tribunal_store::real::{BCRYPT_COST, NodeConfig, TlsFiles, TlsLimits, TlsPolicy, TokenKind};

/// Certificates for clients and members, and users, with the names of etcd's flags.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Certificates and users")]
pub(super) struct SecurityFlags {
    /// PEM certificate for https client URLs; reloaded when it changes
    #[arg(long, value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// Private key for --cert-file
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Require client certificates, and use their common name as the user name
    #[arg(long)]
    client_cert_auth: bool,
    /// Certificate authorities for client certificates
    #[arg(long, value_name = "FILE")]
    trusted_ca_file: Option<PathBuf>,
    /// Revocation list for client certificates
    #[arg(long, value_name = "FILE")]
    client_crl_file: Option<PathBuf>,
    /// Generate a self-signed certificate for client URLs if none is given
    #[arg(long)]
    auto_tls: bool,
    /// Certificate for peer URLs
    #[arg(long, value_name = "FILE")]
    peer_cert_file: Option<PathBuf>,
    /// Private key for --peer-cert-file
    #[arg(long, value_name = "FILE")]
    peer_key_file: Option<PathBuf>,
    /// Certificate for outgoing peer connections [default: --peer-cert-file]
    #[arg(long, requires = "peer_client_key_file", value_name = "FILE")]
    peer_client_cert_file: Option<PathBuf>,
    /// Private key for --peer-client-cert-file
    #[arg(long, requires = "peer_client_cert_file", value_name = "FILE")]
    peer_client_key_file: Option<PathBuf>,
    /// Accept peers whose certificate does not list the address they connect from
    #[arg(long)]
    peer_skip_client_san_verification: bool,
    /// Require certificates from peers
    #[arg(long)]
    peer_client_cert_auth: bool,
    /// Certificate authorities for peer certificates
    #[arg(long, value_name = "FILE")]
    peer_trusted_ca_file: Option<PathBuf>,
    /// Revocation list for peer certificates
    #[arg(long, value_name = "FILE")]
    peer_crl_file: Option<PathBuf>,
    /// Generate a self-signed certificate for peer URLs if none is given; traffic is encrypted but not authenticated
    #[arg(long)]
    peer_auto_tls: bool,
    /// Common names to accept in peer certificates [default: all]
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    peer_cert_allowed_cn: Vec<String>,
    /// Host names to accept in peer certificates [default: all]
    #[arg(long, value_delimiter = ',', value_name = "HOSTS")]
    peer_cert_allowed_hostname: Vec<String>,
    /// Common names to accept in client certificates [default: all]
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    client_cert_allowed_cn: Vec<String>,
    /// Host names to accept in client certificates [default: all]
    #[arg(long, value_delimiter = ',', value_name = "HOSTS")]
    client_cert_allowed_hostname: Vec<String>,
    /// Cipher suites to allow for TLS 1.2
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    cipher_suites: Vec<String>,
    /// Oldest version of TLS to allow
    #[arg(long, default_value = "TLS1.2", value_parser = ["TLS1.2", "TLS1.3"], value_name = "VERSION")]
    tls_min_version: String,
    /// Newest version of TLS to allow
    #[arg(long, default_value = "TLS1.3", value_parser = ["TLS1.2", "TLS1.3"], value_name = "VERSION")]
    tls_max_version: String,
    /// Type of authentication token: `simple`, or `jwt,sign-method=RS256,priv-key=FILE,ttl=10m`
    #[arg(long, default_value = "simple", value_name = "KIND")]
    auth_token: String,
    /// Seconds of inactivity after which a simple token expires
    #[arg(long, default_value_t = TOKEN_TTL.as_secs(), value_parser = clap::value_parser!(u64).range(1..), value_name = "SECONDS")]
    auth_token_ttl: u64,
    /// Cost of hashing a password; each increment doubles the time
    #[arg(long, default_value_t = BCRYPT_COST, value_parser = clap::value_parser!(u32).range(4..=31), value_name = "COST")]
    bcrypt_cost: u32,
}

impl SecurityFlags {
    pub(crate) fn apply(&self, config: &mut NodeConfig) -> anyhow::Result<()> {
        ensure!(
            self.tls_min_version <= self.tls_max_version,
            "--tls-min-version is newer than --tls-max-version"
        );
        [config.client_tls, config.peer_tls] = self.tls_files();
        config.peer_client_identity = self
            .peer_client_cert_file
            .clone()
            .zip(self.peer_client_key_file.clone());
        config.tls_policy = TlsPolicy {
            only_tls12: self.tls_max_version == "TLS1.2",
            skips_address_check: self.peer_skip_client_san_verification,
        };

        config.tokens = TokenKind::open(&self.auth_token)?;
        config.token_ttl = Duration::from_secs(self.auth_token_ttl);
        config.bcrypt_cost = self.bcrypt_cost;
        Ok(())
    }

    /// Returns the certificates for clients, then those for members.
    fn tls_files(&self) -> [TlsFiles; 2] {
        let clients = TlsFiles {
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
            trusted_ca_file: self.trusted_ca_file.clone(),
            crl_file: self.client_crl_file.clone(),
            client_cert_auth: self.client_cert_auth,
            auto: self.auto_tls,
            limits: self.tls_limits(&self.client_cert_allowed_cn, &self.client_cert_allowed_hostname),
        };
        let peers = TlsFiles {
            cert_file: self.peer_cert_file.clone(),
            key_file: self.peer_key_file.clone(),
            trusted_ca_file: self.peer_trusted_ca_file.clone(),
            crl_file: self.peer_crl_file.clone(),
            client_cert_auth: self.peer_client_cert_auth,
            auto: self.peer_auto_tls,
            limits: self.tls_limits(&self.peer_cert_allowed_cn, &self.peer_cert_allowed_hostname),
        };
        [clients, peers]
    }

    fn tls_limits(&self, names: &[String], hosts: &[String]) -> TlsLimits {
        TlsLimits {
            cipher_suites: self.cipher_suites.clone(),
            only_tls13: self.tls_min_version == "TLS1.3",
            allowed_names: names.to_vec(),
            allowed_hosts: hosts.to_vec(),
        }
    }
}
