//! A cache of decoded public keys for `signatures.rs`. Decoding a key takes a square root, which costs a sixth of
//! verifying its signature in a batch. The verdicts are the same without the cache.

use std::collections::HashMap;
use std::sync::{LazyLock, Mutex};

use curve25519_dalek::edwards::EdwardsPoint;

/// The cache is cleared at this many keys, which take 6 MB. That covers the staff who are active at one time.
const KEYS_MAX: usize = 25_000;

static KNOWN: LazyLock<Mutex<HashMap<[u8; 32], EdwardsPoint>>> = LazyLock::new(Mutex::default);

/// Returns `decode(key)`, from the cache if possible. It never waits for a thread that is using the cache.
pub fn cached(key: &[u8; 32], decode: fn(&[u8; 32]) -> Option<EdwardsPoint>) -> Option<EdwardsPoint> {
    if let Some(point) = KNOWN.try_lock().ok().and_then(|known| known.get(key).copied()) {
        return Some(point);
    }
    let point = decode(key)?;
    if let Ok(mut known) = KNOWN.try_lock() {
        if known.len() >= KEYS_MAX {
            known.clear();
        }
        known.insert(*key, point);
    }
    Some(point)
}
