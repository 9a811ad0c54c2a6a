//! Arranges texts in rows, so that none overlaps another.

/// Minimum distance between two texts in a row.
const SPACING: f64 = 12.0;

/// The position up to which each row is occupied.
#[derive(Debug, Default)]
pub struct Rows {
    ends: Vec<f64>,
}

impl Rows {
    /// Returns the first row that is free from `x` on, or a new one.
    pub fn free(&self, x: f64) -> usize {
        self.ends
            .iter()
            .position(|end| *end + SPACING <= x)
            .unwrap_or(self.ends.len())
    }

    /// Occupies space in the first row that is free from `x` on, and returns the row.
    pub fn take(&mut self, x: f64, width: f64) -> usize {
        let row = self.free(x);
        if row == self.ends.len() {
            self.ends.push(0.0);
        }
        self.ends[row] = x + width;
        row
    }

    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns true if no row is taken.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_takes_first_row_with_room() {
        let mut rows = Rows::default();
        assert_eq!(rows.take(0.0, 100.0), 0);
        assert_eq!(rows.take(50.0, 100.0), 1);
        assert_eq!(rows.take(112.0, 10.0), 0);
        assert_eq!(rows.take(120.0, 10.0), 2, "both are taken there");
        assert_eq!((rows.free(200.0), rows.len()), (0, 3));
    }
}
