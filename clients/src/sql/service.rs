//! The start and the end of a run on SQL servers: the checks, the probe, and the tables.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};

use super::dialect::{Dialect, Feature, Product, Promise};
use super::overlap::OverlapCounter;
use super::session::{Plan, Session};
use super::statements::{Change, Row, create_index, create_table};
use super::topology::{PRIMARY, Role, Server, TopologyError, WriteRule, write_rules};
use super::wire::{Login, SqlError, Wire, broken, printable};
use crate::{ClientError, Connection, Isolation, Options, Service, Setup};

/// The URL parameter with which the user allows publications to include the run's tables.
pub(super) const PUBLISH: &str = "publish";

/// PostgreSQL's error for a catalog that its version does not have.
const UNDEFINED_TABLE: &str = "42P01";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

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
    /// The tables of the workload, followed by that of the probe.
    tables: Vec<String>,
    may_have_tables: AtomicBool,
    /// The rule for each server, unless the run started them.
    write_rules: OnceLock<Vec<WriteRule>>,
    prepared: OnceLock<Prepared>,
}

/// The result of the setup.
struct Prepared {
    plan: Arc<Plan>,
    primary: usize,
    replicas: Vec<usize>,
}

/// A connection outside the workload, with errors that name the server and the step.
struct Admin<'a> {
    index: usize,
    login: &'a dyn Login,
    wire: Box<dyn Wire>,
}

fn failed(login: &dyn Login, step: &str, error: &SqlError) -> ClientError {
    ClientError::Server(format!("{}: cannot {step}: {error}", login.endpoint().url))
}

impl Admin<'_> {
    async fn run(&mut self, step: &str, sql: &str) -> Result<(), ClientError> {
        let result = self.wire.query(sql).await;
        result.map(drop).map_err(|error| failed(self.login, step, &error))
    }

    /// Runs statements that the server may reject, and returns true if it accepts them all.
    async fn accepts(&mut self, statements: &[String]) -> Result<bool, ClientError> {
        for sql in statements {
            match self.wire.query(sql).await {
                Ok(_) => {}
                Err(SqlError::Server { .. }) => return Ok(false),
                Err(error) => return Err(failed(self.login, "probe the server", &error)),
            }
        }
        Ok(true)
    }
}

/// Returns the value of a URL parameter that is off by default.
fn switch(login: &dyn Login, name: &str) -> Result<bool, ClientError> {
    match login.endpoint().url.parameter(name) {
        Some("on") => Ok(true),
        Some("off") | None => Ok(false),
        Some(_) => Err(ClientError::Setting(format!("`{name}` must be on or off"))),
    }
}

impl SqlService {
    pub fn open(
        dialect: &'static Dialect,
        logins: impl Iterator<Item = Result<Box<dyn Login>, ClientError>>,
        options: &Options,
        new_database: Option<&'static str>,
    ) -> Result<Arc<dyn Service>, ClientError> {
        let logins: Vec<_> = logins.collect::<Result<_, _>>()?;
        for login in &logins {
            switch(&**login, PRIMARY)?;
            switch(&**login, PUBLISH)?;
        }

        // A set and a bank are read with statements about one table.
        let count = match options.workload.as_str() {
            "set" | "bank" => 1,
            _ => 1 + options.seed % 3,
        };
        let database = new_database.map(|name| format!("{name}.")).unwrap_or_default();
        let suffixes = (0..count).map(|number| number.to_string()).chain(["probe".to_owned()]);
        Ok(Arc::new(Self {
            dialect,
            logins,
            options: options.clone(),
            new_database,
            tables: Vec::from_iter(suffixes.map(|suffix| format!("{database}{}_{suffix}", options.name))),
            may_have_tables: AtomicBool::new(false),
            write_rules: OnceLock::new(),
            prepared: OnceLock::new(),
        }))
    }

    async fn log_in(&self, index: usize) -> Result<Admin<'_>, ClientError> {
        let login = &*self.logins[index];
        let wire = timeout(CONNECT_TIMEOUT, login.connect()).await;
        let wire = wire.unwrap_or_else(|_| Err(broken(format!("no response within {CONNECT_TIMEOUT:?}"))));
        let wire = wire.map_err(|error| failed(login, "log in", &error))?;
        Ok(Admin { index, login, wire })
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
            let unreadable = |error| failed(login, "read the server's role", &error);
            let role = Role::read(self.dialect, &mut *admin.wire).await.map_err(unreadable)?;
            let write_group = (self.dialect.write_group)(&mut *admin.wire).await.map_err(unreadable)?;

            // A standby has the publications of its primary.
            if role != Role::ReadOnly && !switch(login, PUBLISH)? {
                self.reject_publications(&mut admin).await?;
            }
            servers.push(Server {
                url: &login.endpoint().url,
                role,
                write_group,
                is_declared_primary: switch(login, PRIMARY)?,
            });
        }

        let rules = write_rules(&servers)?;
        let mut notes = Vec::new();
        for (server, rule) in servers.iter().zip(self.write_rules.get_or_init(|| rules)) {
            if server.role == Role::Unknown && *rule == WriteRule::UnlessReplica {
                let url = server.url;
                notes.push(format!(
                    "{url} is assumed to be a primary, since its replication status is hidden"
                ));
            }
        }
        Ok(notes)
    }

    /// Returns an error if the server would publish the run's tables. A subscriber stops at a table that it lacks.
    async fn reject_publications(&self, admin: &mut Admin<'_>) -> Result<(), ClientError> {
        let url = &admin.login.endpoint().url;
        let mut names = Vec::new();
        for sql in self.dialect.publications {
            match admin.wire.query(sql).await {
                Ok(found) => names.extend(found.rows.iter().flatten().map(|name| format!("{:?}", printable(name)))),
                Err(error) if error.is_one_of(&[UNDEFINED_TABLE]) => {}
                Err(error) => {
                    // Compatible servers have their own errors for catalogs that they lack.
                    if error.is_one_of(self.dialect.denials) || self.identify(admin).await?.is_known {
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
            None if self.options.owns_servers || switch(&*self.logins[index], PRIMARY)? => WriteRule::UnlessReadOnly,
            None => WriteRule::UnlessReplica,
        })
    }

    async fn may_write(&self, admin: &mut Admin<'_>) -> Result<bool, ClientError> {
        let allowed = self
            .write_rule(admin.index)?
            .allows(self.dialect, &mut *admin.wire)
            .await;
        allowed.map_err(|error| failed(admin.login, "read the server's role", &error))
    }

    /// Returns a connection to the first server that the run may write to, and the indexes of the replicas.
    async fn find_primary(&self, needs_all: bool) -> Result<(Admin<'_>, Vec<usize>), ClientError> {
        let (mut primary, mut replicas) = (None, Vec::new());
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

    fn level(&self) -> Isolation {
        self.options.isolation.unwrap_or(Isolation::Serializable)
    }

    fn has_transactions(&self) -> bool {
        matches!(self.options.workload.as_str(), "append" | "rw-register")
    }

    /// Returns the server's product, if the workload can run at the requested level.
    async fn identify(&self, admin: &mut Admin<'_>) -> Result<Product, ClientError> {
        let product = (self.dialect.identify)(&mut *admin.wire).await;
        let product = product.map_err(|error| failed(admin.login, "read the server's version", &error))?;
        if product.promises[self.level() as usize] == Promise::ReadUncommitted && !self.has_transactions() {
            let workload = &self.options.workload;
            return Err(ClientError::Setting(format!(
                "READ UNCOMMITTED promises nothing for the workload {workload}; use a stronger level, or `append`"
            )));
        }
        let step = format!("start a transaction at {}", self.level().sql());
        for sql in (self.dialect.begin)(self.level())
            .iter()
            .map(String::as_str)
            .chain(["ROLLBACK"])
        {
            match admin.wire.query(sql).await {
                Ok(_) => {}
                Err(error @ SqlError::Server { .. }) if !error.is_one_of(self.dialect.failed_commits) => {
                    return Err(ClientError::UnsupportedLevel(
                        failed(admin.login, &step, &error).to_string(),
                    ));
                }
                Err(error) => return Err(failed(admin.login, &step, &error)),
            }
        }
        Ok(product)
    }

    async fn drop_tables(&self, admin: &mut Admin<'_>) -> Result<(), ClientError> {
        for table in &self.tables {
            admin
                .run("drop a table", &format!("DROP TABLE IF EXISTS {table}"))
                .await?;
        }
        Ok(())
    }

    /// Creates the tables, and returns true if they have a secondary index.
    async fn create_tables(&self, admin: &mut Admin<'_>) -> Result<bool, ClientError> {
        if let Some(name) = self.new_database {
            admin
                .run("create a database", &format!("CREATE DATABASE IF NOT EXISTS {name}"))
                .await?;
        }
        if self.may_have_tables.swap(true, Ordering::SeqCst) {
            self.drop_tables(admin).await?;
        }
        let mut has_index = true;
        for table in &self.tables {
            admin
                .run(
                    "create a table",
                    &create_table(table, self.options.workload == "append"),
                )
                .await?;
            has_index &= admin.accepts(&[create_index(table)]).await?;
        }
        Ok(has_index)
    }

    /// Returns the optional statements that the server accepts in a transaction.
    async fn probe(&self, admin: &mut Admin<'_>, table: &str) -> Result<Vec<Feature>, ClientError> {
        let (key, column) = ("probe", "id");
        let (row, mut supported) = (Row { table, key, column }, Vec::new());
        let change = if self.options.workload == "append" {
            Change::Append(1)
        } else {
            Change::Add(1)
        };
        for &feature in self.dialect.features {
            let mut statements = (self.dialect.begin)(self.level());
            match feature {
                Feature::ForUpdate => statements.push(row.select(true)),
                Feature::Savepoint => statements.extend(["SAVEPOINT s", "ROLLBACK TO SAVEPOINT s"].map(str::to_owned)),
                _ => statements.extend(row.upsert(feature, change).or(feature.setting().map(str::to_owned))),
            }
            supported.extend(admin.accepts(&statements).await?.then_some(feature));
            admin.run("roll back", "ROLLBACK").await?;
        }
        Ok(supported)
    }

    /// Waits until a server has the tables, which also shows that the URLs belong to one database.
    async fn wait_for_tables(&self, index: usize, table: &str) -> Result<(), ClientError> {
        let (mut admin, sql) = (self.log_in(index).await?, [format!("SELECT val FROM {table}")]);
        for _ in 0..REPLICATION_POLLS {
            if admin.accepts(&sql).await? {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        admin
            .run(
                "find the primary's tables; all URLs must lead to one database, and replication must be running",
                &sql[0],
            )
            .await
    }

    async fn prepare(&self) -> Result<Setup, ClientError> {
        let is_running = !self.options.owns_servers;
        let replication_notes = self.inspect_replication().await?;
        let (mut admin, mut replicas) = self.find_primary(is_running).await?;
        replicas.retain(|_| !self.options.needs_primary);
        let product = self.identify(&mut admin).await?;
        let has_index = self.create_tables(&mut admin).await?;
        let (probe_table, tables) = self.tables.split_last().expect("the probe has a table");
        let features = self.probe(&mut admin, probe_table).await?;
        if is_running {
            for index in (0..self.logins.len()).filter(|index| *index != admin.index) {
                self.wait_for_tables(index, probe_table).await?;
            }
        } else {
            // The setup is not under test, so a crash must not undo it even if commits are asynchronous.
            admin.accepts(&[self.dialect.flush.to_owned()]).await?;
        }

        let (level, mut promise) = (self.level(), product.promises[self.level() as usize]);
        let mut notes = vec![match (self.has_transactions(), product.is_known) {
            (true, true) => format!("{} promises {}", level.sql(), promise.name()),
            (true, false) => format!(
                "the server is unknown, so {} is assumed to promise {}",
                level.sql(),
                promise.name()
            ),
            (false, _) => format!("transactions run at {}", level.sql()),
        }];
        notes.extend(replication_notes);
        // A replica lags, which only the models of transactions allow.
        let reads_replicas = self.has_transactions() || self.options.workload == "bank";
        if !replicas.is_empty() && reads_replicas {
            promise = promise.min(Promise::SnapshotIsolation);
            notes.push(format!(
                "read-only transactions also run on replicas, which promise {}",
                promise.name()
            ));
        } else if !replicas.is_empty() {
            notes.push("this workload allows no stale reads, so all requests go to the primary".to_owned());
        }
        let probed = self
            .dialect
            .features
            .iter()
            .map(|one| (one.name(), features.contains(one)));
        let probed: Vec<_> = probed.chain([("secondary indexes", has_index)]).collect();
        for (title, wanted) in [("supported", true), ("not supported", false)] {
            let names: Vec<_> = probed
                .iter()
                .filter(|(_, is)| *is == wanted)
                .map(|(name, _)| *name)
                .collect();
            notes.extend((!names.is_empty()).then(|| format!("{title}: {}", names.join(", "))));
        }
        notes.push(format!("tables: {}", tables.join(", ")));
        let plan = Plan {
            workload: self.options.workload.clone(),
            level,
            promise,
            tables: tables.to_vec(),
            features,
            reads_replicas,
            overlaps: OverlapCounter::default(),
        };
        self.prepared.get_or_init(|| Prepared {
            plan: Arc::new(plan),
            primary: admin.index,
            replicas,
        });
        Ok(Setup {
            server: product.name,
            consistency: self.has_transactions().then(|| promise.name()),
            notes,
            unsupported: Vec::new(),
        })
    }

    async fn session(&self, index: usize, client: Option<u32>) -> Result<Session, ClientError> {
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

        // The probes of a node start before the setup, and need only the names.
        let unprobed = || Plan {
            workload: self.options.workload.clone(),
            level: self.level(),
            promise: Promise::ReadUncommitted,
            tables: self.tables[..self.tables.len() - 1].to_vec(),
            features: Vec::new(),
            reads_replicas: false,
            overlaps: OverlapCounter::default(),
        };
        let plan = prepared.map_or_else(|| Arc::new(unprobed()), |prepared| Arc::clone(&prepared.plan));
        let seed = (self.options.seed, client.unwrap_or(0));
        let write_rule = self.write_rule(writer.index)?;
        Ok(Session::new(self.dialect, plan, writer.wire, write_rule, replica, seed))
    }
}

impl Service for SqlService {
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
                let result = admin.wire.query(&template.replace("{}", &self.tables[0])).await;
                if let Some(error) = result.err().filter(|error| error.is_one_of(self.dialect.denials)) {
                    return Err(failed(admin.login, "create and use tables", &error));
                }
            }
            Ok(self.identify(&mut admin).await?.name)
        })
    }

    fn set_up(&self) -> BoxFuture<'_, Result<Setup, ClientError>> {
        Box::pin(self.prepare())
    }

    fn tear_down(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async {
            let mut result = Ok(());
            for _ in (0..DROP_ATTEMPTS).filter(|_| self.may_have_tables.load(Ordering::SeqCst)) {
                result = async { self.drop_tables(&mut self.find_primary(false).await?.0).await }.await;
                if result.is_ok() {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
            result
        })
    }

    fn connect(&self, endpoint: usize, client: Option<u32>) -> BoxFuture<'_, Result<Box<dyn Connection>, ClientError>> {
        Box::pin(async move { Ok(Box::new(self.session(endpoint, client).await?) as _) })
    }
}
