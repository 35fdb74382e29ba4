//! The cells that cost the nodes more than in the baseline on purpose.

/// A cell's name, the factor by which its CPU time per grant has risen, and the reason. The factor
/// multiplies the limit of the third law.
type Allowance = (&'static str, f64, &'static str);

const ALLOWANCES: &[Allowance] = &[];

/// Returns the factor and the reason for the cell `name`, if it is listed.
pub fn find(name: &str) -> Option<(f64, &'static str)> {
    let (_, factor, reason) = ALLOWANCES.iter().find(|(cell, ..)| *cell == name)?;
    Some((*factor, reason))
}
