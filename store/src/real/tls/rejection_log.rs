//! Log messages about refused connections.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error};

use super::Side;

/// Interval at which the same reason is logged again for an address: clients retry often.
const PERIOD: Duration = Duration::from_secs(60);

/// Maximum number of remembered reasons. Beyond that, reasons are logged again.
const REASONS_MAX: usize = 1_000;

/// Describes a certificate that rustls cannot parse. `openssl x509 -req` creates one if it is given no extensions.
pub(super) const VERSION_1: &str = "an X.509 version 1 certificate, which is not supported. Reissue it with an extension, \
    which makes it version 3: openssl x509 -req -in NAME.csr -CA ca.pem -CAkey ca.key -CAcreateserial -days 365 -out NAME.pem \
    -extfile <(echo subjectAltName=DNS:HOST,IP:ADDRESS)";

/// Returns true if a certificate was rejected for its version. The error has no public type.
pub(super) fn is_x509_v1_error(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(_)) && format!("{error:?}").contains("UnsupportedCertVersion")
}

/// Logs the reasons of refused connections.
pub(super) struct RejectionLog {
    side: Side,
    logged: Mutex<BTreeMap<(String, String), Instant>>,
}

impl RejectionLog {
    pub(crate) fn new(side: Side) -> Self {
        Self {
            side,
            logged: Mutex::default(),
        }
    }

    /// Logs a connection that failed in its handshake. One that sends nothing at all is a probe, and is not logged.
    pub(crate) fn log_incoming_failure(&self, from: SocketAddr, error: &io::Error) {
        if error.kind() == io::ErrorKind::UnexpectedEof || error.kind() == io::ErrorKind::ConnectionReset {
            return;
        }
        let why = describe_handshake_error(error, self.side);
        if self.should_log(from.ip().to_string(), &why) {
            let who = match self.side {
                Side::Client => "client",
                Side::Peer => "member",
            };
            tracing::warn!("refused a {who} at {from}: {why}");
        }
    }

    /// Logs a failed connection to a member, if TLS is the reason.
    pub(crate) fn log_outgoing_failure(&self, url: &str, error: &(dyn std::error::Error + 'static)) {
        if let Some(why) = find_tls_error(error).map(|cause| describe_tls_error(cause, self.side))
            && self.should_log(url.to_owned(), &why)
        {
            tracing::warn!("no connection to the member at {url}: {why}");
        }
    }

    fn should_log(&self, who: String, why: &str) -> bool {
        let now = Instant::now();
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.len() >= REASONS_MAX {
            logged.clear();
        }
        let key = (who, why.to_owned());
        let should_log = logged
            .get(&key)
            .is_none_or(|before| now.duration_since(*before) > PERIOD);
        if should_log {
            logged.insert(key, now);
        }
        should_log
    }
}

/// Describes a handshake error in plain words.
pub(super) fn describe_handshake_error(error: &io::Error, side: Side) -> String {
    match find_tls_error(error) {
        Some(cause) => describe_tls_error(cause, side),
        None if error.kind() == io::ErrorKind::TimedOut => "the handshake of TLS took too long".to_owned(),
        None => error.to_string(),
    }
}

/// Returns the TLS error that caused another one.
fn find_tls_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Error> {
    let mut next = Some(error);
    while let Some(error) = next {
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        let found = inner.and_then(|inner| inner.downcast_ref());
        if found.or_else(|| error.downcast_ref()).is_some() {
            return found.or_else(|| error.downcast_ref());
        }
        next = error.source();
    }
    None
}

/// Formats only the date: with the time, the reason would differ each time.
fn format_date(time: UnixTime) -> String {
    let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    jiff::Timestamp::from_second(seconds).map_or_else(
        |_| "a day that no calendar has".to_owned(),
        |time| time.strftime("%Y-%m-%d").to_string(),
    )
}

/// Describes a TLS error in plain words.
fn describe_tls_error(cause: &Error, side: Side) -> String {
    let flags = side.flag_prefix();
    match cause {
        _ if is_x509_v1_error(cause) => format!("it shows {VERSION_1}"),
        _ if format!("{cause:?}").contains("CaUsedAsEndEntity") => {
            "it shows the certificate of an authority; reissue it with basicConstraints=CA:FALSE".to_owned()
        }
        Error::NoCertificatesPresented => {
            format!("it shows no certificate, and {flags}trusted-ca-file asks for one")
        }
        Error::InvalidCertificate(error) => match error {
            CertificateError::Expired => "its certificate has expired".to_owned(),
            CertificateError::ExpiredContext { not_after, .. } => {
                format!("its certificate has expired on {}", format_date(*not_after))
            }
            CertificateError::NotValidYet => "its certificate is not valid yet".to_owned(),
            CertificateError::NotValidYetContext { not_before, .. } => {
                format!("its certificate is not valid before {}", format_date(*not_before))
            }
            CertificateError::ApplicationVerificationFailure => {
                "its certificate has none of the names that are allowed".to_owned()
            }
            CertificateError::Revoked => "its certificate was revoked, or an authority above it was".to_owned(),
            // A bad signature means another authority with the same name as a known one.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                format!("its certificate is signed by none of the authorities in {flags}trusted-ca-file")
            }
            error => format!("its certificate is refused: {error}"),
        },
        Error::AlertReceived(alert) => match alert {
            AlertDescription::UnknownCA => {
                "it does not trust the certificate of this member: unknown authority".to_owned()
            }
            AlertDescription::CertificateExpired => {
                "it says that the certificate of this member has expired".to_owned()
            }
            alert => format!("it refuses the certificate of this member ({alert:?})"),
        },
        Error::InvalidMessage(_) => "it does not speak TLS; its URL has to begin with https://".to_owned(),
        error => error.to_string(),
    }
}
