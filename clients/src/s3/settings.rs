//! The address and the credentials of a bucket: from the URL, the environment and AWS's files, in that order. No
//! metadata service and no credential program is ever asked.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::net::{Tls, TlsOptions, read_file};
use crate::{ClientError, Endpoint, EnvVarLookup, Secret, Url};

const DEFAULT_REGION: &str = "us-east-1";
const URL_FORM: &str = "s3://BUCKET/PREFIX?endpoint=http://HOST:PORT";

/// An access key.
pub(super) struct Credentials {
    pub key: Secret,
    pub secret: Secret,
    pub token: Option<Secret>,
}

/// One bucket at one endpoint.
pub(super) struct Bucket {
    pub endpoint: Endpoint,
    pub host: String,
    pub port: u16,
    /// The value of the `Host` header.
    pub authority: String,
    pub tls: Option<Tls>,
    pub name: String,
    /// The path of the bucket, without a final slash.
    pub path: String,
    /// The start of the name of every object of the run.
    pub prefix: String,
    pub region: String,
    /// `None` for anonymous requests.
    pub credentials: Option<Credentials>,
}

impl Bucket {
    /// Reads the settings for the run with this name.
    pub(crate) fn new(endpoint: Endpoint, run: &str, environment: EnvVarLookup<'_>) -> Result<Self, ClientError> {
        let url = &endpoint.url;
        url.accept_only(&[
            "endpoint",
            "region",
            "profile",
            "ca_bundle",
            "conditional",
            "addressing_style",
        ])?;
        if url.host.is_empty() || url.port.is_some() {
            return Err(setting_error(format!(
                "an S3 URL names the bucket first, as in {URL_FORM}"
            )));
        }
        let variable = |name: &str| environment(name).filter(|value| !value.is_empty());
        let profile = read_profile(url, &variable)?;
        let setting = |parameter: &str, variables: &[&str], key: &str| {
            let own = url.parameter(parameter).map(str::to_owned);
            own.or_else(|| variables.iter().find_map(|name| variable(name)))
                .or_else(|| profile.get(key).cloned())
        };
        // There is no default, so that a forgotten setting cannot send a test to a cloud.
        let address = setting("endpoint", &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"], "endpoint_url");
        let address =
            address.ok_or_else(|| setting_error(format!("set AWS_ENDPOINT_URL, or use the form {URL_FORM}")))?;
        let is_plain =
            |address: &Url| address.parameters().next().is_none() && address.user.is_none() && !address.host.is_empty();
        let address = address.parse::<Url>().ok().filter(is_plain);
        let address = address.filter(|address| ["http", "https"].contains(&address.scheme.as_str()));
        let mut address = address
            .ok_or_else(|| setting_error("the endpoint must be http://HOST[:PORT][/PATH], or that with https"))?;

        let mut path = String::from_iter(
            address
                .path
                .split('/')
                .filter(|part| !part.is_empty())
                .flat_map(|part| ["/", part]),
        );
        match url.parameter("addressing_style") {
            None | Some("path") => path.extend(["/", &url.host]),
            Some("virtual") if address.host.parse::<std::net::IpAddr>().is_err() => {
                address.host.insert_str(0, &format!("{}.", url.host))
            }
            Some(_) => {
                return Err(setting_error(
                    "`addressing_style` must be path, or virtual if the endpoint has a host name",
                ));
            }
        }

        let (usual_port, tls) = match address.scheme.as_str() {
            "https" => {
                let roots = setting("ca_bundle", &["AWS_CA_BUNDLE"], "ca_bundle").map(PathBuf::from);
                let options = TlsOptions {
                    roots,
                    ..TlsOptions::default()
                };
                (443, Some(Tls::with_options(&options)?))
            }
            _ => (80, None),
        };
        let port = address.port.unwrap_or(usual_port);
        let host = match address.host.contains(':') {
            true => format!("[{}]", address.host),
            false => address.host.clone(),
        };
        let region = setting("region", &["AWS_REGION", "AWS_DEFAULT_REGION"], "region");
        let directory = url.path.split('/').filter(|part| !part.is_empty());
        if directory.clone().any(|part| [".", ".."].contains(&part)) {
            return Err(setting_error("the prefix must not contain . or .. as a directory"));
        }
        Ok(Self {
            authority: if port == usual_port {
                host
            } else {
                format!("{host}:{port}")
            },
            host: address.host,
            port,
            tls,
            name: url.host.clone(),
            path,
            // No slash follows the name, because some servers would keep a directory for it.
            prefix: directory.chain([run]).collect::<Vec<_>>().join("/") + "-",
            region: region.unwrap_or_else(|| DEFAULT_REGION.to_owned()),
            credentials: resolve_credentials(url, &variable, &profile)?,
            endpoint,
        })
    }

    /// Removes the credentials from a server's error. Some servers quote them without a label, so this also covers those that
    /// are too short to be hidden everywhere.
    pub(crate) fn redact(&self, text: &str) -> String {
        let secrets = self.credentials.iter();
        let secrets = secrets.flat_map(|all| all.token.iter().chain([&all.secret, &all.key]));
        let hidden = tribunal_secrets::hide(text).into_owned();
        secrets.fold(hidden, |text, secret| {
            text.replace(secret.expose(), tribunal_secrets::HIDDEN)
        })
    }
}

fn setting_error(text: impl Into<String>) -> ClientError {
    ClientError::Setting(text.into())
}

/// The keys and values of a profile in AWS's files.
type AwsProfile = BTreeMap<String, String>;

/// Returns the credentials of the first source that has some. Two sources are never mixed.
fn resolve_credentials(
    url: &Url,
    variable: EnvVarLookup<'_>,
    profile: &AwsProfile,
) -> Result<Option<Credentials>, ClientError> {
    const NAMES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
    let password = url.password.as_ref().map(|secret| secret.expose().to_owned());
    let uses_environment = url.parameter("profile").is_none();
    let sources = [
        ("the URL", [url.user.clone(), password, None]),
        (
            "the environment",
            NAMES.map(|name| variable(name).filter(|_| uses_environment)),
        ),
        (
            "the AWS profile",
            NAMES.map(|name| profile.get(&name.to_lowercase()).cloned()),
        ),
    ];
    for (source, values) in sources {
        match values.map(|value| value.filter(|value| !value.is_empty()).map(Secret::marked)) {
            [Some(key), Some(secret), token] => return Ok(Some(Credentials { key, secret, token })),
            [None, None, _] => {}
            _ => {
                return Err(setting_error(format!(
                    "{source} must have both an access key and its secret"
                )));
            }
        }
    }
    Ok(None)
}

/// Reads the selected profile from the files `config` and `credentials`.
fn read_profile(url: &Url, variable: EnvVarLookup<'_>) -> Result<AwsProfile, ClientError> {
    let chosen = url
        .parameter("profile")
        .map(str::to_owned)
        .or_else(|| variable("AWS_PROFILE"));
    let name = chosen.as_deref().unwrap_or("default");
    let mut profile = AwsProfile::new();
    for (setting, file) in [
        ("AWS_CONFIG_FILE", "config"),
        ("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
    ] {
        let usual = || Some(Path::new(&variable("HOME")?).join(".aws").join(file));
        let path = variable(setting).map(PathBuf::from).or_else(usual);
        if let Some(path) = path.filter(|path| path.exists()) {
            profile.extend(parse_ini_section(&read_file(&path)?, name));
        }
    }
    match chosen {
        Some(name) if profile.is_empty() => Err(setting_error(format!("AWS's files have no profile named {name:?}"))),
        _ => Ok(profile),
    }
}

/// Returns the section `[NAME]` or `[profile NAME]` of an INI file, without its nested settings.
fn parse_ini_section(text: &str, name: &str) -> AwsProfile {
    let mut profile = AwsProfile::new();
    let mut is_inside = false;
    let mut is_nested = false;
    for line in text.lines().filter(|line| !line.trim_start().starts_with(['#', ';'])) {
        if let Some((header, _)) = line.trim().strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let header = header.trim();
            is_inside = header.trim_prefix("profile ").trim() == name;
            is_nested = false;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_inside) {
            if is_nested && line.starts_with([' ', '\t']) {
                continue;
            }
            is_nested = value.trim().is_empty();
            profile.insert(key.trim().to_lowercase(), value.trim().to_owned());
        }
    }
    profile
}
