//! Tribunal logs in exactly where the official client does.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use tribunal_clients::{Api, Endpoint, Options, Url};

use super::server::{PASSWORD, PORT, Product, Server, wait_until};

/// Creates the certificates of PostgreSQL's manual in the server's directory. Only `other` and `self` have no authority.
const CERTIFICATES: &str = r#"
    key() {
        case $1 in
            middle | named) openssl genrsa -out $1.key 2048 ;;
            *) openssl ecparam -name prime256v1 -genkey -noout -out $1.key ;;
        esac
    }
    own() { key $1; openssl req -new -x509 -key $1.key -subj "/CN=$2" -out $1.crt; }
    signed() {
        key $1
        openssl req -new -key $1.key -subj "/CN=$2" | openssl x509 -req -CA $3.crt -CAkey $3.key -set_serial 2 -out $1.crt $4
        [ $3 = root ] || cat $3.crt >>$1.crt
    }
    echo basicConstraints=CA:true >ca.ext
    echo subjectAltName=DNS:db.example >san.ext
    own root root; own other root; own self db.test
    signed client app root
    signed middle middle root '-extfile ca.ext'
    signed leaf db.test root
    signed chained db.test middle
    signed bare db.test middle; openssl x509 -in bare.crt -out alone; mv alone bare.crt
    cat middle.crt root.crt >both.crt
    signed named db.test root '-extfile san.ext'
    signed forged db.test client
    signed expired db.test root '-days -1'
    chmod 600 *.key; chown --reference=db *.key"#;

async fn log_in(text: &str) -> Result<(), String> {
    let url: Url = text.parse().unwrap();
    let api = Api::of(&url).unwrap();
    let service = (api.open)(vec![Endpoint { url, node: None }], &Options::default());
    let connected = service.map_err(|error| error.to_string())?.connect(0, None).await;
    connected.map(drop).map_err(|error| error.to_string())
}

/// Checks lines of `SETTINGS | ERROR`, in which `~` is the server's directory. psql must agree with each one.
async fn compare_with_psql(server: &Server, table: &str) {
    let directory = server.directory().to_str().unwrap();
    for line in table.lines().filter(|line| !line.trim().is_empty()) {
        let (settings, expected) = line.split_once('|').unwrap();
        let text = format!(
            "host=db.test hostaddr={} port={PORT} dbname=test user=app password={} {}",
            server.host,
            PASSWORD[0],
            settings.replace('~', directory).replace("HOST", &server.host)
        );

        let mut psql = Command::new(server.client("test").get_program());
        let psql = psql.args(["-Xwc", "", &text]).output().unwrap();
        assert_eq!(psql.status.success(), expected.is_empty(), "{line}: {psql:?}");
        match log_in(&text).await {
            Ok(()) => assert!(expected.is_empty(), "{line}"),
            Err(error) => assert!(
                !expected.is_empty() && error.contains(expected.trim()),
                "{line}: {error}"
            ),
        }
    }
}

fn use_certificate(server: &Server, name: &str) {
    let path = server.directory().join(name).display().to_string();
    server.sql(&format!("ALTER SYSTEM SET ssl_cert_file = '{path}.crt'"));
    server.sql(&format!("ALTER SYSTEM SET ssl_key_file = '{path}.key'"));
    server.sql("ALTER SYSTEM SET ssl = on");
    server.sql("SELECT pg_reload_conf()");
    wait_until("the server reloads", || {
        server.sql("SHOW ssl_cert_file").contains(&path)
    });
}

#[tokio::test]
async fn postgresql_login_agrees_with_psql() {
    let Some(server) = Server::start(Product::Postgres) else {
        return;
    };
    let directory = server.directory();
    let created = Command::new("sh")
        .args(["-ec", CERTIFICATES])
        .current_dir(directory)
        .output();
    assert!(created.as_ref().unwrap().status.success(), "{created:?}");

    let without_tls = "
        sslmode=prefer sslrootcert=~/root.crt |
        sslmode=require | does not offer TLS
        channel_binding=require | needs a SCRAM login over TLS
        hostaddr='' host=~ sslmode=require |
        hostaddr='' host=~/none,HOST target_session_attrs=read-write |
        target_session_attrs=standby | does not match";
    compare_with_psql(&server, without_tls).await;

    server.sql(
        "CREATE USER spaced PASSWORD 'a\u{a0}b'; CREATE USER plain; CREATE USER tls; CREATE USER clear PASSWORD 'p';
         SET password_encryption = md5; CREATE USER old PASSWORD 'p'",
    );
    let rules = "local all all trust\nhostssl postgres app all cert\nhostnossl all plain all trust\n\
                 hostssl all tls all trust\nhost all plain,tls all reject\nhost all clear all password\nhost all all all md5";
    fs::write(directory.join("hba"), rules).unwrap();
    server.sql(&format!(
        "ALTER SYSTEM SET ssl_ca_file = '{}/root.crt'",
        directory.display()
    ));
    use_certificate(&server, "self");
    let with_tls = "
        sslmode=require channel_binding=require |
        sslmode=verify-full sslrootcert=~/self.crt |
        sslmode=verify-full sslrootcert=~/self.crt host=other.test | does not name other.test
        sslmode=require sslrootcert=~/root.crt | not signed by a trusted authority
        user=spaced password=a\u{a0}b |
        user=old password=p |
        user=clear password=p |
        user=clear password=p channel_binding=require | needs a SCRAM login over TLS
        user=plain sslmode=prefer |
        user=tls sslmode=allow |
        user=plain sslmode=require | rejects connection
        password=wrong | 28P01
        dbname=postgres sslmode=require sslcert=~/client.crt sslkey=~/client.key |
        dbname=postgres sslmode=require | requires a valid client certificate";
    compare_with_psql(&server, with_tls).await;
    let weak = format!("{}?require_auth=scram-sha-256", server.url("clear:p"));
    assert!(log_in(&weak).await.unwrap_err().contains("require_auth"));

    for (certificate, table) in [
        (
            "chained",
            "sslrootcert=~/root.crt |\nsslrootcert=~/other.crt | not signed\nsslrootcert=~/middle.crt | not signed",
        ),
        (
            "bare",
            "sslrootcert=~/both.crt |\nsslrootcert=~/middle.crt | not signed",
        ),
        (
            "named",
            "sslrootcert=~/root.crt host=db.example |\nsslrootcert=~/root.crt | does not name",
        ),
        ("leaf", "sslrootcert=~/leaf.crt | not signed"),
        ("forged", "sslrootcert=~/root.crt | not signed"),
        ("expired", "sslrootcert=~/root.crt | has expired"),
    ] {
        use_certificate(&server, certificate);
        compare_with_psql(
            &server,
            &table.replace("sslrootcert", "sslmode=verify-full sslrootcert"),
        )
        .await;
    }
}

#[tokio::test]
async fn mariadb_login_variants_work_without_aborted_connections() {
    let Some(server) = Server::start(Product::Mariadb) else {
        return;
    };
    server.sql(
        "INSTALL SONAME 'auth_ed25519';
         CREATE USER signer IDENTIFIED VIA ed25519 USING PASSWORD('p'); GRANT ALL ON test.* TO signer",
    );
    let directory = server.directory().display();
    let file = server.directory().join("own.cnf");
    let options = format!("[client]\nhost={}\nport={PORT}\nuser=signer\npassword=p", server.host);
    fs::write(&file, options).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();

    for text in [
        server.url("signer:p"),
        format!("app:{}@tcp({})/test?parseTime=true", PASSWORD[0], server.address()),
        format!(
            "jdbc:{}?user=signer&password=p&useSSL=false",
            server.url("").replace('@', "")
        ),
        format!("mysql+pymysql://root@/test?unix_socket={directory}/socket"),
        format!("mysql:///test?defaults-file={directory}/own.cnf"),
    ] {
        assert_eq!(log_in(&text).await, Ok(()), "{text}");
    }
    let others = "SELECT COUNT(*) FROM information_schema.processlist WHERE id <> CONNECTION_ID()";
    wait_until("the connections end", || server.sql(others) == "0\n");
    assert_eq!(
        server.sql("SHOW GLOBAL STATUS LIKE 'Aborted_clients'"),
        "Aborted_clients\t0\n"
    );

    assert!(log_in(&server.url("signer:q")).await.unwrap_err().contains("1045"));
    let encrypted = format!("{}?tls=skip-verify", server.app_url());
    assert!(log_in(&encrypted).await.unwrap_err().contains("does not offer TLS"));
}
