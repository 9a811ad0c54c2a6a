//! The syntax of placeholders: `{name}`, and lists such as `{others|nats://{link}}`.

/// The nodes that a list covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeGroup<'a> {
    /// The nodes with the same role.
    All,
    /// The same, without the node itself.
    Others,
    /// All nodes but the node itself, even those that are no members.
    Hosts,
    /// The nodes of a role.
    Role(&'a str),
}

/// A text that is repeated for each node of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListPlaceholder<'a> {
    pub group: NodeGroup<'a>,
    pub item: &'a str,
    pub separator: &'a str,
}

/// A part of a template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TemplatePart<'a> {
    Text(&'a str),
    Placeholder(&'a str),
    List(ListPlaceholder<'a>),
    /// The rest of a template in which a list is not closed.
    Unclosed(&'a str),
}

fn is_word_char(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_'
}

/// Returns true if `name` has the form of a placeholder's name.
pub(crate) fn is_placeholder_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(is_word_char)
}

/// Splits a template into its parts. Braces around anything else are text, as in many configuration files.
pub(crate) fn parse_template(text: &str) -> Vec<TemplatePart<'_>> {
    let mut parts = Vec::new();
    let mut rest = text;
    let mut from = 0;
    while let Some(begin) = rest[from..].find('{').map(|index| from + index) {
        match parse_placeholder(&rest[begin..]) {
            Some((part, after)) => {
                parts.extend([TemplatePart::Text(&rest[..begin]), part]);
                rest = after;
                from = 0;
            }
            None => from = begin + 1,
        }
    }
    parts.push(TemplatePart::Text(rest));
    parts.retain(|part| *part != TemplatePart::Text(""));
    parts
}

/// Parses the placeholder at the start of `text`, which is an opening brace. Also returns the text after it.
fn parse_placeholder(text: &str) -> Option<(TemplatePart<'_>, &str)> {
    let role = text[1..].strip_prefix("role.");
    let inside = role.unwrap_or(&text[1..]);
    let (name, rest) = inside.split_at(inside.find(|c| !is_word_char(c)).unwrap_or(inside.len()));
    let group = match name {
        "" => return None,
        _ if role.is_some() => NodeGroup::Role(name),
        "all" => NodeGroup::All,
        "others" => NodeGroup::Others,
        "other_hosts" => NodeGroup::Hosts,
        _ => {
            return rest
                .strip_prefix('}')
                .map(|after| (TemplatePart::Placeholder(name), after));
        }
    };
    let list = |item, separator| TemplatePart::List(ListPlaceholder { group, item, separator });
    if let Some(after) = rest.strip_prefix('}') {
        return Some((list("{link}", ","), after));
    }
    let rest = rest.strip_prefix('|')?;
    let mut depth = 0_usize;
    let mut bar = None;
    for (index, c) in rest.char_indices() {
        match (c, depth) {
            // A separator has no placeholders, so a bar before one is part of the item.
            ('{', 0) if rest[index + 1..].trim_start_matches(is_word_char).starts_with('}') => {
                depth += 1;
                bar = None;
            }
            ('{', _) => depth += 1,
            ('|', 0) => bar = bar.or(Some(index)),
            ('}', 0) => {
                let separator = bar.map_or(",", |bar| &rest[bar + 1..index]);
                return Some((list(&rest[..bar.unwrap_or(index)], separator), &rest[index + 1..]));
            }
            ('}', _) => depth -= 1,
            _ => {}
        }
    }
    Some((TemplatePart::Unclosed(text), ""))
}
