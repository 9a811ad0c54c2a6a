//! The start and the end of a run on SQL servers: the checks, the choice of servers, and the plan.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::sleep;

use super::admin::{AdminConnection, FeatureProbe, to_client_error};
use super::dialect::{DatabaseProduct, Dialect, Feature, PromisedConsistency};
use super::overlap::OverlapCounter;
use super::quota::{QuotaWatch, describe_small_quota};
use super::session::{Session, SessionPlan};
use super::settings::{self, OWN_PARAMETERS, PRIMARY, PUBLISH, SAVEPOINTS};
use super::statements::ValueChange;
use super::tables::Tables;
use super::topology::{ReplicationRole, Server, TopologyError, WriteRule, write_rules};
use super::wire::{Login, SqlError, sanitize_server_text};
use crate::{ClientError, Connection, Isolation, Options, ReplicaReads, ServerProfile, Service, Setup};

/// PostgreSQL's error for a catalog that its version does not have.
const UNDEFINED_TABLE: &str = "42P01";

/// The number and the interval of the attempts to find the new tables on the other servers.
const REPLICATION_POLLS: u32 = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The number of attempts to drop the tables. A transaction that is still ending can make one fail.
const DROP_ATTEMPTS: u32 = 3;

/// The SQL servers of a run.
pub(super) struct SqlService {
    dialect: &'static Dialect,
    logins: Vec<Box<dyn Login>>,
    options: Options,
    /// The database to create, on a server that belongs to the run.
    new_database: Option<&'static str>,
    tables: Tables,
    quota: QuotaWatch,
    round_trip: OnceLock<Duration>,
    /// The rule for each server, unless the run started them.
    write_rules: OnceLock<Vec<WriteRule>>,
    prepared: OnceLock<SetupState>,
}

/// The result of the setup.
struct SetupState {
    plan: Arc<SessionPlan>,
    primary: usize,
    replicas: Vec<usize>,
}

fn is_url_flag_set(login: &dyn Login, name: &str) -> Result<bool, ClientError> {
    settings::parse_url_flag(&login.endpoint().url, name)
}

impl SqlService {
    pub(crate) fn open(
        dialect: &'static Dialect,
        logins: impl Iterator<Item = Result<Box<dyn Login>, ClientError>>,
        options: &Options,
        new_database: Option<&'static str>,
    ) -> Result<Arc<dyn Service>, ClientError> {
        let logins: Vec<_> = logins.collect::<Result<_, _>>()?;
        for (login, name) in logins.iter().flat_map(|login| OWN_PARAMETERS.map(|name| (login, name))) {
            is_url_flag_set(&**login, name)?;
        }

        let mut schemas = logins.iter().filter_map(|login| login.schema());
        let schema = schemas.next();
        if schemas.any(|other| Some(other) != schema) {
            return Err(ClientError::Setting("all URLs must have the same `schema`".to_owned()));
        }

        Ok(Arc::new(Self {
            dialect,
            tables: Tables::new(options, schema.or(new_database)),
            logins,
            options: options.clone(),
            new_database,
            quota: QuotaWatch::default(),
            round_trip: OnceLock::new(),
            write_rules: OnceLock::new(),
            prepared: OnceLock::new(),
        }))
    }

    async fn log_in(&self, index: usize) -> Result<AdminConnection<'_>, ClientError> {
        let login = &*self.logins[index];
        let wire = self
            .quota
            .watch(login.connect().await)
            .map_err(|error| to_client_error(login, "log in", &error))?;
        Ok(AdminConnection { index, login, wire })
    }

    /// Decides where the run may write without breaking the replication of servers that were already running. It only
    /// reads, and must precede every write. Returns notes for the report.
    async fn inspect_replication(&self) -> Result<Vec<String>, ClientError> {
        if self.options.owns_servers {
            return Ok(Vec::new());
        }

        let mut servers = Vec::new();
        for index in 0..self.logins.len() {
            let mut admin = self.log_in(index).await?;
            let login = admin.login;
            let unreadable = |error| to_client_error(login, "read the server's role", &error);
            let role = ReplicationRole::query_server(self.dialect, &mut *admin.wire)
                .await
                .map_err(unreadable)?;
            let write_group = (self.dialect.write_group)(&mut *admin.wire).await.map_err(unreadable)?;

            // A standby has the publications of its primary.
            if role != ReplicationRole::ReadOnly && !is_url_flag_set(login, PUBLISH)? {
                self.reject_publications(&mut admin).await?;
            }
            servers.push(Server {
                url: &login.endpoint().url,
                role,
                write_group,
                is_declared_primary: is_url_flag_set(login, PRIMARY)?,
            });
        }

        let rules = write_rules(&servers)?;
        let mut notes = Vec::new();
        for (server, rule) in servers.iter().zip(self.write_rules.get_or_init(|| rules)) {
            if server.role == ReplicationRole::Unknown && *rule == WriteRule::UnlessReplica {
                let url = server.url;
                notes.push(format!(
                    "{url} is assumed to be a primary, since its replication status is hidden"
                ));
            }
        }
        Ok(notes)
    }

    /// Returns an error if the server would publish the run's tables. A subscriber stops at a table that it lacks.
    async fn reject_publications(&self, admin: &mut AdminConnection<'_>) -> Result<(), ClientError> {
        let url = &admin.login.endpoint().url;
        let mut names = Vec::new();
        for sql in self.dialect.publications {
            match admin
                .wire
                .query(&sql.replace("{}", &self.tables.schema_expression(self.dialect)))
                .await
            {
                Ok(found) => names.extend(
                    found
                        .rows
                        .iter()
                        .flatten()
                        .map(|name| format!("{:?}", sanitize_server_text(name))),
                ),
                Err(error) if error.is_one_of(&[UNDEFINED_TABLE]) => {}
                Err(error) => {
                    // Compatible servers have their own errors for catalogs that they lack.
                    let product = self.identify_product(admin).await?;
                    let is_postgresql = product.is_known && product.name.starts_with("PostgreSQL");
                    if error.is_one_of(self.dialect.denials) || is_postgresql {
                        return Err(ClientError::Server(format!(
                            "{url}: cannot check for publications: {error}; to run anyway, add the URL parameter \
                             {PUBLISH}=on"
                        )));
                    }
                }
            }
        }

        let publications = match &names[..] {
            [] => return Ok(()),
            [name] => format!("publication {name}"),
            _ => format!("publications {}", names.join(", ")),
        };
        Err(ClientError::Setting(format!(
            "{url}: the {publications} would include the run's tables, which stops every subscriber that lacks them; \
             use another database, or add the URL parameter {PUBLISH}=on to run anyway"
        )))
    }

    fn write_rule(&self, index: usize) -> Result<WriteRule, ClientError> {
        Ok(match self.write_rules.get() {
            Some(rules) => rules[index],
            None if self.options.owns_servers || is_url_flag_set(&*self.logins[index], PRIMARY)? => {
                WriteRule::UnlessReadOnly
            }
            None => WriteRule::UnlessReplica,
        })
    }

    async fn may_write(&self, admin: &mut AdminConnection<'_>) -> Result<bool, ClientError> {
        let allowed = self
            .write_rule(admin.index)?
            .allows_writes(self.dialect, &mut *admin.wire)
            .await;
        allowed.map_err(|error| to_client_error(admin.login, "read the server's role", &error))
    }

    /// Returns a connection to the first server that the run may write to, and the indexes of the replicas.
    async fn find_primary(&self, needs_all: bool) -> Result<(AdminConnection<'_>, Vec<usize>), ClientError> {
        let mut primary = None;
        let mut replicas = Vec::new();
        let mut reason = ClientError::from(TopologyError::ReadOnly);
        for index in 0..self.logins.len() {
            let mut admin = match self.log_in(index).await {
                Ok(admin) => admin,
                Err(error) if needs_all => return Err(error),
                Err(error) => {
                    reason = error;
                    continue;
                }
            };
            match self.may_write(&mut admin).await? {
                true => primary = primary.or(Some(admin)),
                false => replicas.push(index),
            }
            if primary.is_some() && !needs_all && !self.options.owns_servers {
                break;
            }
        }
        Ok((primary.ok_or(reason)?, replicas))
    }

    fn isolation_level(&self) -> Isolation {
        self.options.isolation.unwrap_or(Isolation::Serializable)
    }

    fn has_transactions(&self) -> bool {
        matches!(self.options.workload.as_str(), "append" | "rw-register")
    }

    /// Returns the server's product, if the workload can run at the requested level.
    async fn identify_product(&self, admin: &mut AdminConnection<'_>) -> Result<DatabaseProduct, ClientError> {
        let product = (self.dialect.identify)(&mut *admin.wire).await;
        let product = product.map_err(|error| to_client_error(admin.login, "read the server's version", &error))?;
        if product.promises[self.isolation_level() as usize] == PromisedConsistency::ReadUncommitted
            && !self.has_transactions()
        {
            let workload = &self.options.workload;
            return Err(ClientError::Setting(format!(
                "READ UNCOMMITTED promises nothing for the workload {workload}; use a stronger level, or `append`"
            )));
        }
        if let Some(reason) = product
            .serializable_obstacle
            .filter(|_| self.isolation_level() == Isolation::Serializable)
        {
            let url = &admin.login.endpoint().url;
            return Err(ClientError::UnsupportedLevel(format!(
                "{url}: {reason} rejects writes at SERIALIZABLE; try another --isolation"
            )));
        }

        let step = format!("start a transaction at {}", self.isolation_level().sql());
        for sql in (self.dialect.begin)(self.isolation_level())
            .iter()
            .map(String::as_str)
            .chain(["ROLLBACK"])
        {
            match admin.wire.query(sql).await {
                Ok(_) => {}
                Err(error @ SqlError::Server { .. }) if !error.is_one_of(self.dialect.failed_commits) => {
                    return Err(ClientError::UnsupportedLevel(
                        to_client_error(admin.login, &step, &error).to_string(),
                    ));
                }
                Err(error) => return Err(to_client_error(admin.login, &step, &error)),
            }
        }
        Ok(product)
    }

    fn feature_probe(&self) -> FeatureProbe<'_> {
        FeatureProbe {
            dialect: self.dialect,
            level: self.isolation_level(),
            table: &self.tables.probe,
            change: match self.options.workload.as_str() {
                "append" => ValueChange::Append(1),
                _ => ValueChange::Add(1),
            },
        }
    }

    /// Returns an error if the server rejects a plain write. The run would otherwise blame it for making no progress.
    async fn require_plain_write(&self, admin: &mut AdminConnection<'_>) -> Result<(), ClientError> {
        let Some(error) = self.feature_probe().try_plain_write(admin).await? else {
            return Ok(());
        };
        let error = to_client_error(
            admin.login,
            &format!("write a row at {}", self.isolation_level().sql()),
            &error,
        );
        Err(match self.options.owns_servers {
            // A new cluster may not be ready yet.
            true => error,
            false => ClientError::UnsupportedLevel(format!("{error}; try another --isolation")),
        })
    }

    async fn reject_small_quota(&self, admin: &mut AdminConnection<'_>) -> Result<(), ClientError> {
        let Some(sql) = self.dialect.account else { return Ok(()) };
        match describe_small_quota(&admin.optional_value(sql).await?) {
            Some(problem) => Err(ClientError::Setting(format!(
                "{}: {problem}",
                admin.login.endpoint().url
            ))),
            None => Ok(()),
        }
    }

    /// Returns an error if the new tables ignore transactions. The server promises nothing for those.
    async fn require_transactions(&self, admin: &mut AdminConnection<'_>) -> Result<(), ClientError> {
        let Some(sql) = self.dialect.engine_without_transactions else {
            return Ok(());
        };
        let table = self.tables.probe.rsplit('.').next().unwrap_or_default();
        let sql = sql
            .replace("{table}", table)
            .replace("{}", &self.tables.schema_expression(self.dialect));

        match sanitize_server_text(&admin.optional_value(&sql).await?).as_str() {
            "" => Ok(()),
            engine => Err(ClientError::Setting(format!(
                "{}: new tables use the engine {engine}, which has no transactions; set default_storage_engine to InnoDB",
                admin.login.endpoint().url
            ))),
        }
    }

    /// Removes `SAVEPOINT` from the features if it could harm the user's cluster. Returns a notice if it did.
    fn disable_unsafe_savepoints(
        &self,
        product: &DatabaseProduct,
        features: &mut Vec<Feature>,
    ) -> Result<Option<String>, ClientError> {
        let mut is_allowed = self.options.owns_servers || !product.diverges_after_savepoints;
        for login in &self.logins {
            is_allowed |= is_url_flag_set(&**login, SAVEPOINTS)?;
        }
        if is_allowed {
            return Ok(None);
        }

        features.retain(|feature| *feature != Feature::Savepoint);
        Ok(Some(format!(
            "leaving out SAVEPOINT, after which the members of a multi-primary group can diverge; to test \
             it on a disposable group, add the URL parameter {SAVEPOINTS}=on"
        )))
    }

    /// Waits until a server has the tables, which also shows that the URLs belong to one database.
    async fn wait_for_tables(&self, index: usize, table: &str) -> Result<(), ClientError> {
        let mut admin = self.log_in(index).await?;
        let sql = [format!("SELECT val FROM {table}")];
        for _ in 0..REPLICATION_POLLS {
            if admin.accepts_statements(&sql).await? {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        admin
            .execute_statement(
                "find the primary's tables; all URLs must lead to one database, and replication must be running",
                &sql[0],
            )
            .await
    }

    /// Creates the tables on the primary, and waits until they are safe to use. Returns true if they have indexes.
    async fn create_tables(&self, admin: &mut AdminConnection<'_>) -> Result<bool, ClientError> {
        self.reject_small_quota(admin).await?;
        if let Some(name) = self.new_database {
            admin
                .execute_statement("create a database", &format!("CREATE DATABASE IF NOT EXISTS {name}"))
                .await?;
        }
        let has_index = self.tables.create_all(admin, self.has_transactions()).await?;
        self.require_transactions(admin).await?;
        self.require_plain_write(admin).await?;

        if self.options.owns_servers {
            // The setup is not under test, so a crash must not undo it even if commits are asynchronous.
            admin.accepts_statements(&[self.dialect.flush.to_owned()]).await?;
        } else {
            for index in (0..self.logins.len()).filter(|index| *index != admin.index) {
                self.wait_for_tables(index, &self.tables.probe).await?;
            }
        }
        Ok(has_index)
    }

    async fn set_up_database(&self) -> Result<ServerProfile, ClientError> {
        let is_running = !self.options.owns_servers;
        let replication_notes = self.inspect_replication().await?;
        let (mut admin, mut replicas) = self.find_primary(is_running).await?;
        let product = self.identify_product(&mut admin).await?;
        let has_index = self.create_tables(&mut admin).await?;
        let mut features = self.feature_probe().detect_features(&mut admin).await?;

        let mut setup = Setup {
            server: product.name.clone(),
            notes: vec![self.describe_promised_consistency(&product)],
            ..Setup::default()
        };
        let mut profile = ServerProfile {
            has_ranges: self.has_transactions() && features.contains(&Feature::Ranges),
            ..ServerProfile::default()
        };
        setup.notes.extend(replication_notes);

        // A replica lags, which only the models of transactions allow.
        let reads_replicas = self.has_transactions() || self.options.workload == "bank";
        if product.has_stale_primaries && !reads_replicas {
            replicas = Vec::from_iter((0..self.logins.len()).filter(|index| *index != admin.index));
        }
        replicas.retain(|_| !self.options.needs_primary);
        let mut promise = product.promises[self.isolation_level() as usize];
        if !replicas.is_empty() && reads_replicas {
            profile.replica_reads = self.has_transactions().then(|| ReplicaReads {
                is_replica: Vec::from_iter((0..self.logins.len()).map(|index| replicas.contains(&index))),
                primary_consistency: promise.name(),
            });
            promise = promise.min(PromisedConsistency::SnapshotIsolation);
            setup.notes.push(format!(
                "read-only transactions also run on replicas, which promise {}",
                promise.name()
            ));
        } else if !replicas.is_empty() {
            setup
                .notes
                .push("this workload allows no stale reads, so all requests go to the first primary".to_owned());
        }
        setup.consistency = self.has_transactions().then(|| promise.name());

        setup.notes.extend(self.describe_features(&features, has_index));
        // Without an index, these settings would only make the planner's estimates absurd.
        features.retain(|feature| has_index || *feature != Feature::PlannerSettings);
        profile
            .notices
            .extend(self.logins.iter().flat_map(|login| login.notices()).cloned());
        profile.notices.dedup();
        let precaution = self.disable_unsafe_savepoints(&product, &mut features)?;
        setup.notes.extend(precaution.clone());
        profile.notices.extend(precaution);
        setup.notes.push(self.tables.describe());
        if is_running {
            profile
                .notices
                .extend(self.tables.describe_leftover_tables(&mut admin, self.dialect).await?);
            profile.notices.push(self.tables.describe());
        }

        let plan = SessionPlan {
            promise,
            range_tables: self.tables.range_tables(),
            features,
            reads_replicas,
            ..self.plan_before_setup()
        };
        self.prepared.get_or_init(|| SetupState {
            plan: Arc::new(plan),
            primary: admin.index,
            replicas,
        });
        Ok(ServerProfile { setup, ..profile })
    }

    fn describe_promised_consistency(&self, product: &DatabaseProduct) -> String {
        let level = self.isolation_level().sql();
        let promise = product.promises[self.isolation_level() as usize].name();
        match (self.has_transactions(), product.is_known) {
            (true, true) => format!("{level} promises {promise}"),
            (true, false) => format!("the server is unknown, so {level} is assumed to promise {promise}"),
            (false, _) => format!("transactions run at {level}"),
        }
    }

    fn describe_features(&self, supported: &[Feature], has_index: bool) -> impl Iterator<Item = String> + use<> {
        let probed = self
            .dialect
            .features
            .iter()
            .map(|one| (one.name(), supported.contains(one)));
        let probed = Vec::from_iter(probed.chain([("secondary indexes", has_index)]));
        [("supported", true), ("not supported", false)]
            .into_iter()
            .filter_map(move |(title, wanted)| {
                let names = Vec::from_iter(probed.iter().filter(|(_, is)| *is == wanted).map(|(name, _)| *name));
                (!names.is_empty()).then(|| format!("{title}: {}", names.join(", ")))
            })
    }

    /// Returns the plan for the probes of a node, which start before the setup and need only the names.
    fn plan_before_setup(&self) -> SessionPlan {
        SessionPlan {
            workload: self.options.workload.clone(),
            level: self.isolation_level(),
            promise: PromisedConsistency::ReadUncommitted,
            tables: self.tables.keys.clone(),
            range_tables: Vec::new(),
            features: Vec::new(),
            reads_replicas: false,
            overlaps: OverlapCounter::default(),
        }
    }

    async fn open_session(&self, index: usize, client: Option<u32>) -> Result<Session, ClientError> {
        let own = self.log_in(index).await?;
        let prepared = self.prepared.get();
        let (mut writer, replica) =
            match prepared.filter(|prepared| client.is_some() && prepared.replicas.contains(&index)) {
                Some(prepared) => (self.log_in(prepared.primary).await?, Some(own.wire)),
                None => (own, None),
            };

        // A former primary may have come back as a replica.
        let checks_role = self.options.needs_primary || !self.options.owns_servers;
        if client.is_some() && checks_role && !self.may_write(&mut writer).await? {
            return Err(ClientError::Server("the server is a replica".to_owned()));
        }

        let plan = prepared.map_or_else(
            || Arc::new(self.plan_before_setup()),
            |prepared| Arc::clone(&prepared.plan),
        );
        let seed = (self.options.seed, client.unwrap_or(0));
        let write_rule = self.write_rule(writer.index)?;
        Ok(Session::new(self.dialect, plan, writer.wire, write_rule, replica, seed))
    }
}

impl Service for SqlService {
    fn fatal_error(&self) -> Option<ClientError> {
        self.quota.exhaustion().map(ClientError::Setting)
    }

    fn overlapping_transactions(&self) -> Option<u64> {
        let plan = &self.prepared.get()?.plan;
        let tests_isolation = ["append", "rw-register", "bank"].contains(&plan.workload.as_str());
        tests_isolation.then(|| plan.overlaps.count())
    }

    fn check(&self) -> BoxFuture<'_, Result<String, ClientError>> {
        Box::pin(async {
            self.inspect_replication().await?;
            let (mut admin, _) = self.find_primary(true).await?;
            for template in self.dialect.permission_checks {
                let result = admin.wire.query(&template.replace("{}", &self.tables.keys[0])).await;
                if let Some(error) = result.err().filter(|error| error.is_one_of(self.dialect.denials)) {
                    return Err(to_client_error(admin.login, "create and use tables", &error));
                }
            }
            let product = self.identify_product(&mut admin).await?;
            let round_trip = admin.measure_round_trip().await?;
            self.round_trip.get_or_init(|| round_trip);

            // A signal still kills the process at this point, which would leave an ordinary table. The setup repeats
            // this with one.
            if self.dialect.has_level_dependent_writes && self.tables.create_temporary_probe(&mut admin).await? {
                self.require_plain_write(&mut admin).await?;
                admin
                    .execute_statement("drop a table", &format!("DROP TEMPORARY TABLE {}", self.tables.probe))
                    .await?;
            }
            Ok(product.name)
        })
    }

    fn round_trip(&self) -> Option<Duration> {
        self.round_trip.get().copied()
    }

    fn set_up(&self) -> BoxFuture<'_, Result<Setup, ClientError>> {
        Box::pin(async { Ok(self.set_up_database().await?.setup) })
    }

    fn set_up_with_profile(&self) -> BoxFuture<'_, Result<ServerProfile, ClientError>> {
        Box::pin(self.set_up_database())
    }

    fn tear_down(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async {
            let mut result = Ok(());
            for _ in (0..DROP_ATTEMPTS).filter(|_| self.tables.may_exist()) {
                result = async { self.tables.drop_all(&mut self.find_primary(false).await?.0).await }.await;
                if result.is_ok() {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
            result
        })
    }

    fn connect(&self, endpoint: usize, client: Option<u32>) -> BoxFuture<'_, Result<Box<dyn Connection>, ClientError>> {
        Box::pin(async move { Ok(Box::new(self.open_session(endpoint, client).await?) as _) })
    }
}
