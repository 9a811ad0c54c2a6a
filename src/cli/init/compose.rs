//! `tribunal init --from-compose`: writes a system file for the services of a Compose file.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use itertools::Itertools as _;
use tribunal_world_process::compose::{Service, services};
use tribunal_world_process::system::shipped::Shipped;

/// The rest of the system file if no shipped system provides the client.
const CLIENT: &str = r#"
# Adapt client.py to the protocol of your store. It runs on this machine, and reaches the nodes by address and by name.
[client]
command = "python3 client.py {client}"
functions.register = ["read", "write", "cas"]
"#;

/// Writes the system file and a client into `directory`, by default that of the Compose file. Returns their paths, the
/// system file first.
pub(super) fn write(compose: &Path, directory: Option<&Path>, client: Option<Shipped>) -> anyhow::Result<Vec<PathBuf>> {
    let all = services(compose).map_err(|error| anyhow!(error))?;
    let beside = compose.parent().unwrap_or(Path::new(""));
    let (directory, reference) = match directory {
        Some(directory) if directory != beside => (directory, std::path::absolute(compose)?),
        _ => (beside, compose.file_name().unwrap_or_default().into()),
    };
    let reference = reference
        .to_str()
        .context("the path of the Compose file is not valid UTF-8")?;
    let mut files = match client {
        Some(shipped) => {
            let others = shipped.files().map(|(file, text)| (file, text.to_owned()));
            [("store.toml", without_nodes(shipped)?)]
                .into_iter()
                .chain(others)
                .collect()
        }
        None => vec![
            ("store.toml", CLIENT.to_owned()),
            ("client.py", include_str!("python/client.py").to_owned()),
        ],
    };
    files[0].1.insert_str(0, &header(reference, &all));
    let schema = super::schema_for(&mut files[0].1);
    files.push((super::SCHEMA_FILE, schema));

    let paths: Vec<PathBuf> = files.iter().map(|(file, _)| directory.join(file)).collect();
    if let Some(taken) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        bail!("{} already exists; name a new directory for the files", taken.display());
    }
    fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    for (path, (_, text)) in paths.iter().zip(files) {
        fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(paths)
}

/// Returns the keys that describe the nodes: the largest group of services with the same image and port.
fn header(reference: &str, all: &[Service]) -> String {
    let like = |one: &Service| {
        all.iter()
            .filter(|it| (&it.image, it.port) == (&one.image, one.port))
            .collect_vec()
    };
    let nodes = all.iter().rev().map(like).max_by_key(Vec::len).unwrap_or_default();
    let port = match nodes.first().and_then(|node| node.port) {
        Some(port) => format!("port = {port}"),
        None => "# port = 1234".to_owned(),
    };
    let names = toml::Value::from(nodes.iter().map(|node| node.name.as_str()).collect_vec());
    format!(
        "compose = {}\n\
         # These services are the nodes n1, n2 and so on. The others run too, but get no faults.\n\
         services = {names}\n\
         # The port inside the containers at which the nodes serve clients.\n\
         {port}\n",
        toml::Value::from(reference)
    )
}

/// Returns the file of a shipped system without the keys that start its nodes.
fn without_nodes(shipped: Shipped) -> anyhow::Result<String> {
    let mut table: toml::Table = shipped.text().parse()?;
    ensure!(
        table.remove("node").is_some(),
        "{} has several roles, so its client does not fit a Compose file; omit --from",
        shipped.name
    );
    table.retain(|key, _| !["network", "path", "build"].contains(&key));
    if let Some(requires) = table.get_mut("requires").and_then(toml::Value::as_table_mut) {
        requires.remove("programs");
    }
    Ok(format!("\n{table}"))
}
