//! The propositional half of the search: choices, their consequences, and the clauses that are learned from conflicts
//! (conflict-driven clause learning; Marques-Silva and Sakallah 1999).

use std::mem;

/// One of the two values of a variable: `2 * variable`, or one more. `literal ^ 1` is the other value.
pub(super) type Literal = u32;

/// The index of a clause.
pub(super) type ClauseId = u32;

/// The reason of a literal that was chosen freely.
const DECISION: ClauseId = u32::MAX;

/// At least one of these literals holds.
struct Clause {
    /// The first two are watched.
    literals: Vec<Literal>,
    /// The clauses that it was derived from; none if it was given.
    premises: Vec<ClauseId>,
}

#[derive(Clone, Copy)]
struct Assignment {
    literal: Literal,
    /// The number of decisions that were in force when it was made.
    level: u32,
    reason: ClauseId,
}

/// Clauses and a partial assignment.
#[derive(Default)]
pub(super) struct Clauses {
    clauses: Vec<Clause>,
    assignments: Vec<Option<Assignment>>,
    /// By literal: the clauses to visit when it becomes false.
    watchers: Vec<Vec<ClauseId>>,
    /// The literals that hold, in the order in which they were assigned.
    pub trail: Vec<Literal>,
    /// The position of each decision in the trail.
    decisions: Vec<usize>,
    /// By variable: the last clause whose derivation met it.
    met: Vec<ClauseId>,
    /// The number of clauses visited.
    pub steps: u64,
    /// The approximate size of the clauses.
    pub bytes: u64,
}

impl Clauses {
    /// Adds a variable, and returns its first literal.
    pub(super) fn add_variable(&mut self) -> Literal {
        self.assignments.push(None);
        self.met.push(DECISION);
        self.watchers.extend([Vec::new(), Vec::new()]);
        self.watchers.len() as Literal - 2
    }

    /// Assumes a literal whose variable has no value.
    pub(super) fn assume_literal(&mut self, literal: Literal) {
        self.decisions.push(self.trail.len());
        self.assign(literal, DECISION);
    }

    /// Adds a clause whose literals are all false. It is only kept as a premise of what [`Self::learn_from_conflict`] derives.
    pub(super) fn add_conflict_clause(&mut self, literals: Vec<Literal>) -> ClauseId {
        self.push_clause(literals, Vec::new())
    }

    /// Assigns the literals that the clauses require now that `literal` holds. Returns a clause that is false, if any.
    pub(super) fn propagate(&mut self, literal: Literal) -> Option<ClauseId> {
        let falsified = literal ^ 1;
        let mut watchers = mem::take(&mut self.watchers[falsified as usize]);
        let mut conflict = None;
        self.steps += watchers.len() as u64;
        watchers.retain(|&id| {
            let literals = &mut self.clauses[id as usize].literals;
            if literals[0] == falsified {
                literals.swap(0, 1);
            }
            let value = |literal: Literal| Some(self.assignments[literal as usize / 2]?.literal == literal);
            let other = literals[0];
            if conflict.is_some() || value(other) == Some(true) {
                return true;
            }

            if let Some(at) = (2..literals.len()).find(|at| value(literals[*at]) != Some(false)) {
                literals.swap(1, at);
                self.watchers[literals[1] as usize].push(id);
                return false;
            }

            match value(other) {
                None => self.assign(other, id),
                Some(_) => conflict = Some(id),
            }
            true
        });
        self.watchers[falsified as usize] = watchers;
        conflict
    }

    /// Learns from a false clause, undoes the decisions that led to it, and assigns the literal that now follows.
    /// Returns the literals that were undone; `None` if the conflict depends on no decision.
    pub(super) fn learn_from_conflict(&mut self, conflict: ClauseId) -> Option<Vec<Literal>> {
        let level = self.decisions.len() as u32;
        let id = self.clauses.len() as ClauseId;
        if level == 0 {
            return None;
        }

        // Replaces literals of the last decision's level by their reasons, newest first, until only one is left.
        let mut literals = Vec::new();
        let mut premises = Vec::new();
        let mut reason = conflict;
        let mut at = self.trail.len();
        let mut unresolved = 0;
        let implied = loop {
            premises.push(reason);
            for &literal in &self.clauses[reason as usize].literals {
                if mem::replace(&mut self.met[literal as usize / 2], id) != id {
                    match self.assignment(literal).level {
                        0 => {}
                        same if same == level => unresolved += 1,
                        _ => literals.push(literal),
                    }
                }
            }

            let is_met = |literal: &Literal| self.met[*literal as usize / 2] == id;
            let newest = self.trail[..at].iter().rposition(is_met);
            at = newest.expect("a conflict involves the last decision");
            unresolved -= 1;
            if unresolved == 0 {
                break self.trail[at] ^ 1;
            }
            reason = self.assignment(self.trail[at]).reason;
        };

        // The two literals that are undone first must be the watched ones.
        literals.sort_unstable_by_key(|literal| std::cmp::Reverse(self.assignment(*literal).level));
        let backjump_level = literals.first().map_or(0, |literal| self.assignment(*literal).level) as usize;
        literals.insert(0, implied);
        if let [first, second, ..] = literals[..] {
            self.watchers[first as usize].push(id);
            self.watchers[second as usize].push(id);
        }
        self.push_clause(literals, premises);

        // Return to the highest level among the other literals. They are all false there, which forces `implied`.
        let undone = self.trail.split_off(self.decisions[backjump_level]);
        self.decisions.truncate(backjump_level);
        for literal in &undone {
            self.assignments[*literal as usize / 2] = None;
        }
        self.assign(implied, id);
        Some(undone)
    }

    /// Returns the clauses that a final conflict was derived from, including itself.
    pub(super) fn premises(&self, conflict: ClauseId) -> Vec<ClauseId> {
        let mut found = Vec::new();
        let mut is_found = vec![false; self.clauses.len()];
        let mut open = vec![conflict];
        while let Some(id) = open.pop() {
            if mem::replace(&mut is_found[id as usize], true) {
                continue;
            }
            found.push(id);
            let clause = &self.clauses[id as usize];
            // Learned clauses omit literals that are false without any decision, so their reasons count too.
            let reason = |literal: &Literal| {
                let assignment = self.assignments[*literal as usize / 2]?;
                (assignment.literal != *literal).then_some(assignment.reason)
            };
            open.extend(clause.literals.iter().filter_map(reason));
            open.extend(&clause.premises);
        }
        found
    }

    fn push_clause(&mut self, literals: Vec<Literal>, premises: Vec<ClauseId>) -> ClauseId {
        let numbers = (literals.len() + premises.len()) as u64;
        self.steps += numbers;
        self.bytes += size_of::<Clause>() as u64 + 4 * numbers;
        self.clauses.push(Clause { literals, premises });
        self.clauses.len() as ClauseId - 1
    }

    fn assign(&mut self, literal: Literal, reason: ClauseId) {
        let level = self.decisions.len() as u32;
        self.assignments[literal as usize / 2] = Some(Assignment { literal, level, reason });
        self.trail.push(literal);
    }

    fn assignment(&self, literal: Literal) -> Assignment {
        self.assignments[literal as usize / 2].expect("the literals of a conflict are assigned")
    }
}
