//! Batch verification of Ed25519 signatures. `primitives/signatures.py` defines the two verification rules, and gives
//! the same verdicts without this module.
//!
//! We call S·B - h·A - R the *rest* of a signature. The exact (cofactorless) rule requires the rest to be the identity.
//! The cofactored rule requires 8 times the rest to be the identity.

use std::collections::HashMap;
use std::sync::LazyLock;

use curve25519_dalek::constants::{ED25519_BASEPOINT_POINT, EIGHT_TORSION};
use curve25519_dalek::edwards::{CompressedEdwardsY, EdwardsPoint};
use curve25519_dalek::scalar::Scalar;
use curve25519_dalek::traits::{IsIdentity, VartimeMultiscalarMul};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use sha2::{Digest, Sha512};

/// If a batch of at most this size fails, its signatures are verified one by one.
const FEW: usize = 8;
/// The number of parts into which a larger batch is split if it fails.
const PARTS: usize = 8;

type Given = (PyBackedBytes, PyBackedBytes, PyBackedBytes);

/// The decoded values of a well-formed signature and its public key.
struct Check {
    key: [u8; 32],
    a: EdwardsPoint,
    r: EdwardsPoint,
    s: Scalar,
    h: Scalar,
}

/// The y coordinates of the points of small order. Comparing with them is cheaper than multiplying a point by 8.
static SMALL: LazyLock<[[u8; 32]; 8]> = LazyLock::new(|| EIGHT_TORSION.map(|point| y_of(point.compress().0)));

fn y_of(mut encoded: [u8; 32]) -> [u8; 32] {
    encoded[31] &= 0x7f;
    encoded
}

/// Decodes a point. Returns `None` if it is not canonically encoded, is not on the curve, or has small order.
fn point(bytes: &[u8; 32]) -> Option<EdwardsPoint> {
    // Ignoring the sign bit, reject the nineteen values that are not below 2^255 - 19.
    if bytes[0] >= 0xed && bytes[1..31].iter().all(|b| *b == 0xff) && bytes[31] & 0x7f == 0x7f {
        return None;
    }
    CompressedEdwardsY(*bytes).decompress().filter(|_| !SMALL.contains(&y_of(*bytes)))
}

impl Check {
    fn new((public, message, signature): &Given, keys: &mut HashMap<[u8; 32], Option<EdwardsPoint>>) -> Option<Self> {
        let key: [u8; 32] = public[..].try_into().ok()?;
        let signature: &[u8; 64] = signature[..].try_into().ok()?;
        let (r, s) = (signature.first_chunk()?, signature.last_chunk()?);
        let s = Option::<Scalar>::from(Scalar::from_canonical_bytes(*s))?;
        let a = (*keys.entry(key).or_insert_with(|| crate::keys::cached(&key, point)))?;
        let h = Sha512::new().chain_update(r).chain_update(key).chain_update(message).finalize();
        Some(Check { key, a, r: point(r)?, s, h: Scalar::from_bytes_mod_order_wide(&h.into()) })
    }

    fn rest(&self) -> EdwardsPoint {
        EdwardsPoint::vartime_double_scalar_mul_basepoint(&self.h, &-self.a, &self.s) - self.r
    }
}

/// Verifies a batch by summing all rests, each multiplied by a random 128-bit scalar. If all signatures are valid, 8
/// times the sum is the identity. Otherwise that happens with a probability of 2^-128.
fn hold_together(checks: &[&Check]) -> bool {
    let mut random = vec![[0u8; 16]; checks.len()];
    if getrandom::fill(random.as_flattened_mut()).is_err() {
        return false;
    }
    let mut base = Scalar::ZERO;
    let mut keys: HashMap<&[u8; 32], (Scalar, EdwardsPoint)> = HashMap::new();
    let mut terms = Vec::with_capacity(2 * checks.len() + 1);
    for (check, random) in checks.iter().zip(random) {
        let z = Scalar::from(u128::from_le_bytes(random));
        base -= z * check.s;
        keys.entry(&check.key).or_insert((Scalar::ZERO, check.a)).0 += z * check.h;
        terms.push((z, check.r));
    }
    terms.extend(keys.into_values());
    terms.push((base, ED25519_BASEPOINT_POINT));
    let (scalars, points): (Vec<_>, Vec<_>) = terms.into_iter().unzip();
    EdwardsPoint::vartime_multiscalar_mul(&scalars, &points).mul_by_cofactor().is_identity()
}

fn one_by_one(checks: &[&Check]) -> Vec<bool> {
    checks.iter().map(|check| check.rest().is_small_order()).collect()
}

/// Verifies the signatures as one batch, and in parts if that fails. After two failing parts in a row, batching is
/// likely to be wasted, so we verify one by one. This keeps the cost of mixed-in forgeries close to that of verifying
/// every signature separately.
fn judge(checks: &[&Check]) -> Vec<bool> {
    if checks.len() > 1 && hold_together(checks) {
        return vec![true; checks.len()];
    }
    if checks.len() <= FEW {
        return one_by_one(checks);
    }
    let mut found = Vec::with_capacity(checks.len());
    let mut bad_in_a_row = 0;
    for part in checks.chunks(checks.len().div_ceil(PARTS)) {
        let verdicts = if bad_in_a_row < 2 { judge(part) } else { one_by_one(part) };
        bad_in_a_row = if verdicts.contains(&false) { bad_in_a_row + 1 } else { 0 };
        found.extend(verdicts);
    }
    found
}

/// Returns whether each (public key, message, signature) is valid. Releases the GIL while it runs.
#[pyfunction]
pub fn judged(py: Python<'_>, given: Vec<Given>, is_exact: bool) -> Vec<bool> {
    py.detach(|| {
        let mut keys = HashMap::new();
        let checks: Vec<_> = given.iter().map(|one| Check::new(one, &mut keys)).collect();
        if is_exact {
            return checks.iter().map(|one| one.as_ref().is_some_and(|check| check.rest().is_identity())).collect();
        }
        let mut found = judge(&checks.iter().flatten().collect::<Vec<_>>()).into_iter();
        checks.iter().map(|one| one.is_some() && found.next() == Some(true)).collect()
    })
}
