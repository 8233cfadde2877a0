//! The inner nodes of the state tree. This is a faster `InnerNodes` of `state/tree.py`, with the same roots and records.

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};
use sha2::{Digest, Sha256};

type Hash = [u8; 32];

const LEVELS: usize = 6;
const WIDTH: usize = 8;
const BUCKETS: usize = 1 << 18;
/// The number of nodes in one stored record.
const ROW: usize = 64;
/// The size in bytes of a key's hash followed by its value's hash.
const PAIR: usize = 64;

fn node_hash(children: &[Hash]) -> Hash {
    Sha256::new_with_prefix([1]).chain_update(children.as_flattened()).finalize().into()
}

fn bucket_hash(record: &[u8]) -> Hash {
    if record.is_empty() { Sha256::digest([]) } else { Sha256::new_with_prefix([0]).chain_update(record).finalize() }
        .into()
}

/// Returns a key's bucket: the first 18 bits of its hash.
fn bucket_of(key: &Hash) -> usize {
    u32::from_be_bytes([0, key[0], key[1], key[2]]) as usize >> 6
}

/// Returns the distinct groups of `size` that contain these ascending numbers.
fn above(numbers: &[usize], size: usize) -> Vec<usize> {
    let mut groups: Vec<_> = numbers.iter().map(|number| number / size).collect();
    groups.dedup();
    groups
}

fn bucket_key(bucket: usize) -> [u8; 4] {
    let [.., a, b, c] = bucket.to_be_bytes();
    [b'b', a, b, c]
}

fn row_key(level: usize, row: usize) -> [u8; 4] {
    let [.., a, b] = row.to_be_bytes();
    [b'n', level as u8, a, b]
}

/// Reads a record of the stored tree. A missing record is empty.
fn record(read: &Bound<'_, PyAny>, key: [u8; 4]) -> PyResult<Vec<u8>> {
    let found = read.call1((PyBytes::new(read.py(), &key),))?;
    Ok(found.extract::<Option<&[u8]>>()?.map_or_else(Vec::new, <[u8]>::to_vec))
}

/// Sets or removes a pair of hashes in a sorted record.
fn change(record: &mut Vec<u8>, key: &Hash, value: Option<Hash>) {
    let (pairs, _) = record.as_chunks::<PAIR>();
    let place = PAIR * pairs.partition_point(|pair| pair[..32] < key[..]);
    let end = if record[place..].starts_with(key) { place + PAIR } else { place };
    record.splice(place..end, value.iter().flat_map(|value| key.iter().chain(value)).copied());
}

#[pyclass]
pub struct InnerNodes {
    key_prefix: Vec<u8>,
    /// The hashes of each level. Level 0 is the buckets.
    hashes: Vec<Vec<Hash>>,
    /// The hash of an empty subtree at each level.
    empty: Vec<Hash>,
    /// For each group of eight buckets, whether their hashes are known. They are not stored, but computed on demand.
    known: Vec<bool>,
    noted: Py<PyDict>,
}

#[pymethods]
impl InnerNodes {
    #[new]
    fn new(py: Python<'_>, read: &Bound<'_, PyAny>, key_prefix: Vec<u8>) -> PyResult<Self> {
        let mut empty = vec![bucket_hash(&[])];
        for level in 1..LEVELS {
            empty.push(node_hash(&[empty[level - 1]; WIDTH]));
        }
        let hashes = empty.iter().enumerate().map(|(level, hash)| vec![*hash; BUCKETS >> (3 * level)]).collect();
        let known = vec![true; BUCKETS / WIDTH];
        let mut nodes = Self { key_prefix, hashes, empty, known, noted: PyDict::new(py).unbind() };
        if !record(read, row_key(LEVELS - 1, 0))?.is_empty() {
            nodes.take(read)?;
        }
        Ok(nodes)
    }

    fn note(&self, py: Python<'_>, changes: &Bound<'_, PyAny>) -> PyResult<()> {
        self.noted.bind(py).update(changes.cast()?)
    }

    fn settle<'py>(
        &mut self,
        py: Python<'py>,
        read: &Bound<'py, PyAny>,
    ) -> PyResult<(Bound<'py, PyBytes>, Bound<'py, PyDict>)> {
        let noted = std::mem::replace(&mut self.noted, PyDict::new(py).unbind());
        let mut pairs = Vec::new();
        for (key, value) in noted.bind(py) {
            let key = Sha256::new_with_prefix(&self.key_prefix).chain_update(key.extract::<&[u8]>()?);
            let value = value.extract::<Option<&[u8]>>()?.map(|value| Sha256::digest(value).into());
            pairs.push((Hash::from(key.finalize()), value));
        }
        pairs.sort_unstable();
        let writes = PyDict::new(py);
        let mut changed = Vec::new();
        for pairs in pairs.chunk_by(|one, other| bucket_of(&one.0) == bucket_of(&other.0)) {
            let bucket = bucket_of(&pairs[0].0);
            self.learn_eight(read, bucket / WIDTH)?;
            let mut record = record(read, bucket_key(bucket))?;
            pairs.iter().for_each(|(key, value)| change(&mut record, key, *value));
            if self.put(0, bucket, bucket_hash(&record)) {
                changed.push(bucket);
                let record = (!record.is_empty()).then(|| PyBytes::new(py, &record));
                writes.set_item(PyBytes::new(py, &bucket_key(bucket)), record)?;
            }
        }
        for level in 1..LEVELS {
            changed = self.rise(level, &changed);
            if level % 2 == 1 {
                for row in above(&changed, ROW) {
                    let nodes = &self.hashes[level][ROW * row..][..ROW.min(BUCKETS >> (3 * level))];
                    let is_empty = nodes.iter().all(|hash| *hash == self.empty[level]);
                    let nodes = (!is_empty).then(|| PyBytes::new(py, nodes.as_flattened()));
                    writes.set_item(PyBytes::new(py, &row_key(level, row)), nodes)?;
                }
            }
        }
        Ok((PyBytes::new(py, &node_hash(&self.hashes[LEVELS - 1])), writes))
    }

    fn learn(&mut self, read: &Bound<'_, PyAny>) -> PyResult<()> {
        (0..BUCKETS / WIDTH).try_for_each(|parent| self.learn_eight(read, parent))
    }
}

impl InnerNodes {
    /// Loads level 1 from the store, and recomputes the levels above it.
    fn take(&mut self, read: &Bound<'_, PyAny>) -> PyResult<()> {
        let mut changed = Vec::new();
        for row in 0..BUCKETS / WIDTH / ROW {
            for (place, hash) in record(read, row_key(1, row))?.as_chunks().0.iter().enumerate() {
                if self.put(1, ROW * row + place, *hash) {
                    changed.push(ROW * row + place);
                    self.known[ROW * row + place] = false;
                }
            }
        }
        for level in 2..LEVELS {
            changed = self.rise(level, &changed);
        }
        Ok(())
    }

    /// Sets a hash, and returns whether it changed.
    fn put(&mut self, level: usize, index: usize, hash: Hash) -> bool {
        std::mem::replace(&mut self.hashes[level][index], hash) != hash
    }

    /// Rehashes the parents of the changed nodes in the level below, and returns the parents that changed.
    fn rise(&mut self, level: usize, below: &[usize]) -> Vec<usize> {
        let mut changed = above(below, WIDTH);
        changed.retain(|index| {
            let hash = node_hash(&self.hashes[level - 1][WIDTH * index..][..WIDTH]);
            self.put(level, *index, hash)
        });
        changed
    }

    fn learn_eight(&mut self, read: &Bound<'_, PyAny>, parent: usize) -> PyResult<()> {
        if !std::mem::replace(&mut self.known[parent], true) {
            for bucket in WIDTH * parent..WIDTH * (parent + 1) {
                self.hashes[0][bucket] = bucket_hash(&record(read, bucket_key(bucket))?);
            }
        }
        Ok(())
    }
}
