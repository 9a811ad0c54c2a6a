//! A property with its assessment. The output layer renders it as a [`Property`].

use std::ops::Range;

use serde::{Deserialize, Serialize};
use tribunal_history::{Outcome, Property, PropertyClass};

use super::assessment::{Conclusion, Violation};
use super::{Assessment, Cause, Excuse, Gap, Note};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assessed {
    id: String,
    title: Note,
    class: PropertyClass,
    assessment: Assessment,
}

/// What a file has to keep of an [`Assessed`] beside its rendered [`Property`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredAssessment {
    id: String,
    result: Conclusion,
    /// The note of a gap, whose rendered detail also has the remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reason: Option<Note>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    brief: Option<Note>,
}

impl Assessed {
    pub(super) fn new(id: &str, title: &str, class: PropertyClass, assessment: Assessment) -> Self {
        Self {
            id: id.to_owned(),
            title: title.into(),
            class,
            assessment,
        }
    }

    /// Combines rendered properties with what was stored about them. Returns `None` if the two do not belong together.
    pub fn restore(rows: &[Property], stored: Vec<StoredAssessment>) -> Option<Vec<Self>> {
        let restore = |(row, stored): (&Property, StoredAssessment)| {
            let assessment = Assessment {
                conclusion: stored.result,
                note: stored.reason.unwrap_or_else(|| Note::from(&row.detail)),
                brief: stored.brief,
            };
            let property = Self::new(&stored.id, &row.title, row.class, assessment);
            (property.id == row.id && property.verdict() == row.verdict).then_some(property)
        };
        (rows.len() == stored.len()).then(|| rows.iter().zip(stored).map(restore).collect())?
    }

    pub fn to_stored(&self) -> StoredAssessment {
        StoredAssessment {
            id: self.id.clone(),
            result: self.assessment.conclusion.clone(),
            reason: self.gap().map(|_| self.note().clone()),
            brief: self.assessment.brief.clone(),
        }
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    pub(crate) fn title(&self) -> &Note {
        &self.title
    }

    pub fn class(&self) -> PropertyClass {
        self.class
    }

    pub fn verdict(&self) -> Outcome {
        match &self.assessment.conclusion {
            Conclusion::Held { .. } => Outcome::Pass,
            Conclusion::Violated(_) => Outcome::Fail,
            Conclusion::Undecided => Outcome::Unknown,
            Conclusion::Error => Outcome::Error,
            Conclusion::Untested(gap) => match (gap.is_required, gap.excuse) {
                (true, None) => Outcome::Fail,
                (true, Some(Excuse::Undecided)) => Outcome::Unknown,
                _ => Outcome::Vacuous,
            },
        }
    }

    pub fn witnesses(&self) -> u64 {
        self.assessment.witnesses()
    }

    /// Returns true for a violation or an error. A gap is no failure of the system, and other runs may make up for it.
    pub fn is_failure(&self) -> bool {
        matches!(self.assessment.conclusion, Conclusion::Violated(_) | Conclusion::Error)
    }

    pub fn gap(&self) -> Option<&Gap> {
        match &self.assessment.conclusion {
            Conclusion::Untested(gap) => Some(gap),
            _ => None,
        }
    }

    pub(crate) fn promise(&self) -> Option<&str> {
        self.violation()?.promise.as_deref()
    }

    pub fn causes(&self) -> &[Cause] {
        self.violation().map_or(&[], |violation| &violation.causes)
    }

    pub fn quote(&self) -> Option<&str> {
        self.violation()?.quote.as_deref()
    }

    /// Returns the time in which a violation of a time limit was shown.
    pub(crate) fn span_ns(&self) -> Option<Range<u64>> {
        self.violation()?.span_ns.clone()
    }

    pub(crate) fn set_span_ns(&mut self, span_ns: Range<u64>) {
        if let Conclusion::Violated(violation) = &mut self.assessment.conclusion {
            violation.span_ns = Some(span_ns);
        }
    }

    pub fn note(&self) -> &Note {
        &self.assessment.note
    }

    pub fn brief(&self) -> Option<&Note> {
        self.assessment.brief.as_ref()
    }

    /// Returns a gap for the same reason and with the same remedy, under another property.
    pub fn to_gap(&self) -> Assessment {
        let gap = Assessment::untested(self.note());
        match self.gap().and_then(Gap::remedy) {
            Some(remedy) => gap.with_remedy(remedy),
            None => gap,
        }
    }

    pub fn set_id(&mut self, id: &str) {
        id.clone_into(&mut self.id);
    }

    pub fn set_title(&mut self, title: impl Into<Note>) {
        self.title = title.into();
    }

    pub(crate) fn add_to_note(&mut self, more: impl Into<Note>) {
        self.assessment.note = self.note().then(more);
    }

    /// Changes the assessment, with a method of [`Assessment`].
    pub fn amend(&mut self, change: impl FnOnce(Assessment) -> Assessment) {
        self.assessment = change(self.assessment.clone());
    }

    pub fn set_causes(&mut self, causes: Vec<Cause>) {
        if let Conclusion::Violated(violation) = &mut self.assessment.conclusion {
            violation.causes = causes;
        }
    }

    /// Withdraws a violation, for a reason that continues its note.
    pub(crate) fn make_undecided(&mut self, reason: impl Into<Note>) {
        self.assessment = Assessment::undecided(self.note().then(reason));
    }

    /// Keeps a gap from deciding the outcome.
    pub(crate) fn excuse(&mut self, excuse: Excuse) {
        if let Conclusion::Untested(gap) = &mut self.assessment.conclusion {
            gap.excuse = Some(excuse);
        }
    }

    pub fn mark_allowable(&mut self) {
        if let Conclusion::Untested(gap) = &mut self.assessment.conclusion {
            gap.is_allowable = true;
        }
    }

    /// Returns the property as it counts among other runs, where the failure that ended its run may be accepted.
    pub(super) fn without_early_end(&self) -> Self {
        let mut property = self.clone();
        if let Conclusion::Untested(gap) = &mut property.assessment.conclusion
            && gap.excuse.take_if(|excuse| *excuse == Excuse::EndedEarly).is_some()
        {
            property.assessment.note = Note::from("a failure ended the run early: ").then(self.note());
        }
        property
    }

    /// Replaces each note. The output layer does that to give the nodes their names.
    pub(crate) fn reword(&mut self, reword: impl Fn(&Note) -> Note) {
        let Assessment {
            conclusion,
            note,
            brief,
        } = &mut self.assessment;
        let remedy = match conclusion {
            Conclusion::Untested(gap) => gap.remedy.as_mut(),
            _ => None,
        };
        for note in [Some(note), brief.as_mut(), remedy].into_iter().flatten() {
            *note = reword(note);
        }
    }

    fn violation(&self) -> Option<&Violation> {
        match &self.assessment.conclusion {
            Conclusion::Violated(violation) => Some(violation),
            _ => None,
        }
    }
}

/// Takes over a row of a report, which has no number of witnesses.
impl From<&Property> for Assessed {
    fn from(row: &Property) -> Self {
        Assessment::from_external_verdict(row.verdict, 1, row.detail.clone())
            .into_property(&row.id, &row.title, row.class)
    }
}

impl From<Property> for Assessed {
    fn from(row: Property) -> Self {
        Self::from(&row)
    }
}
