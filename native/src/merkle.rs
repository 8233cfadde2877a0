//! SHA-256 of many items at once, and Merkle roots. `primitives/merkle.py` has the reference for each function.

use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyBytes;
use sha2::{Digest, Sha256};

use crate::gil::release_if_many;

/// Returns SHA-256(prefix ‖ item) for each item.
#[pyfunction]
pub fn hash_each<'py>(py: Python<'py>, prefix: &[u8], items: Vec<PyBackedBytes>) -> Vec<Bound<'py, PyBytes>> {
    let hashes: Vec<_> = release_if_many(py, items.len(), || {
        items.iter().map(|item| Sha256::new_with_prefix(prefix).chain_update(item).finalize()).collect()
    });
    hashes.iter().map(|hash| PyBytes::new(py, hash)).collect()
}

/// Returns the root over leaf hashes (RFC 9162 2.1.1).
#[pyfunction]
pub fn root_of_hashes(py: Python<'_>, leaves: Vec<PyBackedBytes>) -> Bound<'_, PyBytes> {
    match &leaves[..] {
        [] => PyBytes::new(py, &Sha256::digest([])),
        [only] => PyBytes::new(py, only),
        many => PyBytes::new(py, &release_if_many(py, many.len(), || node_hash(many))),
    }
}

/// Returns the root over two or more leaves.
fn node_hash(leaves: &[PyBackedBytes]) -> [u8; 32] {
    let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
    let mut hash = Sha256::new_with_prefix([1]);
    for side in [left, right] {
        match side {
            [leaf] => hash.update(leaf),
            _ => hash.update(node_hash(side)),
        }
    }
    hash.finalize().into()
}
