//! The server, the login and the TLS mode that each form of connection string selects.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use crate::sql::address::CandidateAddresses;
use crate::sql::mysql::login::MysqlLogin;
use crate::sql::postgres::login::PostgresLogin;
use crate::sql::wire::Login;
use crate::{ClientError, Endpoint, Secret, Url};

/// The files in the home directory. `~` stands for that directory.
const FILES: [(&str, &str); 10] = [
    (
        ".pg_service.conf",
        "# all\n[shop]\nhost=s\nport=7\nuser=clerk\ndbname=shop\n[bad]\nhots=x\n[crl]\nsslcrl=x",
    ),
    ("pgpass", "b:2:*:u:second\nlocalhost:*:*:u:local"),
    (
        "ca.pem",
        "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
    ),
    (
        "system.cnf",
        "[client-server]\nsocket = /system.sock\n[mysqld]\nport = 9\nuser = mysql",
    ),
    (
        "own.cnf",
        "\u{feff}[client] # all\r\nport=7\r\nuser = a # me\r\npassword=\"x#\\s\"\r\nprompt=x\r\n!include ~/more.cnf",
    ),
    (
        "more.cnf",
        "[mysql]\nloose_user=b\nssl_mode=REQUIRED\n[mysqldump]\nuser=dump",
    ),
    ("socket.cnf", "[client]\nsocket=/own.sock\nskip-ssl\npassword"),
    ("crl.cnf", "[client]\nssl-crl=x"),
    ("short.cnf", "[client]\nssl-verify"),
    ("cycle.cnf", "!include ~/cycle.cnf"),
];

/// Each line has a connection string, its environment, and a part of its summary or of its error.
const POSTGRES: &str = r"
    postgres://u:p@h/d | | u:p h:5432 Prefer None d
    postgres://u:p@h:1/d?user=v&password=q&host=i&port=2&dbname=e | | v:q i:2 Prefer None e
    postgres:// | PGHOST=h PGPORT=2 PGUSER=u PGPASSWORD=p | u:p h:2 Prefer None u
    host=h hostaddr=127.0.0.2 user=u | | u: 127.0.0.2:5432
    host=/run/pg port=2 user=u | | /run/pg/.s.PGSQL.2
    postgres://u@%2Frun%2Fpg | | /run/pg/.s.PGSQL.5432
    postgres://u@a:1,b:2/d?target_session_attrs=read-write&passfile=~/pgpass | | u:,second a:1,b:2
    postgres://u@/d?passfile=~/pgpass | | u:local /
    postgresql+psycopg2://u@/d?host=a:1&host=b:2 | | a:1,b:2
    host=a,b port=1,2,3 | | one for each host
    service=shop user=u | PGPORT=9 | u: s:7 Prefer None shop
    postgres:// | PGSERVICE=shop | clerk: s:7
    service=none | | is not defined
    service=bad | | .pg_service.conf:8: expected keyword=value
    service=crl | | .pg_service.conf:10 sets `sslcrl`
    postgres://h?sslmode=require&channel_binding=require | | Require None+key
    postgres://h | PGCHANNELBINDING=require | Prefer None+key
    postgres://h?channel_binding=yes | | `channel_binding` must be one of
    postgres://h?sslrootcert=~/ca.pem | | Prefer Authority
    postgres://h?sslmode=require&sslrootcert=~/ca.pem | | Require Authority
    postgres://h?sslmode=verify-ca&sslrootcert=~/missing | | cannot read
    postgres://h?sslmode=disable | PGSSLMODE=require | Disable
    postgres://h?ssl=true | | Require None
    postgres://h?ssl=true&sslrootcert=~/ca.pem | PGSSLMODE=verify-full | VerifyFull Full
    jdbc:postgresql://h/d?ssl=true&sslrootcert=~/ca.pem&user=u&password=p | | u:p h:5432 VerifyFull Full
    jdbc:postgresql://h/d?ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory | | Require None
    jdbc:postgresql://h/d?sslrootcert=~/ca.pem&ssl | | VerifyFull Full
    jdbc:postgresql://h?sslmode=require&sslrootcert=~/ca.pem&sslfactory=org.postgresql.ssl.DefaultJavaSSLFactory | | VerifyCa
    jdbc:postgresql://h/d?sslfactory=my.Factory | | sets `sslfactory`
    postgres://h?sslmode=require&sslaccept=strict&sslcert=~/ca.pem | | VerifyFull Full
    postgres://h?schema=s&pgbouncer=true&connection_limit=1 | | or a pool: pgbouncer, connection_limit
    postgres://h?sslmode=verify | | unknown TLS mode in `sslmode`
    postgres://h?sslmod=require | | unknown parameter
    postgres://h?gssencmode=disable | | h:5432
    postgres://h | PGGSSENCMODE=require | PGGSSENCMODE sets `gssencmode`
    postgres://h?require_auth=md5,!none | | `require_auth` must list
    postgres://h?sslnegotiation=direct | | needs sslmode=require";

const MYSQL: &str = r#"
    mysql://u:p@h/d | | u:p h:3306 Prefer d
    mysql://u@h | | needs a database
    mysql://u@localhost/d | | localhost:3306
    mysql://u@/d | | /system.sock
    mysql://u@localhost/d?socket=/a.sock | | /a.sock
    mysql+pymysql://u@/d?unix_socket=/a.sock&charset=utf8mb4 | | /a.sock
    mysql2://u@localhost/d?reconnect=true | MYSQL_UNIX_PORT=/b.sock MYSQL_PWD=p | u:p /b.sock
    u:p@unix(/a.sock)/d?parseTime=true | | u:p /a.sock
    mysql://h/d?defaults-file=~/own.cnf | MYSQL_PWD=p MYSQL_TCP_PORT=9 | b:x#  h:7 Require
    mysql://u@h:1/d?defaults-file=~/own.cnf&ssl-mode=disabled | | u:x#  h:1 Disable
    mysql://u@localhost/d?defaults-file=~/socket.cnf | | u: /own.sock Disable
    mysql://u@localhost:1/d?defaults-file=~/socket.cnf | | localhost:1
    mysql://h/d?defaults-file=~/crl.cnf | | crl.cnf:2 sets `ssl-crl`
    mysql://h/d?defaults-file=~/cycle.cnf | | includes itself
    jdbc:mysql://a:1,b/d?user=u&password=p&useSSL=false&serverTimezone=UTC | | u:p a:1,b:3306 Disable
    jdbc:mysql://h/d?sslMode=VERIFY_IDENTITY&useSSL=false&ssl-ca=~/ca.pem | | VerifyFull
    jdbc:mariadb://h/d?useSsl=true&serverSslCert=~/ca.pem | | VerifyFull
    jdbc:mysql://h/d?trustCertificateKeyStoreUrl=file:x | | sets `trustCertificateKeyStoreUrl`
    mysql://h/d?ssl_ca=~/ca.pem | | VerifyCa
    mysql+pymysql://h/d?ssl_ca=~/ca.pem | | VerifyFull
    mysql+pymysql://h/d?ssl_ca=~/ca.pem&ssl_check_hostname=false | | VerifyCa
    mysql://h/d?useSSL=true&trustServerCertificate=false&ssl-ca=~/ca.pem | | VerifyFull
    mysql://h/d?defaults-file=~/short.cnf | | short.cnf:2 sets `ssl-verify`
    mysql://h/d?sslaccept=strict&sslcert=~/ca.pem | | VerifyFull
    mysql://h/d?ssl={"rejectUnauthorized":true}&ssl-ca=~/ca.pem | | VerifyFull
    mysql://h/d?ssl={"rejectUnauthorized":false} | | Require
    mysql://h/d?ssl={"ca":"x"} | | only rejectUnauthorized
    u@tcp(h)/d?tls=true&ssl-ca=~/ca.pem | | VerifyFull
    u@tcp(h)/d?tls=skip-verify | | Require
    u@tcp(h)/d?tls=custom | | unknown TLS mode in `tls`"#;

fn summary(user: &str, passwords: &[Option<Secret>], candidates: &CandidateAddresses) -> String {
    let passwords = Vec::from_iter(passwords.iter().map(|one| one.as_ref().map_or("", Secret::expose)));
    let addresses = Vec::from_iter(candidates.addresses.iter().map(ToString::to_string));
    format!("{user}:{} {}", passwords.join(","), addresses.join(","))
}

/// Checks each line of a table. `open` gets the endpoint, the environment and the home directory.
fn check_table(
    name: &str,
    table: &str,
    open: impl Fn(Endpoint, crate::EnvVarLookup<'_>, &str) -> Result<String, ClientError>,
) {
    let home: PathBuf = std::env::temp_dir().join(format!("tribunal-{name}-settings-{}", std::process::id()));
    let home_text = home.to_str().unwrap();
    std::fs::create_dir_all(&home).unwrap();
    for (name, text) in FILES {
        std::fs::write(home.join(name), text.replace('~', home_text)).unwrap();
        std::fs::set_permissions(home.join(name), std::fs::Permissions::from_mode(0o600)).unwrap();
    }

    let mut wrong = Vec::new();
    for line in table.lines().skip(1) {
        let [text, variables, expected] = line.split('|').map(str::trim).collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let variables = variables.split(' ').filter_map(|pair| pair.split_once('='));
        let variables = Vec::from_iter(variables.chain([("HOME", home_text)]));
        let environment = |name: &str| Some(variables.iter().find(|(own, _)| *own == name)?.1.to_owned());

        let url: Url = text.replace('~', home_text).parse().unwrap();
        let found = open(Endpoint { url, node: None }, &environment, home_text);
        let found = found.unwrap_or_else(|error| error.to_string());
        wrong.extend((!found.contains(expected)).then(|| format!("{line} is {found}")));
    }
    std::fs::remove_dir_all(&home).unwrap();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn postgres_connection_strings_select_server_and_tls_mode() {
    check_table("postgres", POSTGRES, |endpoint, environment, _| {
        let login = PostgresLogin::new(endpoint, environment)?;
        Ok(format!(
            "{} {:?} {:?}{} {} {:?}",
            summary(&login.user, &login.passwords, &login.candidates),
            login.security.mode,
            login.security.tls_options.verification,
            if login.security.tls_options.checks_key {
                "+key"
            } else {
                ""
            },
            login.parameters[1].1,
            login.notices()
        ))
    });
}

#[test]
fn mysql_connection_strings_select_server_and_tls_mode() {
    check_table("mysql", MYSQL, |endpoint, environment, home| {
        let login = MysqlLogin::new(endpoint, Some((environment, &[&format!("{home}/system.cnf")])))?;
        Ok(format!(
            "{} {:?} {}",
            summary(&login.user, std::slice::from_ref(&login.password), &login.candidates),
            login.security.mode,
            login.database.unwrap_or_default()
        ))
    });
}
