//! Decides when a computation is long enough to run without the GIL.

use pyo3::marker::Ungil;
use pyo3::prelude::*;

/// Fewer items are hashed or parsed in less time than it takes to wake another thread.
const ITEMS_MIN: usize = 200;

/// Runs `work` on a number of small items, and releases the GIL meanwhile if there are many.
pub fn release_if_many<T: Ungil>(py: Python<'_>, items: usize, work: impl Ungil + FnOnce() -> T) -> T {
    if items < ITEMS_MIN { work() } else { py.detach(work) }
}
