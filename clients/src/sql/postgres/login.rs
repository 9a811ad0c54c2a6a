//! The settings of a connection to PostgreSQL, from the same sources as in libpq: the connection string, then a service
//! file, then the environment (<https://www.postgresql.org/docs/current/libpq-connect.html>).

use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::files::{add_service_settings, find_password, read_password_file};
use super::handshake::{self, AuthMethod, ChannelBindingMode, SecurityOptions};
use crate::net::{Tls, TlsOptions, TlsVersion, Verification};
use crate::sql::address::{Address, CandidateAddresses, LoginAttempt, hosts_with_ports};
use crate::sql::settings::{
    KnownSettings, Settings, TlsMode, existing_home_file, os_user_name, unsupported_setting_error,
};
use crate::sql::wire::{Login, SqlConnection, SqlError, try_query};
use crate::{ClientError, Endpoint, EnvVarLookup, Secret, Url};

static VOCABULARY: KnownSettings = KnownSettings {
    honored: "host hostaddr port dbname=database user=username password passfile service servicefile options \
        application_name fallback_application_name connect_timeout target_session_attrs=targetServerType \
        load_balance_hosts sslrootcert sslcert sslkey sslcertmode sslsni sslnegotiation sslfactory \
        ssl_min_protocol_version ssl_max_protocol_version channel_binding require_auth schema \
        search_path=currentSchema statement_timeout lock_timeout idle_in_transaction_session_timeout",
    tls_switches: &[
        ("sslmode", None, None),
        ("ssl", Some(TlsMode::Require), Some(TlsMode::Disable)),
        ("requiressl", Some(TlsMode::Require), None),
        ("sslaccept", None, None),
    ],
    // `sslpassword` matters only for an encrypted key, which is rejected when it is read.
    ignored: "client_encoding keepalives keepalives_idle keepalives_interval keepalives_count tcp_user_timeout \
        sslcompression sslpassword sslkeylogfile krbsrvname gsslib gssdelegation max_protocol_version timezone datestyle \
        extra_float_digits loginTimeout prepareThreshold preparedStatementCacheQueries preferQueryMode binaryTransfer \
        reWriteBatchedInserts defaultRowFetchSize stringtype loggerLevel logUnclosedConnections assumeMinServerVersion \
        hostRecheckSeconds cancelSignalTimeout logServerErrorDetail charset binary_parameters statement_cache_mode \
        disable_prepared_binary_result default_query_exec_mode statement_cache_capacity description_cache_capacity \
        prefer_simple_protocol prepared_statement_cache_size prepared_statements command_timeout async_fallback \
        uselibpqcompat workaround serverVersion",
    unsupported: "gssencmode=disable=prefer=allow sslcrl sslcrldir requirepeer replication=0=false=off=no sslidentity \
        min_protocol_version=3.0 scram_client_key scram_server_key oauth_issuer oauth_client_id oauth_client_secret \
        oauth_scope socketFactory sslhostnameverifier authenticationPluginClassName readOnly=false",
};

/// The variables that also apply to a server that the run has started.
const BASIC_VARIABLES: &str = "PGUSER=user PGPASSWORD=password PGPASSFILE=passfile PGDATABASE=dbname PGOPTIONS=options \
    PGSSLMODE=sslmode PGSSLROOTCERT=sslrootcert PGSSLCERT=sslcert PGSSLKEY=sslkey";

const OTHER_VARIABLES: &str = "PGHOST=host PGHOSTADDR=hostaddr PGPORT=port PGAPPNAME=application_name \
    PGCONNECT_TIMEOUT=connect_timeout PGTARGETSESSIONATTRS=target_session_attrs PGLOADBALANCEHOSTS=load_balance_hosts \
    PGREQUIRESSL=requiressl PGSSLCERTMODE=sslcertmode PGSSLSNI=sslsni PGSSLNEGOTIATION=sslnegotiation \
    PGSSLMINPROTOCOLVERSION=ssl_min_protocol_version PGSSLMAXPROTOCOLVERSION=ssl_max_protocol_version \
    PGCHANNELBINDING=channel_binding PGREQUIREAUTH=require_auth PGGSSENCMODE=gssencmode PGSSLCRL=sslcrl \
    PGSSLCRLDIR=sslcrldir PGREQUIREPEER=requirepeer PGMINPROTOCOLVERSION=min_protocol_version";

/// The settings that the server receives in the startup message.
const STARTUP_SETTINGS: [&str; 5] = [
    "options",
    "search_path",
    "statement_timeout",
    "lock_timeout",
    "idle_in_transaction_session_timeout",
];

/// The default directories of the socket, in Linux distributions and in PostgreSQL's own build.
const SOCKET_DIRECTORIES: [&str; 2] = ["/var/run/postgresql", "/tmp"];

/// The kind of server that `target_session_attrs` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TargetSessionAttrs {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
    PreferStandby,
}

const TARGETS: &[(&str, TargetSessionAttrs)] = &[
    ("any", TargetSessionAttrs::Any),
    ("read-write", TargetSessionAttrs::ReadWrite),
    ("read-only", TargetSessionAttrs::ReadOnly),
    ("primary", TargetSessionAttrs::Primary),
    ("standby", TargetSessionAttrs::Standby),
    ("prefer-standby", TargetSessionAttrs::PreferStandby),
    // The names in JDBC.
    ("master", TargetSessionAttrs::Primary),
    ("secondary", TargetSessionAttrs::Standby),
    ("preferPrimary", TargetSessionAttrs::Any),
    ("preferSecondary", TargetSessionAttrs::PreferStandby),
];

pub(in crate::sql) struct PostgresLogin {
    pub endpoint: Endpoint,
    pub candidates: CandidateAddresses,
    /// The password for each address.
    pub passwords: Vec<Option<Secret>>,
    pub user: String,
    pub security: SecurityOptions,
    /// The parameters of the startup message.
    pub parameters: Vec<(&'static str, String)>,
    target: TargetSessionAttrs,
    settings: Settings,
}

impl PostgresLogin {
    pub(crate) fn new(endpoint: Endpoint, environment: EnvVarLookup<'_>) -> Result<Self, ClientError> {
        let mut settings = Settings::from_url(&VOCABULARY, &endpoint.url)?;
        translate_driver_parameters(&mut settings, &endpoint.url)?;
        // The node of a system file has its own address.
        if endpoint.node.is_none() {
            add_service_settings(&mut settings, environment)?;
            settings.add_environment_variables(OTHER_VARIABLES, environment)?;
        }
        settings.add_environment_variables(BASIC_VARIABLES, environment)?;

        let user = settings.get("user").map(str::to_owned).or_else(os_user_name);
        let user = user.unwrap_or_else(|| "postgres".to_owned());
        let database = settings.get("dbname").unwrap_or(&user).to_owned();
        let file = match settings.get("password") {
            Some(_) => String::new(),
            None => read_password_file(&mut settings, environment)?,
        };

        let mut addresses = Vec::new();
        let mut passwords = Vec::new();
        for (address, host, port) in server_addresses(&settings)? {
            let own = settings.get("password").map(Secret::marked);
            passwords.push(own.or_else(|| find_password(&file, [&host, &port.to_string(), &database, &user])));
            addresses.push(address);
        }

        let application = settings
            .get("application_name")
            .or(settings.get("fallback_application_name"));
        let mut parameters = vec![
            ("user", user.clone()),
            ("database", database),
            ("application_name", application.unwrap_or("tribunal").to_owned()),
        ];
        parameters.extend(
            STARTUP_SETTINGS
                .iter()
                .filter_map(|name| Some((*name, settings.get(name)?.to_owned()))),
        );

        Ok(Self {
            candidates: CandidateAddresses::new(addresses, connect_timeout(&settings)?),
            security: parse_security_options(&settings, environment)?,
            target: settings
                .parse_choice("target_session_attrs", TARGETS)?
                .unwrap_or(TargetSessionAttrs::Any),
            endpoint,
            passwords,
            user,
            parameters,
            settings,
        })
    }

    async fn try_log_in(&self, index: usize) -> Result<LoginAttempt<Box<dyn SqlConnection>>, SqlError> {
        let mut wire: Box<dyn SqlConnection> = Box::new(handshake::connect(self, index).await?);
        if self.target == TargetSessionAttrs::Any && self.candidates.addresses.len() == 1 {
            return Ok(LoginAttempt::Suitable(wire));
        }

        let sql = match self.target {
            TargetSessionAttrs::ReadWrite | TargetSessionAttrs::ReadOnly => "SHOW transaction_read_only",
            _ => "SELECT pg_is_in_recovery()",
        };
        let rows = try_query(&mut *wire, sql).await?;
        let is_read_only = rows.is_some_and(|rows| matches!(rows.first_value(), "on" | "t"));
        Ok(match (self.target, is_read_only) {
            // Any server is allowed, but a run needs one that it can write to.
            (TargetSessionAttrs::Any, true) | (TargetSessionAttrs::PreferStandby, false) => {
                LoginAttempt::SecondChoice(wire)
            }
            (TargetSessionAttrs::ReadWrite | TargetSessionAttrs::Primary, true)
            | (TargetSessionAttrs::ReadOnly | TargetSessionAttrs::Standby, false) => {
                LoginAttempt::Unsuitable("the server does not match target_session_attrs")
            }
            _ => LoginAttempt::Suitable(wire),
        })
    }
}

impl Login for PostgresLogin {
    fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    fn notices(&self) -> &[String] {
        &self.settings.notices
    }

    fn schema(&self) -> Option<&str> {
        self.settings.get("schema")
    }

    fn connect(&self) -> BoxFuture<'_, Result<Box<dyn SqlConnection>, SqlError>> {
        Box::pin(self.candidates.connect(|index| self.try_log_in(index)))
    }
}

/// Rewrites the parameters to which other drivers give another meaning than libpq.
fn translate_driver_parameters(settings: &mut Settings, url: &Url) -> Result<(), ClientError> {
    let factory = settings.take("sslfactory");
    let factory = factory.as_deref().map(|name| name.strip_prefix("org.postgresql.ssl."));
    let asks_for_tls = url.full_scheme.starts_with("jdbc:") && matches!(settings.parse_flag("ssl"), Ok(Some(true)));
    if asks_for_tls && settings.get("sslmode").is_none() && factory != Some(Some("NonValidatingFactory")) {
        settings.set("sslmode", "verify-full");
    }
    match factory {
        None | Some(Some("LibPQFactory" | "NonValidatingFactory")) => {}
        // It verifies the authority in every mode.
        Some(Some("DefaultJavaSSLFactory")) => settings.set("ssl", "verify-ca"),
        Some(_) => return Err(unsupported_setting_error("sslfactory", "the URL")),
    }

    // For Prisma, `sslcert` is the server's certificate.
    let is_prisma = settings.get("sslaccept").is_some() && settings.get("sslkey").is_none();
    if let Some(file) = is_prisma.then(|| settings.take("sslcert")).flatten() {
        settings.set_default("sslrootcert", &file, "the URL")?;
    }

    // SQLAlchemy lists several servers as `host=a:1&host=b:2`.
    let hosts = Vec::from_iter(
        url.parameters()
            .filter(|(name, _)| *name == "host")
            .map(|(_, host)| host),
    );
    let with_ports = hosts
        .iter()
        .map(|host| host.split_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()));
    if let Some(pairs) = with_ports.collect::<Option<Vec<_>>>().filter(|pairs| !pairs.is_empty()) {
        let (hosts, ports): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
        settings.set("host", &hosts.join(","));
        settings.set("port", &ports.join(","));
    } else if url.full_scheme.contains('+') && hosts.len() > 1 {
        settings.set("host", &hosts.join(","));
    }
    Ok(())
}

/// Returns each address, with the host and the port under which the password file lists it.
fn server_addresses(settings: &Settings) -> Result<Vec<(Address, String, u16)>, ClientError> {
    let hosts = settings.get("host").or(settings.get("hostaddr")).unwrap_or_default();
    let hosts = hosts_with_ports(hosts, settings.get("port").unwrap_or_default(), 5432)?;
    let mut numeric = Vec::from_iter(settings.get("hostaddr").into_iter().flat_map(|list| list.split(',')));
    if !numeric.is_empty() && numeric.len() != hosts.len() {
        return Err(ClientError::Setting("give one `hostaddr` for each host".to_owned()));
    }
    numeric.resize(hosts.len(), "");

    let mut servers = Vec::new();
    for ((host, port), numeric) in hosts.into_iter().zip(numeric) {
        let socket = |directory: &str| Path::new(directory).join(format!(".s.PGSQL.{port}"));
        let host = if host.is_empty() { numeric } else { host };
        let address = match host {
            "" => {
                let existing = SOCKET_DIRECTORIES.map(socket).into_iter().find(|path| path.exists());
                Address::Socket(existing.unwrap_or_else(|| socket(SOCKET_DIRECTORIES[0])))
            }
            _ if !numeric.is_empty() => Address::Tcp {
                host: host.to_owned(),
                dialed: numeric.to_owned(),
                port,
            },
            _ if host.starts_with(['/', '@']) => Address::Socket(socket(host)),
            _ => Address::tcp(host, port),
        };
        let is_default = host.is_empty() || host == SOCKET_DIRECTORIES[0];
        servers.push((address, if is_default { "localhost" } else { host }.to_owned(), port));
    }

    let choices = [("disable", false), ("random", true), ("false", false), ("true", true)];
    if settings.parse_choice("load_balance_hosts", &choices)? == Some(true) {
        let first = RandomState::new().hash_one(0) as usize % servers.len();
        servers.rotate_left(first);
    }
    Ok(servers)
}

fn connect_timeout(settings: &Settings) -> Result<Option<Duration>, ClientError> {
    let seconds = settings
        .get("connect_timeout")
        .map(|text| text.trim().parse::<i32>())
        .transpose();
    let seconds =
        seconds.map_err(|_| ClientError::Setting("`connect_timeout` must be a number of seconds".to_owned()))?;
    let seconds = seconds.and_then(|seconds| u64::try_from(seconds).ok());
    Ok(seconds.filter(|seconds| *seconds > 0).map(Duration::from_secs))
}

fn parse_security_options(settings: &Settings, environment: EnvVarLookup<'_>) -> Result<SecurityOptions, ClientError> {
    let file = |name, usual: &str| {
        let own = settings.get(name).map(PathBuf::from);
        own.or_else(|| existing_home_file(&format!(".postgresql/{usual}"), environment))
    };
    let bindings = [
        ("disable", ChannelBindingMode::Disable),
        ("prefer", ChannelBindingMode::Prefer),
        ("require", ChannelBindingMode::Require),
    ];
    let binding = settings
        .parse_choice("channel_binding", &bindings)?
        .unwrap_or(ChannelBindingMode::Prefer);
    let is_direct = settings.parse_choice("sslnegotiation", &[("postgres", false), ("direct", true)])? == Some(true);

    let mut mode = settings.tls_mode()?.unwrap_or(TlsMode::Prefer);
    let mut roots = file("sslrootcert", "root.crt");
    // Anyone can get a certificate from one of the system's authorities, so only its name proves something.
    if roots.take_if(|path| path == Path::new("system")).is_some() {
        mode = TlsMode::VerifyFull;
    }
    // Below verify-ca, libpq verifies the authority exactly if the file exists.
    roots.take_if(|path| mode < TlsMode::VerifyCa && !path.exists());
    let verification = match roots {
        Some(_) => Verification::Authority,
        None => Verification::None,
    };
    let verification = verification.max(mode.verification());

    if let Some(list) = file("sslcrl", "root.crl").filter(|_| verification >= Verification::Authority) {
        return Err(ClientError::Setting(format!(
            "Tribunal cannot check the revocation list {}; to connect without that check, set HOME to another directory",
            list.display()
        )));
    }
    if is_direct && mode < TlsMode::Require {
        return Err(ClientError::Setting(
            "sslnegotiation=direct needs sslmode=require".to_owned(),
        ));
    }

    let sends_certificate = match settings.get("sslcertmode") {
        None | Some("allow") => true,
        Some("disable") => false,
        Some(_) => {
            return Err(unsupported_setting_error(
                "sslcertmode",
                "the connection string or the environment",
            ));
        }
    };
    let certificate = file("sslcert", "postgresql.crt").filter(|path| sends_certificate && path.exists());
    let options = TlsOptions {
        verification,
        checks_key: matches!(binding, ChannelBindingMode::Require),
        roots,
        identity: certificate.map(|path| (path.clone(), file("sslkey", "postgresql.key").unwrap_or(path))),
        version: tls_version(settings)?,
        hides_host: settings.parse_flag("sslsni")? == Some(false),
        protocol: is_direct.then_some("postgresql"),
    };
    Ok(SecurityOptions {
        mode,
        tls: (mode != TlsMode::Disable)
            .then(|| Tls::with_self_signed_roots(&options))
            .transpose()?,
        #[cfg(test)]
        tls_options: options,
        is_direct,
        binding,
        methods: AuthMethod::parse_allowed_list(settings.get("require_auth"))?,
    })
}

fn tls_version(settings: &Settings) -> Result<Option<TlsVersion>, ClientError> {
    let versions = [("TLSv1", 0), ("TLSv1.1", 1), ("TLSv1.2", 2), ("TLSv1.3", 3)];
    let oldest = settings
        .parse_choice("ssl_min_protocol_version", &versions)?
        .unwrap_or(2);
    let newest = settings
        .parse_choice("ssl_max_protocol_version", &versions)?
        .unwrap_or(3);
    match (oldest, newest) {
        (..=2, 3) => Ok(None),
        (..=2, 2) => Ok(Some(TlsVersion::V12)),
        (3, 3) => Ok(Some(TlsVersion::V13)),
        _ => Err(ClientError::Setting(
            "`ssl_max_protocol_version` must allow TLSv1.2 or TLSv1.3".to_owned(),
        )),
    }
}
