//! Finds the user and the password that a Compose project gives to its nodes.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::roles::ServiceGroup;

/// Settings with which the nodes demand credentials.
const PASSWORD_SETTINGS: [&str; 12] = [
    "--auth",
    "--keyFile",
    "--pass",
    "--requirepass",
    "requirepass",
    "ETCD_ROOT_PASSWORD",
    "MARIADB_ROOT_PASSWORD",
    "MINIO_ROOT_PASSWORD",
    "MONGO_INITDB_ROOT_PASSWORD",
    "MYSQL_ROOT_PASSWORD",
    "PATRONI_SUPERUSER_PASSWORD",
    "POSTGRES_PASSWORD",
];

/// Settings with which the nodes demand TLS.
const TLS_SETTINGS: [&str; 5] = ["--tls-port", "--tlscert", "requireTLS", "--cert-file", "ETCD_CERT_FILE"];

/// The user and the password of a MinIO server that is given none.
pub(super) const MINIO_DEFAULT: &str = "minioadmin";

/// The credentials of a client. The password is not kept: a system file takes it from the option `password`.
#[derive(Debug)]
pub(super) struct Login<'a> {
    pub(super) user: &'a str,
    /// The setting of the nodes that has the password.
    setting: &'static str,
    /// True if a command can have the user and the password as they are, and not only a URL that encodes them.
    pub(super) is_safe_in_command: bool,
}

impl<'a> Login<'a> {
    /// Returns the credentials for a family of shipped systems, if the settings of the nodes spell out a password.
    pub(super) fn find(family: &str, nodes: &ServiceGroup<'a>) -> Option<Self> {
        let (default_user, users, passwords): (_, &[&'static str], &[&'static str]) = match family {
            "redis" => ("default", &[], &["requirepass", "REDIS_PASSWORD"]),
            "nats" => ("nats", &["user", "NATS_USERNAME"], &["pass", "NATS_PASSWORD"]),
            "mongodb" => (
                "root",
                &["MONGO_INITDB_ROOT_USERNAME", "MONGODB_ROOT_USER"],
                &["MONGO_INITDB_ROOT_PASSWORD", "MONGODB_ROOT_PASSWORD"],
            ),
            "postgres" | "patroni" => (
                "postgres",
                &["PATRONI_SUPERUSER_USERNAME", "POSTGRES_USER"],
                &[
                    "PATRONI_SUPERUSER_PASSWORD",
                    "POSTGRESQL_POSTGRES_PASSWORD",
                    "POSTGRES_PASSWORD",
                ],
            ),
            "mariadb" => ("root", &[], &["MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD"]),
            "minio" | "seaweedfs" => (
                MINIO_DEFAULT,
                &["MINIO_ROOT_USER", "MINIO_ACCESS_KEY", "AWS_ACCESS_KEY_ID"],
                &["MINIO_ROOT_PASSWORD", "MINIO_SECRET_KEY", "AWS_SECRET_ACCESS_KEY"],
            ),
            _ => return None,
        };
        let first = |keys: &[&'static str]| {
            keys.iter().find_map(|key| {
                let mut values = nodes.services.iter().flat_map(|service| service.setting_values(key));
                // Anything else is a variable of the container's shell, or the next flag.
                Some((*key, values.find(|value| !value.starts_with(['$', '-']))?))
            })
        };
        let user = first(users).map_or(default_user, |(_, user)| user);
        let (setting, password) = first(passwords)?;
        let login = Self {
            user,
            setting,
            is_safe_in_command: [user, password].into_iter().all(fits_in_option),
        };

        // The other clients take a URL, which can encode any character.
        let is_argument = ["redis", "nats"].contains(&family);
        (!is_argument || login.is_safe_in_command).then_some(login)
    }

    /// Returns the URL of each node, without a path.
    pub(super) fn url(&self, scheme: &str) -> String {
        format!("{scheme}://{}@{{client}}", self.url_userinfo())
    }

    /// Returns the URL of a bucket on each node.
    pub(super) fn bucket_url(&self) -> String {
        bucket_url(&self.url_userinfo())
    }

    fn url_userinfo(&self) -> String {
        format!(
            "{}:{{option.password}}",
            utf8_percent_encode(self.user, NON_ALPHANUMERIC)
        )
    }

    /// Returns the sentence that tells the user how to supply the password.
    pub(super) fn note(&self) -> String {
        let form = if self.is_safe_in_command {
            ""
        } else {
            "percent-encoded "
        };
        format!(
            "password: not copied; before a test, set the variable TRIBUNAL_OPTION_PASSWORD to the {form}value of `{}`",
            self.setting
        )
    }
}

/// Returns the URL of a bucket on each node, for `KEY:SECRET`.
pub(super) fn bucket_url(userinfo: &str) -> String {
    format!("s3://{userinfo}@tribunal?endpoint=http://{{client}}")
}

/// Options reject quotes and backslashes, and a word in braces is a placeholder.
fn fits_in_option(text: &str) -> bool {
    let has_braces = text.split_once('{').is_some_and(|(_, rest)| rest.contains('}'));
    !has_braces && !text.contains(['\\', '"', '\''])
}

/// Returns a warning about access that the client lacks.
pub(super) fn credentials_warning(nodes: &ServiceGroup<'_>, login: Option<&Login<'_>>) -> Option<String> {
    let is_used = |word: &&str| nodes.services.iter().any(|service| service.mentions_any(&[word]));
    let tls = TLS_SETTINGS.into_iter().find(is_used).map(|word| (word, "TLS"));
    // An indented block of this name protects the routes between NATS servers, not their clients.
    let has_block = |line: &str| line.starts_with("authorization") || line.trim() == "authorization: enabled";
    let mut lines = nodes.services.iter().flat_map(|service| service.text.lines());
    let block = lines.any(has_block).then_some("authorization");
    // Official images also read each variable from the file that NAME_FILE names.
    let in_files = PASSWORD_SETTINGS.map(|name| format!("{name}_FILE"));
    let mut settings = PASSWORD_SETTINGS.into_iter().chain(in_files.iter().map(String::as_str));
    let password = settings.find(is_used).or(block);
    let password = password.filter(|_| login.is_none());
    let (word, missing) = tls.or(password.map(|word| (word, "credentials")))?;
    Some(format!(
        "warning: the nodes set `{word}`, but the client has no {missing}; change the client, or remove the setting in an \
         override file"
    ))
}
