//! The link from a page to the list that it belongs to.
//!
//! A page is often moved or sent without its list, and a browser cannot ask whether a file exists. So the link has a hash of
//! the list's directory, and `script/way-back.js` shows it only if it still leads there. A path would reveal too much.

use std::path::Path;

use itertools::Itertools as _;
use minijinja::{Value as TemplateValue, context};

use crate::index;

pub(crate) const SCRIPT: &str = include_str!("script/way-back.js");

/// Returns the link of the run or campaign in `dir`, if it is in a list. `results` is the file that it writes last.
///
/// A page that `is_reproducible` must be the same in every directory, so it gets no hash.
pub(crate) fn link(dir: &Path, results: &str, is_reproducible: bool) -> Option<TemplateValue> {
    let link_to = |text, levels, places: &[&Path]| link_to(text, levels, if is_reproducible { &[] } else { places });
    let dir = dir.canonicalize().ok()?;
    let campaign = dir
        .ancestors()
        .nth(3)
        .filter(|above| above.join("campaign.json").is_file());
    if let Some(campaign) = campaign {
        let text = if index::is_search(campaign) {
            "Search"
        } else {
            "Campaign"
        };
        return Some(link_to(text, 3, &[campaign, &campaign.with_file_name("latest")]));
    }

    // The list is written after the first page. A directory that the user has named is in none.
    let runs = dir.ancestors().nth(2)?;
    let is_new = !dir.join(results).exists() && index::timestamp(dir.file_name()?.to_str()?).is_some();
    (is_new || index::exists(runs)).then(|| link_to("All runs", 2, &[runs]))
}

fn link_to(text: &str, levels: usize, places: &[&Path]) -> TemplateValue {
    let mut hashes = places
        .iter()
        .map(|place| super::script_hash(&place.join("index.html").to_string_lossy()));
    context! {
        text,
        address => TemplateValue::from_safe_string(format!("./{}index.html", "../".repeat(levels))),
        places => TemplateValue::from_safe_string(hashes.join(" ")),
    }
}
