//! Certificates follow the files, whenever they change; a client with a wrong one is refused with the reason.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tonic::transport::server::Connected as _;

use super::name::common_name;
use super::*;
use crate::api::CertificateName;

/// An authority that signs certificates into a directory.
struct Authority {
    folder: tempfile::TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        Self::named("an authority", None)
    }

    fn named(name: &str, parent: Option<&Self>) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(SerialNumber::from_slice(name.as_bytes()));
        let key = KeyPair::generate().expect("a key");
        let own = parent
            .map_or_else(
                || params.self_signed(&key),
                |parent| params.signed_by(&key, &parent.issuer),
            )
            .expect("signed");
        fs::write(folder.path().join("ca.pem"), own.pem()).expect("written");
        Self {
            folder,
            issuer: Issuer::new(params, key),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a certificate with a common name, valid until the end of a year, and its key.
    fn sign(&self, name: &str, until: i32) -> Certificate {
        let mut params = CertificateParams::new(["localhost".to_owned(), "127.0.0.1".to_owned()]).expect("names");
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = date_time_ymd(until, 12, 31);
        params.serial_number = Some(SerialNumber::from_slice(name.as_bytes()));
        let key = KeyPair::generate().expect("a key");
        let made = params.signed_by(&key, &self.issuer).expect("signed");
        fs::write(self.path(&format!("{name}.pem")), made.pem()).expect("written");
        let path = self.path(&format!("{name}.key"));
        fs::write(&path, key.serialize_pem()).expect("written");
        fs::set_permissions(path, Permissions::from_mode(0o600)).expect("closed");
        made
    }

    /// Writes a list that revokes the certificates with a name.
    fn revoke(&self, name: &str) -> PathBuf {
        let revoked = RevokedCertParams {
            serial_number: SerialNumber::from_slice(name.as_bytes()),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2020, 2, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let path = self.path("revoked.pem");
        let signed = list.signed_by(&self.issuer).expect("signed");
        fs::write(&path, signed.pem().expect("a list")).expect("written");
        path
    }

    fn files(&self, name: &str) -> TlsFiles {
        TlsFiles {
            cert_file: Some(self.path(&format!("{name}.pem"))),
            key_file: Some(self.path(&format!("{name}.key"))),
            trusted_ca_file: Some(self.path("ca.pem")),
            crl_file: None,
            client_cert_auth: true,
            auto: false,
            limits: TlsLimits::default(),
        }
    }
}

/// Connects a member to a listener. Returns the name in the certificate that the listener saw, or the reason of a
/// refusal.
async fn meet(acceptor: &Acceptor, dialer: &TlsDialer) -> Result<CertificateName, String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("https://{}", listener.local_addr().expect("an address"));
    let serve = async {
        let socket = crate::real::listener::Listener::unlimited(listener).accept().await;
        let mut stream = tokio_rustls::TlsAcceptor::from(acceptor.config()?)
            .accept(socket)
            .await?;
        stream.write_all(b"x").await?;
        stream.flush().await?;
        io::Result::Ok(Connection::Secure(Box::new(stream)).connect_info())
    };
    let dial = async {
        let mut stream = dialer.connect(&url).await?.into_inner();
        // With TLS 1.3, a client learns of a refusal only now.
        stream.read_u8().await
    };
    let (served, dialled) = tokio::join!(serve, dial);
    match (served, dialled) {
        (Ok(name), Ok(_)) => Ok(name),
        (served, dialled) => {
            let describe = |error: io::Error| rejection_log::describe_handshake_error(&error, Side::Peer);
            let [here, there] = [served.map(drop), dialled.map(drop)].map(|end| end.err().map(describe));
            Err(format!("{} | {}", here.unwrap_or_default(), there.unwrap_or_default()))
        }
    }
}

fn open_dialler(files: &TlsFiles) -> Result<TlsDialer, TlsError> {
    TlsDialer::open(files, TlsPolicy::default())
}

fn open(files: &TlsFiles) -> Result<Acceptor, TlsError> {
    Acceptor::open(Side::Peer, files, TlsPolicy::default(), Path::new("/nowhere"), &[])
}

#[tokio::test]
async fn accepts_only_certificates_from_trusted_ca() {
    let authority = Authority::new();
    for (name, until) in [("server", 2999), ("alice", 2999), ("late", 2001)] {
        authority.sign(name, until);
    }
    let server = open(&authority.files("server")).expect("good files");
    let dialer = |files: TlsFiles| open_dialler(&files).expect("good files");

    let met = meet(&server, &dialer(authority.files("alice"))).await;
    assert_eq!(met, Ok(CertificateName(Some("alice".into()))));

    let late = meet(&server, &dialer(authority.files("late")))
        .await
        .expect_err("expired");
    assert!(late.starts_with("its certificate has expired"), "{late}");
    let anonymous = TlsFiles {
        cert_file: None,
        key_file: None,
        ..authority.files("server")
    };
    let anonymous = meet(&server, &dialer(anonymous)).await.expect_err("no certificate");
    assert!(anonymous.starts_with("it shows no certificate"), "{anonymous}");

    let other = Authority::new();
    other.sign("mallory", 2999);
    let stranger = TlsFiles {
        trusted_ca_file: authority.files("server").trusted_ca_file,
        ..other.files("mallory")
    };
    let stranger = meet(&server, &dialer(stranger)).await.expect_err("another authority");
    assert!(stranger.contains("signed by none of the authorities"), "{stranger}");

    let lists = TlsFiles {
        crl_file: Some(authority.revoke("alice")),
        ..authority.files("server")
    };
    let strict = open(&lists).expect("good files");
    let revoked = meet(&strict, &dialer(authority.files("alice")))
        .await
        .expect_err("revoked");
    assert!(revoked.starts_with("its certificate was revoked"), "{revoked}");
    meet(&strict, &dialer(authority.files("server")))
        .await
        .expect("it is on no list");

    for (names, hosts, is_let_in) in [
        ("alice", "", true),
        ("bob", "", false),
        ("", "localhost", true),
        ("", "else", false),
    ] {
        let limits = TlsLimits {
            allowed_names: vec![names.to_owned()],
            allowed_hosts: vec![hosts.to_owned()],
            ..TlsLimits::default()
        };
        let alice = authority.sign("alice", 2999);
        assert_eq!(
            limits.check_allowed_names(Some(alice.der())).is_ok(),
            is_let_in,
            "{names} {hosts}"
        );
    }

    let old = open(&authority.files("late")).expect("nobody looks at the time yet");
    let refused = meet(&old, &dialer(authority.files("alice")))
        .await
        .expect_err("expired");
    let (server, client) = refused.split_once(" | ").expect("both sides");
    assert!(
        server.contains("has expired") && client.contains("has expired"),
        "{refused}"
    );
}

#[tokio::test]
async fn reloads_changed_certificates_and_ignores_invalid_ones() {
    let authority = Authority::new();
    authority.sign("server", 2001);
    authority.sign("alice", 2999);
    let server = open(&authority.files("server")).expect("good files");
    let dialer = open_dialler(&authority.files("alice")).expect("good files");
    meet(&server, &dialer).await.expect_err("it has expired");

    authority.sign("server", 2999);
    meet(&server, &dialer).await.expect("it is a new one");

    fs::write(authority.path("server.pem"), "nonsense").expect("written");
    meet(&server, &dialer).await.expect("the one before stays");
}

#[test]
fn rejects_unusable_tls_settings_with_advice() {
    let authority = Authority::new();
    authority.sign("server", 2999);
    let good = authority.files("server");
    let refused = |files: &TlsFiles| open(files).map(drop).expect_err("refused").to_string();

    let no_key = TlsFiles {
        key_file: None,
        ..good.clone()
    };
    assert!(refused(&no_key).contains("--peer-key-file"), "{}", refused(&no_key));
    assert!(refused(&TlsFiles::default()).contains("--peer-auto-tls"));
    let nobody = TlsFiles {
        trusted_ca_file: None,
        ..good.clone()
    };
    assert!(refused(&nobody).contains("--peer-trusted-ca-file"));
    let empty = TlsFiles {
        cert_file: Some(authority.path("server.key")),
        ..good
    };
    assert!(refused(&empty).contains("no certificate"), "{}", refused(&empty));
}

/// Uses one certificate for everything, as from `openssl req -x509`.
#[tokio::test]
async fn self_signed_certificate_works_as_its_own_ca() {
    let authority = Authority::new();
    let make = |name: &str, until: i32| {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = date_time_ymd(until, 12, 31);
        let key = KeyPair::generate().expect("a key");
        let own = params.self_signed(&key).expect("signed");
        fs::write(authority.path(&format!("{name}.pem")), own.pem()).expect("written");
        let path = authority.path(&format!("{name}.key"));
        fs::write(&path, key.serialize_pem()).expect("written");
        fs::set_permissions(path, Permissions::from_mode(0o600)).expect("closed");
        TlsFiles {
            trusted_ca_file: Some(authority.path(&format!("{name}.pem"))),
            ..authority.files(name)
        }
    };
    let all = make("all", 2999);
    let other = make("other", 2999);
    let late = make("late", 2001);
    let dialer = |files: &TlsFiles| open_dialler(files).expect("good files");
    let server = open(&all).expect("good files");
    assert_eq!(
        meet(&server, &dialer(&all)).await,
        Ok(CertificateName(Some("all".into())))
    );
    let stranger = TlsFiles {
        trusted_ca_file: all.trusted_ca_file.clone(),
        ..other
    };
    meet(&server, &dialer(&stranger)).await.expect_err("it is another one");
    meet(&open(&late).expect("good files"), &dialer(&late))
        .await
        .expect_err("it has expired");
}

#[tokio::test]
async fn versions_and_cipher_suites_can_be_chosen() {
    let authority = Authority::new();
    authority.sign("server", 2999);
    let with = |only_tls13, suite: &str| TlsFiles {
        limits: TlsLimits {
            only_tls13,
            cipher_suites: vec![suite.to_owned()],
            ..TlsLimits::default()
        },
        ..authority.files("server")
    };
    let suite = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
    for only_tls13 in [true, false] {
        let files = with(only_tls13, suite);
        let dialer = open_dialler(&files).expect("good files");
        meet(&open(&files).expect("good files"), &dialer)
            .await
            .expect("they agree");
    }
    open(&with(false, "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305")).expect("Go's name");
    let unknown = open(&with(false, "NONE")).map(drop).expect_err("there is none");
    assert!(unknown.to_string().contains(suite), "{unknown}");
}

#[tokio::test]
async fn auto_tls_certificate_is_generated_once() {
    let folder = tempfile::tempdir().expect("a folder");
    let files = TlsFiles {
        auto: true,
        ..TlsFiles::default()
    };
    let urls = ["https://127.0.0.1:2379".to_owned()];
    let folder = folder.path().join("made");
    let server = Acceptor::open(Side::Client, &files, TlsPolicy::default(), &folder, &urls).expect("made");
    let first = fs::read(folder.join("cert.pem")).expect("kept");
    let dialer = open_dialler(&files).expect("it trusts all");
    assert_eq!(meet(&server, &dialer).await, Ok(CertificateName(None)));
    // A client that has the certificate can check it.
    let knows = TlsFiles {
        trusted_ca_file: Some(folder.join("cert.pem")),
        ..TlsFiles::default()
    };
    meet(&server, &open_dialler(&knows).expect("good"))
        .await
        .expect("it names its address");
    Acceptor::open(Side::Client, &files, TlsPolicy::default(), &folder, &urls).expect("there");
    assert_eq!(fs::read(folder.join("cert.pem")).expect("kept"), first);
}

#[test]
fn the_common_name_is_read_from_the_subject_alone() {
    let authority = Authority::new();
    let named = authority.sign("älice", 2999);
    assert_eq!(common_name(named.der()).as_deref(), Some("älice"));
    assert_eq!(common_name(b"nonsense"), None);
    let ca = CertificateDer::from_pem_file(authority.path("ca.pem")).expect("a certificate");
    assert_eq!(common_name(&ca).as_deref(), Some("an authority"));
}

#[test]
fn world_readable_key_is_accepted_with_warning() {
    let authority = Authority::new();
    authority.sign("server", 2999);
    let key = authority.path("server.key");
    for (mode, is_exposed) in [(0o600, false), (0o640, false), (0o660, false), (0o644, true)] {
        fs::set_permissions(&key, Permissions::from_mode(mode)).expect("set");
        open(&authority.files("server")).expect("accepted");
        assert_eq!(files::readable_key_warning(&key).is_some(), is_exposed, "{mode:o}");
    }
}

#[test]
fn rejects_x509_v1_certificate_with_reissue_hint() {
    use base64::Engine as _;

    let authority = Authority::new();
    let parts = |der: &[u8]| yasna::parse_der(der, |all| all.collect_sequence_of(|part| part.read_der())).expect("DER");
    let sequence = |parts: &[Vec<u8>]| {
        yasna::construct_der(|all| all.write_sequence(|all| parts.iter().for_each(|part| all.next().write_der(part))))
    };
    let mut certificate = parts(authority.sign("old", 2999).der());
    // Version 1 has neither the field for the version nor extensions.
    certificate[0] = sequence(&parts(&certificate[0])[1..7]);
    let certificate = CertificateDer::from(sequence(&certificate));
    let text = base64::engine::general_purpose::STANDARD.encode(&certificate);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    fs::write(authority.path("old.pem"), pem).expect("written");

    let own = open(&authority.files("old")).map(drop).expect_err("version 1");
    let shown = rustls::server::ParsedCertificate::try_from(&certificate).map(drop);
    let shown = rejection_log::describe_handshake_error(&io::Error::other(shown.expect_err("version 1")), Side::Client);
    for message in [own.to_string(), shown] {
        assert!(
            message.contains("version 1") && message.contains("-extfile"),
            "{message}"
        );
    }
}

#[tokio::test]
async fn maximum_tls_version_is_configurable() {
    let authority = Authority::new();
    authority.sign("server", 2999);
    let mut files = authority.files("server");
    let policy = TlsPolicy {
        only_tls12: true,
        ..TlsPolicy::default()
    };
    let server = Acceptor::open(Side::Peer, &files, policy, Path::new("/nowhere"), &[]).expect("good files");
    meet(&server, &open_dialler(&files).expect("good files"))
        .await
        .expect("TLS 1.2");
    files.limits.only_tls13 = true;
    meet(&server, &open_dialler(&files).expect("good files"))
        .await
        .expect_err("no common version");
}

#[tokio::test]
async fn rejects_certificates_below_revoked_authority() {
    for is_in_trusted_file in [false, true] {
        let root = Authority::new();
        let team = Authority::named("team", Some(&root));
        let project = Authority::named("project", Some(&team));
        root.sign("server", 2999);
        project.sign("app", 2999);
        let bundle = if is_in_trusted_file {
            root.path("ca.pem")
        } else {
            project.path("app.pem")
        };
        let parts = [bundle.clone(), project.path("ca.pem"), team.path("ca.pem")];
        fs::write(bundle, parts.map(|path| fs::read(path).expect("read")).concat()).expect("written");

        let server = TlsFiles {
            crl_file: Some(root.revoke("unrelated")),
            ..root.files("server")
        };
        let app = TlsFiles {
            trusted_ca_file: server.trusted_ca_file.clone(),
            ..project.files("app")
        };
        let directions = [(&server, &app), (&app, &server)]
            .map(|(to, from)| (open(to).expect("good"), open_dialler(from).expect("good")));
        for (acceptor, dialer) in &directions {
            meet(acceptor, dialer).await.expect("not revoked yet");
        }

        root.revoke("team");
        for (acceptor, dialer) in &directions {
            meet(acceptor, dialer).await.expect_err("revoked");
        }
        meet(&directions[0].0, &directions[1].1)
            .await
            .expect("directly below the root");
    }
}

#[tokio::test]
async fn unusable_revocation_list_rejects_connections_until_replaced() {
    let authority = Authority::new();
    authority.sign("server", 2999);
    authority.sign("alice", 2999);
    let list = authority.revoke("an unrelated one");
    let server = open(&TlsFiles {
        crl_file: Some(list.clone()),
        ..authority.files("server")
    })
    .expect("good files");
    let alice = open_dialler(&authority.files("alice")).expect("good files");

    for content in [Some("nonsense"), Some(""), Some("-----BEGIN X509 CRL-----\nAAAA"), None] {
        content
            .map_or_else(|| fs::remove_file(&list), |content| fs::write(&list, content))
            .expect("changed");
        for _ in 0..2 {
            let why = meet(&server, &alice).await.expect_err("the list may name her");
            assert!(why.contains("revoked.pem"), "{why}");
        }
        authority.revoke("an unrelated one");
        meet(&server, &alice).await.expect("the list is usable again");
    }

    // A half-renewed certificate must not keep the old list in use.
    fs::write(authority.path("server.pem"), "nonsense").expect("written");
    authority.revoke("alice");
    let why = meet(&server, &alice).await.expect_err("revoked");
    assert!(why.starts_with("its certificate was revoked"), "{why}");
}

#[test]
fn revocation_file_is_read_whole_or_rejected() {
    use revocation::Revocations;
    use rustls::pki_types::CertificateRevocationListDer;

    let authority = Authority::new();
    let certificates = ["alice", "bob", "carol"].map(|name| authority.sign(name, 2999));
    let [first, second] = ["alice", "bob"].map(|name| {
        let pem = fs::read_to_string(authority.revoke(name)).expect("read");
        let der = CertificateRevocationListDer::from_pem_slice(pem.as_bytes()).expect("a list");
        let texts = [
            pem.trim_end().to_owned(),
            format!("\u{feff}{}", pem.replace('\n', "\r\n")),
            format!("Issuer: CN = 0\n  {}", pem.replace('\n', "\n  ")),
            certificates[2].pem() + &pem,
        ];
        let mut forms = vec![der.to_vec(), [&der[..], b"\n"].concat()];
        forms.extend(texts.map(String::into_bytes));
        forms
    });

    for one in &first {
        for other in &second {
            let revocations = Revocations::parse(&[&one[..], other].concat()).expect("two lists");
            let revoked = certificates
                .each_ref()
                .map(|made| revocations.check(made.der(), &[]).is_err());
            assert_eq!(revoked, [true, true, false]);
        }
    }
    for whole in [&second[0], &second[2]] {
        for cut in 20..whole.len() - 20 {
            assert!(
                Revocations::parse(&[&first[2], &whole[..cut]].concat()).is_none(),
                "cut at {cut}"
            );
        }
        assert!(Revocations::parse(&[&first[2], &whole[1..]].concat()).is_none());
    }
}
