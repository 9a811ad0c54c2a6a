//! The rows of the table: what `tribunal init` writes, moved to each kind of host as the manual describes.

use std::fs;
use std::path::Path;

use toml::{Table, Value};
use tribunal_world_process::system::Shipped;

use super::workspace::Workspace;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Host {
    Local,
    Image,
    Compose,
    Ssh,
    /// Servers that Tribunal does not start, and that the file lists as `endpoints`.
    Running,
}

pub(super) struct TestSystem {
    /// The value of `--system`.
    pub argument: String,
    file: Option<Value>,
}

impl TestSystem {
    pub(crate) fn is_file(&self) -> bool {
        self.file.is_some()
    }

    pub(crate) fn has_key(&self, path: &[&str]) -> bool {
        self.get(path).is_some()
    }

    pub(crate) fn min_count(&self) -> i64 {
        self.get(&["node", "min_count"])
            .and_then(Value::as_integer)
            .unwrap_or(1)
    }

    pub(crate) fn has_etcd_api(&self) -> bool {
        !self.is_file() || self.get(&["client", "api"]).and_then(Value::as_str) == Some("etcd")
    }

    fn get(&self, path: &[&str]) -> Option<&Value> {
        path.iter().try_fold(self.file.as_ref()?, |value, key| value.get(key))
    }
}

/// Writes the files of all systems that can be described for this kind of host.
pub(super) fn on(host: Host, workspace: &Workspace) -> Vec<TestSystem> {
    let templates = match host {
        Host::Compose => compose_templates(workspace),
        _ => templates(workspace),
    };

    let mut systems = Vec::new();
    for (name, flags) in templates {
        // An embedded engine has no node that could run elsewhere.
        if flags.contains("--embedded") && host != Host::Local {
            continue;
        }
        let (code, output) = workspace.tribunal(&format!("init {name} {flags}"));
        assert_eq!(code, 0, "init {flags}: {output}");

        let argument = format!("{name}/store.toml");
        let mut file: Table = workspace.read(&argument).parse().expect("TOML");
        // The table must not depend on which databases this machine has.
        file.remove("requires");
        move_to(host, &mut file);
        workspace.write(&argument, &file.to_string());
        systems.push(TestSystem {
            argument,
            file: Some(file.into()),
        });
    }

    if host == Host::Local {
        systems.extend(["builtin", "etcd"].map(|name| TestSystem {
            argument: name.to_owned(),
            file: None,
        }));
    }
    systems
}

/// Returns a name and the flags of `init` for each shipped system, and for each toy in each language.
fn templates(workspace: &Workspace) -> Vec<(String, String)> {
    let shipped = Shipped::ALL
        .iter()
        .map(|shipped| (shipped.name.to_owned(), format!("--from {}", shipped.name)));
    let mut templates: Vec<_> = shipped.collect();

    let apis = possible_values(workspace, "--api").into_iter();
    templates.extend(apis.map(|api| (api.clone(), format!("--api {api}"))));

    let parts = possible_values(workspace, "--with").join(",");
    for language in possible_values(workspace, "--lang") {
        templates.extend([
            (language.clone(), format!("--lang {language}")),
            (format!("{language}-parts"), format!("--lang {language} --with {parts}")),
            (format!("{language}-embedded"), format!("--lang {language} --embedded")),
        ]);
    }
    templates
}

/// Returns the values of a flag of `init`, from the error for a wrong one.
fn possible_values(workspace: &Workspace, flag: &str) -> Vec<String> {
    let (_, error) = workspace.tribunal(&format!("init toy {flag} ?"));
    let (_, rest) = error.split_once("[possible values: ").expect("a list");
    let (list, _) = rest.split_once(']').expect("its end");
    list.split(", ").map(str::to_owned).collect()
}

/// Like [`templates`], for the Compose file of each known product, and for each variant of a shipped system.
fn compose_templates(workspace: &Workspace) -> Vec<(String, String)> {
    let mut templates = Vec::new();
    for entry in Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/data/compose")
        .read_dir()
        .expect("a directory")
    {
        let path = entry.expect("an entry").path();
        let name = path.file_stem().expect("a name").to_string_lossy();
        fs::copy(&path, workspace.path(&format!("{name}.yaml"))).expect("copied");
        templates.push((name.to_string(), format!("--from-compose {name}.yaml")));
    }

    for Shipped { name, .. } in Shipped::ALL {
        if !workspace.path(&format!("{name}.yaml")).exists() {
            let (product, _) = name.split_once('-').expect("each product has a Compose file");
            templates.push((
                (*name).to_owned(),
                format!("--from-compose {product}.yaml --from {name}"),
            ));
        }
    }
    templates.sort();
    templates
}

fn move_to(host: Host, file: &mut Table) {
    match host {
        Host::Local | Host::Compose => {}
        Host::Image => {
            let roles = file.iter_mut().flat_map(|(key, value)| match (key.as_str(), value) {
                ("node", node) => std::slice::from_mut(node),
                ("role", Value::Array(roles)) => roles,
                _ => &mut [],
            });
            for role in roles {
                role.as_table_mut()
                    .expect("a table")
                    .insert("image".to_owned(), "store.tar".into());
            }
        }
        Host::Ssh => {
            let count_of = |table: &Value, default| table.get("count").and_then(Value::as_integer).unwrap_or(default);
            let count = match file.get("role").and_then(Value::as_array) {
                Some(roles) => roles.iter().map(|role| count_of(role, 1)).sum(),
                None => count_of(&file["node"], 3),
            };
            file.insert("hosts".to_owned(), vec!["localhost"; count as usize].into());
        }
        Host::Running => {
            // The rest of the file is about nodes that Tribunal starts.
            file.retain(|key, _| !["node", "role", "network", "nemesis", "sequence", "membership"].contains(&key));
            file.insert(
                "endpoints".to_owned(),
                vec!["127.0.0.1:1", "127.0.0.2:1", "127.0.0.3:1"].into(),
            );
        }
    }
}
