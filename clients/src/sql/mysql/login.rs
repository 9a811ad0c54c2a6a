//! The settings of a connection to MySQL: from the URL, then the user's option files, then those of the system, then the
//! environment.

use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;

use super::handshake::{self, SecurityOptions};
use super::option_files::OptionFiles;
use crate::net::{Tls, TlsOptions, TlsVersion, read_file};
use crate::sql::address::{Address, CandidateAddresses, LoginAttempt, hosts_with_ports};
use crate::sql::settings::TlsMode::{self, Disable, Require, VerifyCa, VerifyFull};
use crate::sql::settings::{KnownSettings, Settings, existing_home_file, os_user_name, unsupported_setting_error};
use crate::sql::wire::{Login, SqlConnection, SqlError};
use crate::{ClientError, Endpoint, EnvVarLookup, Secret, Url};

static VOCABULARY: KnownSettings = KnownSettings {
    honored: "host port dbname=database=db user=username password=passwd protocol \
        socket=unix_socket=socketPath=localSocket defaults-file=read_default_file \
        ssl-ca=sslrootcert=serverSslCert ssl-cert ssl-key tls-version=enabledTLSProtocols=enabledSslProtocolSuites \
        enable-cleartext-plugin=allowCleartextPasswords get-server-public-key=allowPublicKeyRetrieval \
        server-public-key-path=serverRSAPublicKeyFile trustServerCertificate",
    tls_switches: &[
        ("ssl-mode", None, None),
        ("ssl", Some(Require), Some(Disable)),
        ("skip-ssl", Some(Disable), None),
        ("disable-ssl", Some(Disable), None),
        ("ssl-verify-server-cert", Some(VerifyFull), None),
        // Go
        ("tls", Some(VerifyFull), Some(Disable)),
        // JDBC
        ("useSSL", Some(Require), Some(Disable)),
        ("requireSSL", Some(Require), None),
        ("verifyServerCertificate", Some(VerifyCa), None),
        // Python
        ("ssl_disabled", Some(Disable), None),
        ("ssl_verify_cert", Some(VerifyCa), None),
        ("ssl_verify_identity", Some(VerifyFull), None),
        ("ssl_check_hostname", Some(VerifyFull), None),
        // Prisma
        ("sslaccept", None, None),
    ],
    ignored: "charset default-character-set collation characterEncoding characterSetResults connectionCollation useUnicode \
        parseTime loc timezone serverTimezone connectionTimeZone useTimezone useLegacyDatetimeCode zeroDateTimeBehavior \
        useJDBCCompliantTimezoneShift tinyInt1isBit timeout connect_timeout read_timeout write_timeout autoReconnect \
        maxReconnects failOverReadOnly multiStatements multipleStatements allowMultiQueries interpolateParams autocommit \
        clientFoundRows columnsWithAlias maxAllowedPacket checkConnLiveness rejectReadOnly rewriteBatchedStatements \
        cachePrepStmts useServerPrepStmts prepStmtCacheSize prepStmtCacheSqlLimit useCursorFetch useCompression compress \
        createDatabaseIfNotExist allowLoadLocalInfile local_infile binary_prefix use_pure auth_plugin default-auth \
        waitForConnections queueLimit dateStrings supportBigNumbers connectionAttributes program_name serverVersion \
        permitMysqlScheme allowFallbackToPlaintext sslpassword ssl-session-data",
    unsupported: "ssl-crl ssl-crlpath ssl-capath ssl-cipher tls-ciphersuites ssl-fp ssl-fplist tls-sni-servername \
        ssl-fips-mode=off login-path dns-srv-name sslidentity trustCertificateKeyStoreUrl clientCertificateKeyStoreUrl \
        trustStore keyStore socketFactory serverPubKey allowNativePasswords=true allowOldPasswords=false=0",
};

const VARIABLES: &str = "MYSQL_PWD=password MYSQL_HOST=host MYSQL_TCP_PORT=port MYSQL_UNIX_PORT=socket \
    LIBMYSQL_ENABLE_CLEARTEXT_PLUGIN=enable-cleartext-plugin";

/// The option files of the system.
pub(super) const SYSTEM_FILES: &[&str] = &["/etc/my.cnf", "/etc/mysql/my.cnf"];

/// The default sockets of Debian's, Red Hat's and MySQL's own builds.
const SOCKETS: [&str; 3] = [
    "/run/mysqld/mysqld.sock",
    "/var/lib/mysql/mysql.sock",
    "/tmp/mysql.sock",
];

pub(in crate::sql) struct MysqlLogin {
    pub endpoint: Endpoint,
    pub candidates: CandidateAddresses,
    pub user: String,
    pub password: Option<Secret>,
    pub database: Option<String>,
    pub security: SecurityOptions,
    notices: Vec<String>,
}

impl MysqlLogin {
    /// Reads the settings. The user's own ones are not meant for a server that Tribunal started, which has no `sources`.
    pub(crate) fn new(endpoint: Endpoint, sources: Option<(EnvVarLookup<'_>, &[&str])>) -> Result<Self, ClientError> {
        let url = &endpoint.url;
        let mut settings = Settings::from_url(&VOCABULARY, url)?;
        translate_driver_parameters(&mut settings, url)?;

        // As in `mysql`, a port selects TCP and a socket selects itself, unless the other one is given in the same place.
        let has_address = settings.get("port").is_some() || endpoint.node.is_some();
        if settings.get("socket").is_some() {
            settings.set_default("protocol", "socket", "the URL")?;
        } else if has_address {
            settings.set_default("protocol", "tcp", "the URL")?;
        }
        let system_socket = match sources {
            Some((environment, system_files)) => add_defaults(&mut settings, environment, system_files)?,
            None => None,
        };

        let database = settings.get("dbname").map(str::to_owned);
        if database.is_none() && sources.is_some() {
            return Err(ClientError::Setting(format!(
                "{url} needs a database, as in mysql://HOST/test"
            )));
        }
        let user = settings.get("user").map(str::to_owned).or_else(os_user_name);
        Ok(Self {
            candidates: CandidateAddresses::new(server_addresses(&settings, system_socket)?, None),
            user: user.unwrap_or_else(|| "root".to_owned()),
            password: settings.get("password").map(Secret::marked),
            security: parse_security_options(&settings)?,
            notices: settings.notices,
            endpoint,
            database,
        })
    }

    async fn try_log_in(&self, index: usize) -> Result<LoginAttempt<Box<dyn SqlConnection>>, SqlError> {
        let wire = handshake::connect(self, &self.candidates.addresses[index]).await?;
        Ok(LoginAttempt::Suitable(Box::new(wire)))
    }
}

impl Login for MysqlLogin {
    fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    fn notices(&self) -> &[String] {
        &self.notices
    }

    fn connect(&self) -> BoxFuture<'_, Result<Box<dyn SqlConnection>, SqlError>> {
        Box::pin(self.candidates.connect(|index| self.try_log_in(index)))
    }
}

/// Rewrites the parameters to which other drivers give another meaning than the official client.
fn translate_driver_parameters(settings: &mut Settings, url: &Url) -> Result<(), ClientError> {
    // Node.js drivers take a JSON object, and verify the certificate unless it says otherwise.
    if let Some(object) = settings.get("ssl").filter(|value| value.starts_with('{')) {
        let mode = match object.replace([' ', '"'], "").as_str() {
            "{}" | "{rejectUnauthorized:true}" => "verify-full",
            "{rejectUnauthorized:false}" => "require",
            _ => {
                let text = "in `ssl`, only rejectUnauthorized is supported; use ssl-mode and ssl-ca instead";
                return Err(ClientError::Setting(text.to_owned()));
            }
        };
        settings.set("ssl", mode);
    }

    // MariaDB's JDBC driver verifies by default.
    let is_trusting = settings.parse_flag("trustServerCertificate")?;
    let verifies = is_trusting.map_or(url.full_scheme == "jdbc:mariadb", |is_trusting| !is_trusting);
    if verifies && settings.parse_flag("useSSL")? == Some(true) {
        settings.set("useSSL", "verify-full");
    }

    // So does PyMySQL, once it has an authority.
    if url.full_scheme.ends_with("+pymysql") && settings.get("ssl-ca").is_some() {
        settings.set_default("ssl_check_hostname", "true", "the URL")?;
    }

    // For Prisma, `sslcert` is the server's certificate.
    let is_prisma = url.parameters().any(|(name, _)| name == "sslcert") && settings.get("ssl-key").is_none();
    if let Some(file) = is_prisma.then(|| settings.take("ssl-cert")).flatten() {
        settings.set_default("ssl-ca", &file, "the URL")?;
    }
    Ok(())
}

/// Adds the option files and the environment. Returns the socket in the system's files, which is only a last resort:
/// most installations name one, and it must not divert a URL with `localhost` from TCP.
fn add_defaults(
    settings: &mut Settings,
    environment: EnvVarLookup<'_>,
    system_files: &[&str],
) -> Result<Option<String>, ClientError> {
    let mut files = OptionFiles {
        suffix: environment("MYSQL_GROUP_SUFFIX").unwrap_or_default(),
        ..OptionFiles::default()
    };
    let mut system_socket = None;
    if let Some(path) = settings.get("defaults-file") {
        files.read(path.as_ref())?;
    } else {
        for path in system_files {
            files.read_if_present(path.as_ref())?;
        }
        let sockets = files.options.extract_if(.., |option| option.name == "socket");
        system_socket = sockets.last().and_then(|option| option.value);

        let server_home = environment("MARIADB_HOME").or_else(|| environment("MYSQL_HOME"));
        let server_file = server_home.map(|directory| Path::new(&directory).join("my.cnf"));
        for path in [server_file, existing_home_file(".my.cnf", environment)]
            .iter()
            .flatten()
        {
            files.read_if_present(path)?;
        }
    }

    // This file is encrypted, and may choose another server.
    if let Some(path) = existing_home_file(".mylogin.cnf", environment) {
        let source = path.display().to_string();
        if settings.get("host").or(settings.get("socket")).is_none() {
            return Err(ClientError::Setting(format!(
                "cannot read the login paths in {source}; add the host to the URL"
            )));
        }
        files.notices.push(format!("ignoring the login paths in {source}"));
    }

    for option in files.options.iter().rev() {
        let (name, value) = match (option.name.as_str(), option.value.as_deref()) {
            // Without a value, it makes `mysql` prompt for one.
            ("password", None) => continue,
            ("skip-ssl" | "disable-ssl", None) => ("ssl", "false"),
            ("skip-ssl-verify-server-cert" | "disable-ssl-verify-server-cert", None) => {
                ("ssl-verify-server-cert", "false")
            }
            (name, value) => (name, value.unwrap_or("true")),
        };
        // Other unknown options are for the prompt or the pager. These may be abbreviations that ask for verification.
        if ["ssl", "tls"].iter().any(|start| name.starts_with(start)) && !settings.is_known(name) {
            return Err(unsupported_setting_error(name, &option.place));
        }
        settings.set_default(name, value, &option.place)?;
    }
    settings.notices.append(&mut files.notices);
    settings.add_environment_variables(VARIABLES, environment)?;
    Ok(system_socket)
}

fn server_addresses(settings: &Settings, system_socket: Option<String>) -> Result<Vec<Address>, ClientError> {
    let host = settings.get("host");
    let is_local = host.is_none_or(|host| host == "localhost");
    let has_socket = settings.get("socket").is_some() || host.is_none() && settings.get("port").is_none();
    let uses_socket = settings.parse_choice("protocol", &[("tcp", false), ("socket", true)])?;
    if uses_socket.unwrap_or(is_local && has_socket) {
        let usual = SOCKETS.into_iter().find(|path| Path::new(path).exists());
        let socket = settings.get("socket").or(system_socket.as_deref()).or(usual);
        return Ok(vec![Address::Socket(socket.unwrap_or(SOCKETS[0]).into())]);
    }

    let hosts = hosts_with_ports(
        host.unwrap_or("localhost"),
        settings.get("port").unwrap_or_default(),
        3306,
    )?;
    let address = |(host, port): (&str, u16)| match host.starts_with('/') {
        true => Address::Socket(host.into()),
        false => Address::tcp(host, port),
    };
    Ok(hosts.into_iter().map(address).collect())
}

fn parse_security_options(settings: &Settings) -> Result<SecurityOptions, ClientError> {
    let file = |name| settings.get(name).map(PathBuf::from);
    let mut roots = file("ssl-ca");
    let has_explicit_mode = settings.get("ssl-mode").is_some();
    let mode = match settings.tls_mode()? {
        Some(Disable) => Disable,
        _ if roots.take_if(|path| path == Path::new("system")).is_some() => VerifyFull,
        // In the official client, naming an authority turns on its verification.
        mode if roots.is_some() && (!has_explicit_mode || mode >= Some(Require)) => {
            mode.unwrap_or(VerifyCa).max(VerifyCa)
        }
        mode => mode.unwrap_or(TlsMode::Prefer),
    };

    let versions = settings.get("tls-version");
    let version = match versions.map(|list| (list.contains("TLSv1.2"), list.contains("TLSv1.3"))) {
        None | Some((true, true)) => None,
        Some((true, false)) => Some(TlsVersion::V12),
        Some((false, true)) => Some(TlsVersion::V13),
        Some((false, false)) => return Err(unsupported_setting_error("tls-version", "the URL or an option file")),
    };
    let options = TlsOptions {
        verification: mode.verification(),
        roots,
        identity: file("ssl-cert").map(|path| (path.clone(), file("ssl-key").unwrap_or(path))),
        version,
        ..TlsOptions::default()
    };
    Ok(SecurityOptions {
        mode,
        tls: (mode != Disable).then(|| Tls::with_options(&options)).transpose()?,
        allows_cleartext: settings.parse_flag("enable-cleartext-plugin")? == Some(true),
        server_key: file("server-public-key-path")
            .map(|path| read_file(&path))
            .transpose()?,
        may_request_key: settings.parse_flag("get-server-public-key")? != Some(false),
    })
}
