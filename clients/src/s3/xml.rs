//! The few parts of S3's XML responses that the client reads.

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;

/// Returns the content of each element with this name, at any depth, or `None` if the text is malformed.
pub(super) fn element_contents(xml: &str, name: &str) -> Option<Vec<String>> {
    let mut reader = Reader::from_str(xml);
    let mut found = Vec::new();
    let mut depth = 0_usize;
    loop {
        match reader.read_event().ok()? {
            Event::Start(start) if start.local_name().as_ref() == name => {
                found.push(reader.read_text(start.name()).ok()?.into_inner().into_owned());
            }
            Event::Start(_) => depth += 1,
            Event::End(_) => depth = depth.checked_sub(1)?,
            // A listing that ends early must not pass for a short one.
            Event::Eof => return (depth == 0).then_some(found),
            _ => {}
        }
    }
}

/// Returns the text of the first element with this name.
pub(super) fn first_element_text(xml: &str, name: &str) -> Option<String> {
    Some(unescape(element_contents(xml, name)?.first()?).ok()?.into_owned())
}
