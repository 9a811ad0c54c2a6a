//! A PostgreSQL or MariaDB server that one test starts, on a loopback address of its own.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, geteuid};
use tempfile::TempDir;

use crate::support;

/// The password of the users `app` and `reader`, and its form in a URL. No other text of a run contains `hunter`.
pub(crate) const PASSWORD: [&str; 2] = ["hunter@2/x", "hunter%402%2Fx"];

pub(crate) const PORT: &str = "15432";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Product {
    Postgres,
    Mariadb,
}

/// A server with the database `test`, in which `app` may create tables and `reader` may not.
pub(crate) struct Server {
    pub product: Product,
    pub host: String,
    programs: PathBuf,
    child: Child,
    directory: TempDir,
}

/// Waits until a condition holds. The limit only ends a test that would hang.
#[expect(clippy::disallowed_methods, reason = "servers start in real time")]
pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(180);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Returns the directory of the server's programs, or reports that the test is skipped.
fn installed(product: Product) -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let (found, name) = match product {
        Product::Postgres => (versions.map(|version| version.path().join("bin")).max(), "initdb"),
        Product::Mariadb => (Some("/usr/sbin".into()), "mariadbd"),
    };
    let found = found.filter(|directory| directory.join(name).exists());
    if found.is_none() {
        support::skip(format!("{name} is not installed"));
    }
    found
}

/// Returns a command that dies with the calling thread, and does not run as root, which PostgreSQL rejects.
fn command(program: &Path, arguments: &str, directory: &Path) -> Command {
    let mut command = Command::new("setpriv");
    if geteuid().is_root() {
        command.args(["--reuid=65534", "--regid=65534", "--clear-groups"]);
    }
    command
        .args(["--pdeathsig=KILL", "--"])
        .arg(program)
        .args(arguments.split_whitespace());
    command
        .current_dir(directory)
        .env("TMPDIR", directory)
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command
}

impl Server {
    pub(crate) fn start(product: Product) -> Option<Self> {
        static STARTED: AtomicU8 = AtomicU8::new(1);
        let programs = installed(product)?;
        let [_, _, high, low] = std::process::id().to_be_bytes();
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let host = format!("127.{high}.{low}.{}", 230 + number);
        let directory = TempDir::new_in("/tmp").unwrap();
        let path = directory.path();
        let dir = directory.path().display();
        fs::set_permissions(path, fs::Permissions::from_mode(0o777)).unwrap();
        let innodb = "--innodb-log-file-size=8M --innodb-buffer-pool-size=32M --innodb-flush-log-at-trx-commit=0";
        let [(init, init_flags), (server, flags)] = match product {
            Product::Postgres => [
                (
                    programs.join("initdb"),
                    "-D db -U admin --no-sync --locale C --auth-host scram-sha-256".to_owned(),
                ),
                (
                    programs.join("postgres"),
                    format!("-D db -h {host} -p {PORT} -k {dir} -F -c hba_file={dir}/hba"),
                ),
            ],
            Product::Mariadb => [
                (
                    "mariadb-install-db".into(),
                    format!(
                        "--no-defaults --datadir={dir}/db --skip-test-db --auth-root-authentication-method=normal {innodb}"
                    ),
                ),
                (
                    programs.join("mariadbd"),
                    format!(
                        "--no-defaults --datadir={dir}/db --socket={dir}/socket --bind-address={host} --port={PORT} \
                         --skip-name-resolve --innodb-snapshot-isolation=ON --server-id={number} --log-bin {innodb}"
                    ),
                ),
            ],
        };
        fs::write(
            path.join("hba"),
            "local all all trust\nhost all all all scram-sha-256\n",
        )
        .unwrap();
        assert!(command(&init, &init_flags, path).status().unwrap().success());
        let child = command(&server, &flags, path).spawn().unwrap();
        let server = Self {
            product,
            host,
            programs,
            child,
            directory,
        };
        let system_database = if product == Product::Postgres {
            "postgres"
        } else {
            "mysql"
        };
        wait_until("the server starts", || {
            server.try_sql(system_database, "CREATE DATABASE test").is_ok()
        });
        let password = PASSWORD[0];
        server.sql(&match product {
            Product::Postgres => format!(
                "CREATE USER app PASSWORD '{password}'; CREATE USER reader PASSWORD '{password}';
                 REVOKE CREATE ON SCHEMA public FROM PUBLIC; GRANT CREATE ON SCHEMA public TO app"
            ),
            Product::Mariadb => format!(
                "CREATE USER app IDENTIFIED BY '{password}'; CREATE USER reader IDENTIFIED BY '{password}';
                 GRANT ALL ON test.* TO app; GRANT SELECT, INSERT, UPDATE, CREATE ON test.* TO reader"
            ),
        });
        server.sql("CREATE TABLE own (val INT); INSERT INTO own VALUES (7)");
        Some(server)
    }

    /// Returns the administrator's command-line client.
    pub(crate) fn client(&self, database: &str) -> Command {
        let mut command;
        let dir = self.directory.path().display();
        match self.product {
            Product::Postgres => {
                command = Command::new(self.programs.join("psql"));
                command.args(format!("-XAt -h {dir} -p {PORT} -U admin {database}").split(' '));
            }
            Product::Mariadb => {
                command = Command::new("mariadb");
                command.args(format!("--no-defaults -BNn -S {dir}/socket -u root {database}").split(' '));
            }
        }
        command
    }

    fn try_sql(&self, database: &str, sql: &str) -> Result<String, String> {
        let flag = if self.product == Product::Postgres { "-c" } else { "-e" };
        let output = self.client(database).args([flag, sql]).output().unwrap();
        let [text, error] = [output.stdout, output.stderr].map(String::from_utf8_lossy_owned);
        if output.status.success() { Ok(text) } else { Err(error) }
    }

    /// Runs statements as the administrator, and returns their output.
    pub(crate) fn sql(&self, sql: &str) -> String {
        self.try_sql("test", sql)
            .unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Lists the databases, the tables and indexes, and the rows of the user's own table.
    pub(crate) fn contents(&self) -> String {
        let objects = match self.product {
            Product::Postgres => "SELECT relname FROM pg_class UNION SELECT datname FROM pg_database ORDER BY 1",
            Product::Mariadb => "SHOW DATABASES; SHOW TABLES",
        };
        self.sql(objects) + &self.sql("SELECT val FROM own")
    }

    /// Returns the directory that has the server's data and its socket.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn address(&self) -> String {
        format!("{}:{PORT}", self.host)
    }

    /// Returns the URL for `app`, with its password.
    pub(crate) fn app_url(&self) -> String {
        self.url(&format!("app:{}", PASSWORD[1]))
    }

    /// Returns the URL for a user, who may be followed by a colon and a password.
    pub(crate) fn url(&self, login: &str) -> String {
        let scheme = if self.product == Product::Postgres {
            "postgres"
        } else {
            "mysql"
        };
        format!("{scheme}://{login}@{}/test", self.address())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // PostgreSQL must stop its own children.
        let signal = if self.product == Product::Postgres {
            Signal::SIGQUIT
        } else {
            Signal::SIGKILL
        };
        kill(Pid::from_raw(self.child.id().cast_signed()), signal).unwrap();
        self.child.wait().unwrap();
    }
}
