//! The inner nodes of the state tree. This is a faster `InnerNodes` of `state/tree.py`, with the same roots and records.

use std::collections::BTreeMap;
use std::ops::Range;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyBytes, PyDict};
use sha2::{Digest, Sha256};

use crate::gil::release_if_many;

type Hash = [u8; 32];
/// A key's hash with its new value's hash, or with `None` if the key is deleted.
type Change = (Hash, Option<Hash>);

const LEVELS: usize = 6;
const WIDTH: usize = 8;
const BUCKETS: usize = 1 << 18;
/// The number of nodes in one stored record.
const ROW: usize = 64;
/// The size in bytes of a key's hash followed by its value's hash.
const PAIR: usize = 64;
const DEPTH_MAX: usize = 9;
const SHAPE_KEY: &[u8] = b"\0tree";
const SHAPE_RECORD: &[u8] = b"d";

fn node_hash(children: &[Hash]) -> Hash {
    Sha256::new_with_prefix([1]).chain_update(children.as_flattened()).finalize().into()
}

/// Tells whether a bucket's record holds the hashes of children, rather than pairs.
fn is_node(record: &[u8]) -> bool {
    record.len() % PAIR != 0
}

fn bucket_hash(record: &[u8]) -> Hash {
    let prefix: &[u8] = if record.is_empty() || is_node(record) { &[] } else { &[0] };
    Sha256::new_with_prefix(prefix).chain_update(record).finalize().into()
}

/// Returns a key's position at a depth: three bits of its hash for each level.
fn position(key: &Hash, depth: usize) -> usize {
    u32::from_be_bytes([key[0], key[1], key[2], key[3]]) as usize >> (32 - 3 * depth)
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
fn record(read: &Bound<'_, PyAny>, key: impl AsRef<[u8]>) -> PyResult<Vec<u8>> {
    let found = read.call1((PyBytes::new(read.py(), key.as_ref()),))?;
    Ok(found.extract::<Option<&[u8]>>()?.map_or_else(Vec::new, <[u8]>::to_vec))
}

/// Sets or removes a pair of hashes in a sorted record.
fn change(record: &mut Vec<u8>, key: &Hash, value: Option<Hash>) {
    let (pairs, _) = record.as_chunks::<PAIR>();
    let place = PAIR * pairs.partition_point(|pair| pair[..32] < key[..]);
    let end = if record[place..].starts_with(key) { place + PAIR } else { place };
    record.splice(place..end, value.iter().flat_map(|value| key.iter().chain(value)).copied());
}

/// `TreeShape` of `state/tree_shape.py`.
#[derive(Clone, Copy)]
struct Shape {
    before: usize,
    depth: usize,
    done: usize,
}

impl Shape {
    fn parse(data: &[u8]) -> PyResult<Self> {
        let (before, depth, done) = match *data {
            [] => (LEVELS, LEVELS, BUCKETS),
            [before, depth, a, b, c, d] => (before.into(), depth.into(), u32::from_be_bytes([a, b, c, d]) as usize),
            _ => return Err(PyValueError::new_err("the shape of the state tree has the wrong length")),
        };
        if before < LEVELS || depth < before || depth > DEPTH_MAX || done > BUCKETS {
            return Err(PyValueError::new_err("the shape of the state tree is out of range"));
        }
        Ok(Self { before, depth, done })
    }

    fn depth_of(self, bucket: usize) -> usize {
        if bucket < self.done { self.depth } else { self.before }
    }

    /// Returns the ranges of buckets that have a different depth in the other shape.
    fn differences(self, other: Self) -> impl Iterator<Item = Range<usize>> {
        let (low, high) = (self.done.min(other.done), self.done.max(other.done));
        let spans = [0..low, low..high, high..BUCKETS];
        spans.into_iter().filter(move |span| self.depth_of(span.start) != other.depth_of(span.start))
    }
}

/// `BucketWriter` of `state/buckets.py`.
struct BucketWriter<'a, 'py> {
    read: &'a Bound<'py, PyAny>,
    depth: usize,
    /// The hash of a missing record.
    empty: Hash,
    writes: Vec<(Vec<u8>, Vec<u8>)>,
}

impl BucketWriter<'_, '_> {
    /// Applies changes to a bucket that is stored at a lower depth, and returns its new hash.
    fn deepen(&mut self, key: Vec<u8>, changes: &[Change]) -> PyResult<Hash> {
        let mut pairs = BTreeMap::new();
        self.collect(&key, &mut pairs)?;
        pairs.extend(changes.iter().copied());
        self.write(key, LEVELS, Vec::new(), &Vec::from_iter(pairs))
    }

    /// Adds the pairs in and below a record to `pairs`.
    fn collect(&self, key: &[u8], pairs: &mut BTreeMap<Hash, Option<Hash>>) -> PyResult<()> {
        let stored = record(self.read, key)?;
        if !is_node(&stored) {
            pairs.extend(stored.as_chunks::<32>().0.chunks(2).map(|pair| (pair[0], Some(pair[1]))));
            return Ok(());
        }
        for (place, hash) in self.children(&stored).iter().enumerate() {
            if *hash != self.empty {
                self.collect(&[key, &[place as u8]].concat(), pairs)?;
            }
        }
        Ok(())
    }

    fn children(&self, node: &[u8]) -> [Hash; WIDTH] {
        let hashes = node.get(1..).unwrap_or_default().as_chunks().0;
        std::array::from_fn(|place| *hashes.get(place).unwrap_or(&self.empty))
    }

    /// Applies ascending changes to a record at `depth` and to those below it, and returns its new hash.
    fn write(&mut self, key: Vec<u8>, depth: usize, mut stored: Vec<u8>, changes: &[Change]) -> PyResult<Hash> {
        if depth == self.depth {
            changes.iter().for_each(|(key, value)| change(&mut stored, key, *value));
        } else {
            let mut children = self.children(&stored);
            for own in changes.chunk_by(|one, other| position(&one.0, depth + 1) == position(&other.0, depth + 1)) {
                let place = position(&own[0].0, depth + 1) % WIDTH;
                let child = [&key[..], &[place as u8]].concat();
                let below = if children[place] == self.empty { Vec::new() } else { record(self.read, &child)? };
                children[place] = self.write(child, depth + 1, below, own)?;
            }
            stored =
                if children == [self.empty; WIDTH] { Vec::new() } else { [&[1], children.as_flattened()].concat() };
        }
        let hash = bucket_hash(&stored);
        self.writes.push((key, stored));
        Ok(hash)
    }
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
        let rows = noted.bind(py).iter().map(|(key, value)| Ok((key.extract()?, value.extract()?)));
        let rows = rows.collect::<PyResult<Vec<_>>>()?;
        let pairs = release_if_many(py, rows.len(), || self.hash_rows(&rows));
        let writes = PyDict::new(py);
        let before = Shape::parse(&record(read, SHAPE_RECORD)?)?;
        let mut shape = before;
        if let Some(value) = noted.bind(py).get_item(PyBytes::new(py, SHAPE_KEY))? {
            shape = Shape::parse(value.extract::<Option<&[u8]>>()?.unwrap_or_default())?;
            writes.set_item(PyBytes::new(py, SHAPE_RECORD), value)?;
        }
        let groups = pairs.chunk_by(|one, other| position(&one.0, LEVELS) == position(&other.0, LEVELS));
        let mut buckets: BTreeMap<_, _> = groups.map(|changes| (position(&changes[0].0, LEVELS), changes)).collect();
        for bucket in shape.differences(before).flatten() {
            if self.hashes[1][bucket / WIDTH] != self.empty[1] {
                buckets.entry(bucket).or_default();
            }
        }
        let mut changed = Vec::new();
        for (bucket, changes) in buckets {
            self.learn_eight(read, bucket / WIDTH)?;
            let (key, depth) = (bucket_key(bucket), shape.depth_of(bucket));
            let mut writer = BucketWriter { read, depth, empty: self.empty[0], writes: Vec::new() };
            let hash = if depth == before.depth_of(bucket) {
                let stored = if self.hashes[0][bucket] == self.empty[0] { Vec::new() } else { record(read, key)? };
                writer.write(key.into(), LEVELS, stored, changes)?
            } else {
                writer.deepen(key.into(), changes)?
            };
            if self.put(0, bucket, hash) {
                changed.push(bucket);
                for (key, record) in writer.writes {
                    writes.set_item(PyBytes::new(py, &key), (!record.is_empty()).then(|| PyBytes::new(py, &record)))?;
                }
            }
        }
        for level in 1..LEVELS {
            changed = release_if_many(py, changed.len(), || self.rise(level, &changed));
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

    /// Hashes state keys and their new values, and sorts them by the key's hash.
    fn hash_rows(&self, rows: &[(PyBackedBytes, Option<PyBackedBytes>)]) -> Vec<Change> {
        let mut changes = Vec::from_iter(rows.iter().map(|(key, value)| {
            let key = Sha256::new_with_prefix(&self.key_prefix).chain_update(key).finalize();
            (key.into(), value.as_ref().map(|value| Sha256::digest(value).into()))
        }));
        changes.sort_unstable();
        changes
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
