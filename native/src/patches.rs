//! Patches to the state tree's stored rows. `storage/patches.py` describes the format and has the reference functions.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

const CELL: usize = 32;
const PATCHED_MAX: usize = 2_048 * CELL;

fn push_splice(patch: &mut Vec<u8>, place: usize, removed: usize, inserted: &[[u8; CELL]]) {
    patch.extend([place, removed, inserted.len()].iter().flat_map(|number| (*number as u16).to_be_bytes()));
    patch.extend(inserted.as_flattened());
}

/// Returns a patch that turns `old` into `new`, or `None` if either is too long or not a whole number of cells.
#[pyfunction]
pub fn patch_between(old: &[u8], new: &[u8]) -> Option<Vec<u8>> {
    if old.len().max(new.len()) > PATCHED_MAX {
        return None;
    }
    let ((old, []), (new, [])) = (old.as_chunks::<CELL>(), new.as_chunks::<CELL>()) else { return None };
    let same = old.iter().zip(new).take_while(|(old, new)| old == new).count();
    let (removed, inserted) = (old.len().saturating_sub(new.len()), new.len().saturating_sub(old.len()));
    let mut patch = Vec::new();
    if removed != inserted {
        push_splice(&mut patch, same, removed, &new[same..same + inserted]);
    }
    for (place, cell) in (same + inserted..).zip(&old[same + removed..]) {
        if *cell != new[place] {
            push_splice(&mut patch, place, 1, &new[place..=place]);
        }
    }
    Some(patch)
}

/// Returns the row with the patch applied. Like a slice in Python, a splice stops at the end of the row.
#[pyfunction]
pub fn apply_patch(mut patch: &[u8], row: &[u8]) -> PyResult<Vec<u8>> {
    let truncated = || PyValueError::new_err("the patch is truncated");
    let mut row = row.to_vec();
    while !patch.is_empty() {
        let head = patch.split_off(..6).ok_or_else(truncated)?;
        let [start, removed, inserted] =
            [0, 2, 4].map(|at| CELL * usize::from(u16::from_be_bytes([head[at], head[at + 1]])));
        let cells = patch.split_off(..inserted).ok_or_else(truncated)?;
        row.splice(start.min(row.len())..(start + removed).min(row.len()), cells.iter().copied());
    }
    Ok(row)
}
