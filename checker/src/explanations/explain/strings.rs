//! Explains violations of strings that are written and appended to.
//!
//! An append does not name the string that results from it, so the origin of a whole string is unknown. But a string
//! can be split into the parts that were added, which shows foreign and missing ones.

use super::ErasedCase;
use super::patterns::AnomalyPattern;
use crate::explanations::tokens::StringTokens;
use crate::spec::Class;
use crate::spec::erased::Entry;

/// Returns the story if a read has a part that no one added, or lacks one.
pub(crate) fn classify_string_anomaly(case: &ErasedCase<'_>) -> Option<AnomalyPattern> {
    let mut reads: Vec<(&Entry, String)> = case.minimal.entries.iter().filter_map(as_successful_read).collect();
    reads.sort_by_key(|(entry, _)| std::cmp::Reverse(entry.end));
    let phantom = reads.iter().find_map(|(entry, _)| find_phantom_token(case, entry));
    phantom.or_else(|| {
        reads
            .iter()
            .find_map(|(entry, text)| find_missing_token(case, entry, text))
    })
}

/// Returns the entry with its result if it is a read that succeeded.
fn as_successful_read(entry: &Entry) -> Option<(&Entry, String)> {
    Some((entry, entry.class().into_read_string().filter(|_| entry.is_required())?))
}

/// Finds a part of what `observer` read that no one had requested to add by its end, or only with a definite failure.
pub(crate) fn find_phantom_token(case: &ErasedCase<'_>, observer: &Entry) -> Option<AnomalyPattern> {
    let whole = || case.partition.entries.iter().copied();
    let (_, observed) = whole()
        .find(|entry| entry.id == observer.id)
        .and_then(as_successful_read)?;
    let tokens = StringTokens::from_entries(whole().filter(|entry| Some(entry.call) < observer.end))?;
    let rest = Some(tokens.split(&observed).1).filter(|rest| !rest.is_empty())?;
    let begins_rest = |entry: &Entry| {
        entry
            .class()
            .into_written_string()
            .is_some_and(|token| rest.starts_with(&token))
    };
    let appends_it = |entry: &Entry| matches!(entry.class(), Class::Grow(_)) && begins_rest(entry);
    let failed = case.find_failed_operation(observer, appends_it);
    let later = whole().find(|entry| begins_rest(entry));
    let token = failed
        .as_ref()
        .or(later)
        .and_then(|entry| entry.class().into_written_string());
    Some(AnomalyPattern::Phantom {
        observer: observer.id,
        value: token.as_deref().unwrap_or(rest).into(),
        observed: observed.into(),
        is_part: true,
        later: later.map(|entry| entry.id),
        failed: failed.map(|entry| entry.id),
    })
}

/// Finds a part that had been added or read before `observer` read the string without it.
fn find_missing_token(case: &ErasedCase<'_>, observer: &Entry, text: &str) -> Option<AnomalyPattern> {
    let entries = &case.minimal.entries;
    let tokens = StringTokens::from_entries(entries)?;
    let (there, _) = tokens.split(text);
    let added = tokens.append_only_tokens();
    let is_missing = |token: &str| !there.contains(&token);
    // A written part may have been replaced by the one that the string begins with.
    let is_replaced = |entry: &Entry| {
        let mut writes = entries.iter().filter(|other| matches!(other.class(), Class::Write(_)));
        writes.any(|other| {
            !other.precedes(entry)
                && other
                    .class()
                    .into_written_string()
                    .is_none_or(|token| text.starts_with(&token))
        })
    };
    let earlier = entries.iter().filter(|entry| entry.precedes(observer));
    let earlier = earlier.filter_map(
        |entry| match (entry.class().into_written_string(), as_successful_read(entry)) {
            (Some(token), _) if is_missing(&token) => {
                (added.contains(&token) || !is_replaced(entry)).then_some((entry, true, token))
            }
            (_, Some((_, seen))) => {
                let (seen, _) = tokens.split(&seen);
                let mut seen = seen.into_iter().filter(|token| is_missing(token));
                let token = seen.find(|token| added.iter().any(|added| added == token))?;
                Some((entry, false, token.to_owned()))
            }
            _ => None,
        },
    );
    // A write says more than a read, and the one that ended last is the closest.
    let (shown_by, _, token) = earlier.max_by_key(|(entry, is_put, _)| (*is_put, entry.end))?;
    Some(AnomalyPattern::Missing {
        observer: observer.id,
        shown_by: shown_by.id,
        is_lost: is_token_lost(case, observer, &token),
        token,
    })
}

/// Returns true if the string went on without the token. If no one read it again, a stale read claims less.
fn is_token_lost(case: &ErasedCase<'_>, observer: &Entry, token: &str) -> bool {
    let reads = || {
        case.partition
            .entries
            .iter()
            .filter_map(|entry| as_successful_read(entry))
    };
    let Some((_, observed)) = reads().find(|(entry, _)| entry.id == observer.id) else {
        return false;
    };
    let later = reads().filter(|(entry, text)| observer.precedes(entry) && text.starts_with(&observed));
    let later: Vec<String> = later.map(|(_, text)| text).collect();
    !later.is_empty() && !later.iter().any(|text| text.contains(token))
}
