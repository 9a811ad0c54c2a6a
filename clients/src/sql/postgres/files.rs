//! libpq's service files and password file.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::net::read_file;
use crate::sql::settings::{Settings, existing_home_file};
use crate::{ClientError, EnvVarLookup, Secret};

/// The directories of the system's service file, in Debian's and in Red Hat's builds.
const SYSTEM_DIRECTORIES: [&str; 2] = ["/etc/postgresql-common", "/etc/sysconfig/pgsql"];

/// Adds the settings of the service that the connection string or `PGSERVICE` names.
pub(super) fn add_service_settings(settings: &mut Settings, environment: EnvVarLookup<'_>) -> Result<(), ClientError> {
    let Some(service) = settings.take("service").or_else(|| environment("PGSERVICE")) else {
        return Ok(());
    };
    let named = settings.take("servicefile").or_else(|| environment("PGSERVICEFILE"));
    let own = named
        .map(PathBuf::from)
        .or_else(|| existing_home_file(".pg_service.conf", environment));
    let directories = environment("PGSYSCONFDIR").map_or(SYSTEM_DIRECTORIES.map(String::from).into(), |one| vec![one]);
    let system = directories
        .iter()
        .map(|directory| Path::new(directory).join("pg_service.conf"));

    for path in own.into_iter().chain(system.filter(|path| path.is_file())) {
        if add_service_file_section(settings, &path, &service)? {
            return Ok(());
        }
    }
    Err(ClientError::Setting(format!(
        "the service {service:?} is not defined; add it to ~/.pg_service.conf, or set PGSERVICEFILE"
    )))
}

/// Returns false if the file has no section for the service.
fn add_service_file_section(settings: &mut Settings, path: &Path, service: &str) -> Result<bool, ClientError> {
    let text = read_file(path)?;
    let header = format!("[{service}]");
    let lines = text.lines().map(str::trim);
    let mut lines = (1..).zip(lines).skip_while(|(_, line)| !line.starts_with(&header));
    if lines.next().is_none() {
        return Ok(false);
    }

    let lines = lines.take_while(|(_, line)| !line.starts_with('['));
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let place = format!("{}:{number}", path.display());
        let pair = line.split_once('=').filter(|(name, _)| settings.is_known(name.trim()));
        // The line is not quoted, because it may be a piece of a password.
        let invalid = || ClientError::Setting(format!("{place}: expected keyword=value, with a keyword of libpq"));
        let (name, value) = pair.filter(|(name, _)| *name != "service").ok_or_else(invalid)?;
        settings.set_default(name.trim(), value, &place)?;
    }
    Ok(true)
}

/// Returns the text of the password file. Like libpq, it ignores a file that other users can access.
pub(super) fn read_password_file(
    settings: &mut Settings,
    environment: EnvVarLookup<'_>,
) -> Result<String, ClientError> {
    let path = settings.get("passfile").map(PathBuf::from);
    let Some(path) = path.or_else(|| existing_home_file(".pgpass", environment)) else {
        return Ok(String::new());
    };

    match std::fs::metadata(&path) {
        Ok(file) if file.permissions().mode() & 0o077 == 0 => return read_file(&path),
        Ok(_) => settings.notices.push(format!(
            "ignoring {}, because other users can access it; restrict it with `chmod 600`",
            path.display()
        )),
        Err(error) => settings.notices.push(format!("ignoring {}: {error}", path.display())),
    }
    Ok(String::new())
}

/// Returns the password of the first line `host:port:database:user:password` that matches.
pub(super) fn find_password(file: &str, wanted: [&str; 4]) -> Option<Secret> {
    file.lines().filter(|line| !line.starts_with('#')).find_map(|line| {
        let mut fields = vec![String::new()];
        let mut chars = line.chars();
        while let Some(c) = chars.next() {
            match c {
                ':' => fields.push(String::new()),
                '\\' => fields.last_mut()?.extend(chars.next()),
                c => fields.last_mut()?.push(c),
            }
        }
        let matches = wanted
            .iter()
            .zip(&fields)
            .all(|(wanted, own)| own == "*" || own == wanted);
        fields.get(4).filter(|_| matches).map(Secret::marked)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_file_uses_first_matching_line() {
        let file = "#h:1:d:u:comment\nh:1:d\nother:*:*:*:no\nh:*:d:u:a\\:b\\\\\n*:*:*:v:last";
        assert_eq!(find_password(file, ["h", "1", "d", "u"]), Some(Secret::new("a:b\\")));
        assert_eq!(find_password(file, ["h", "1", "d", "v"]), Some(Secret::new("last")));
        assert_eq!(find_password(file, ["h", "1", "e", "u"]), None);
    }
}
