//! The references of faults, workloads and placeholders.

use itertools::Itertools as _;
use tribunal_nemesis::Script;
use tribunal_nemesis::catalogue::{catalogue, group_notes};
use tribunal_runner::{Protocol, Registry};
use tribunal_workload::{Workload, maelstrom};
use tribunal_world_process::system::template::PLACEHOLDERS;

use super::{format_code_list, markdown_table, to_sentence};
use crate::cli::info::list;

pub(super) fn render_faults() -> String {
    let all = catalogue();
    let entries = || all.iter().filter(|entry| !entry.worlds.is_empty());
    let members = |group: &'static str| entries().filter(move |entry| entry.kind.listed_group() == group);
    let groups: Vec<&str> = entries().map(|entry| entry.kind.listed_group()).unique().collect();
    let overview = groups.iter().map(|group| {
        let kinds = members(group).map(|entry| entry.kind);
        [format!("[`{group}`](#{group})"), format_code_list(kinds)]
    });
    let mut page = markdown_table(["Group", "Faults"], overview);
    for group in groups {
        let rows = members(group).map(|entry| {
            let world = list::availability_note(entry.kind);
            [
                format!("`{}`{world}", entry.kind),
                format!("{} {}", to_sentence(entry.does), entry.details()),
                to_sentence(entry.proof),
                entry.ending().to_owned(),
            ]
        });
        page += &format!("\n## {group}\n");
        page += &markdown_table(["Fault", "What happens", "Proof of effect", "How it ends"], rows);
        if !group_notes(group).is_empty() {
            page += &format!("\n{}\n", group_notes(group));
        }
    }
    let sequences = Script::ALL.map(|script| {
        [
            format_code_list([script.name()]),
            to_sentence(script.does()),
            script.nodes_min().to_string(),
        ]
    });
    page += "\n## Built-in sequences\n";
    page += &markdown_table(["Sequence", "What happens", "Minimum nodes"], sequences);
    page += "\n`majority-walk` combines several kinds of faults in a [walk between majorities](../guide/majority-walk.md).\n";
    let renamed = entries().filter(|entry| entry.kind.name() != entry.kind.stored_name());
    let mut renamed = renamed.map(|entry| format!("`{}` for `{}`", entry.kind.stored_name(), entry.kind));
    format!(
        "{page}\n## Old names\n\nHistories and JSON reports use these names, and flags still accept them: {}. The old \
         groups `load` and `folder` also work.\n",
        renamed.join(", ")
    )
}

pub(super) fn render_workloads() -> String {
    let registry = Registry::default();
    let rows = registry.workloads().iter().map(|workload| {
        let clients = [(Protocol::Etcd, "etcd API"), (Protocol::Messages, "your own")];
        let mut clients = clients
            .iter()
            .filter(|(protocol, _)| workload.supports(*protocol))
            .map(|(_, name)| name);
        let faults = workload.profile().default_faults;
        let faults = faults.map_or_else(String::new, |faults| format!(" Its default faults are `{faults}`."));
        [
            format_code_list([workload.name()]),
            to_sentence(workload.about()) + &faults,
            clients.join(", "),
            format_code_list(workload.specification()),
        ]
    });
    let mut page = markdown_table(["Workload", "What clients do", "Clients", "Specification"], rows);

    page += "\n## Functions of your own client\n\nList the functions that your client implements under \
             `functions.WORKLOAD` in its system file. The [client protocol](client-protocol.md) describes their messages.\n";
    let all = Workload::ALL.map(|workload| (workload.name(), workload.functions()));
    let rows = all.into_iter().filter(|(_, all)| !all.is_empty()).map(|(name, all)| {
        let functions = |optional| all.iter().filter(move |one| one.is_optional == optional);
        let [required, optional] =
            [false, true].map(|optional| format_code_list(functions(optional).map(|one| one.name)));
        [format_code_list([name]), required, optional]
    });
    page += &markdown_table(["Workload", "Required", "Optional"], rows);

    page += "\n## Maelstrom workloads\n\nThese are the values of `tribunal maelstrom test --workload`.\n";
    let rows = maelstrom::Kind::ALL.map(|kind| {
        [
            format_code_list([kind.name()]),
            to_sentence(kind.about()),
            format_code_list([kind.specification()]),
        ]
    });
    page += &markdown_table(["Workload", "What nodes implement", "Specification"], rows);

    page += "\n## Specifications\n\nA specification defines which histories are correct. `tribunal check --spec` \
             accepts these names. The default model `invariant` means that the specification checks its own fixed \
             rule, not a consistency model.\n";
    let specifications = tribunal_checker::specifications().iter();
    let rows = specifications.map(|one| {
        [
            format_code_list([one.name]),
            to_sentence(one.summary),
            format_code_list([one.consistency]),
        ]
    });
    page + &markdown_table(["Specification", "Description", "Default model"], rows)
}

pub(super) fn render_placeholders() -> String {
    let rows = PLACEHOLDERS.map(|(name, meaning)| [format!("`{{{name}}}`"), to_sentence(meaning)]);
    let more = "\nThere are also placeholders for other nodes, such as `{n1}` and `{others}`, and for lists in your own \
                format. See [Placeholders](../guide/your-own-store.md#placeholders).\n";
    "\n## Placeholders\n".to_owned() + &markdown_table(["Placeholder", "Value"], rows) + more
}
