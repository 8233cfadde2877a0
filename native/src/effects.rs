//! Builds a block's receipts and the leaves of its effects tree. `chain/receipt.py` has the reference, `_block_results`.

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyInt, PyList, PyTuple};
use sha2::{Digest, Sha256};

use crate::gil::release_if_many;

type Hash = [u8; 32];
/// For each outcome, the hash of its events and the leaf hash of its receipt.
type Hashes = Vec<(Hash, Hash)>;
type Write<'a> = (&'a [u8], Option<&'a [u8]>);
/// A transaction's id, code and events, as Python objects.
type Given<'py> = (Bound<'py, PyAny>, Bound<'py, PyAny>, Bound<'py, PyAny>);
/// The Python classes `Executed` and `ChainReceipt`.
type Classes<'py> = (Bound<'py, PyAny>, Bound<'py, PyAny>);
/// The receipts and the leaf hashes.
type Results<'py> = (Vec<Bound<'py, PyAny>>, Bound<'py, PyList>);

/// Writes values in their canonical MessagePack encoding.
struct Encoder(Vec<u8>);

impl Encoder {
    fn new(prefix: &[u8]) -> Self {
        let mut data = Vec::with_capacity(256);
        data.extend(prefix);
        Self(data)
    }

    fn marked(&mut self, marker: u8, width: usize, number: u64) {
        self.0.extend([marker]);
        self.0.extend(&number.to_be_bytes()[8 - width..]);
    }

    fn number(&mut self, number: u64) {
        match number {
            ..0x80 => self.0.extend([number as u8]),
            0x80..0x100 => self.marked(0xcc, 1, number),
            0x100..0x1_0000 => self.marked(0xcd, 2, number),
            0x1_0000..0x1_0000_0000 => self.marked(0xce, 4, number),
            _ => self.marked(0xcf, 8, number),
        }
    }

    fn array(&mut self, length: usize) {
        match length {
            ..0x10 => self.0.extend([0x90 + length as u8]),
            0x10..0x1_0000 => self.marked(0xdc, 2, length as u64),
            _ => self.marked(0xdd, 4, length as u64),
        }
    }

    fn bytes(&mut self, bytes: &[u8]) {
        match bytes.len() as u64 {
            length @ ..0x100 => self.marked(0xc4, 1, length),
            length @ 0x100..0x1_0000 => self.marked(0xc5, 2, length),
            length => self.marked(0xc6, 4, length),
        }
        self.0.extend(bytes);
    }

    fn nil(&mut self) {
        self.0.extend([0xc0]);
    }

    fn hash(self) -> Hash {
        Sha256::digest(self.0).into()
    }
}

struct Outcome<'a> {
    transaction: &'a [u8],
    code: u64,
    events: &'a [&'a [u8]],
}

impl Outcome<'_> {
    /// Returns the hash of the events, and the leaf hash of the receipt.
    fn hashes(&self, height: u64, index: u64) -> (Hash, Hash) {
        let mut events = Encoder::new(b"");
        events.array(self.events.len());
        self.events.iter().for_each(|event| events.bytes(event));
        let events = events.hash();
        let mut leaf = Encoder::new(b"\0r");
        leaf.array(5);
        leaf.number(height);
        leaf.number(index);
        leaf.bytes(self.transaction);
        leaf.number(self.code);
        leaf.bytes(&events);
        (events, leaf.hash())
    }
}

fn leaf_of_writes(mut writes: Vec<Write<'_>>) -> Vec<u8> {
    writes.sort_unstable_by_key(|(key, _)| *key);
    let mut leaf = Encoder::new(b"\0w");
    leaf.array(writes.len());
    for (key, value) in writes {
        leaf.array(2);
        leaf.bytes(key);
        match value {
            Some(value) => leaf.bytes(value),
            None => leaf.nil(),
        }
    }
    leaf.0
}

/// Hashes a long message with OpenSSL, which is twice as fast as `sha2` on a CPU without SHA instructions.
fn hash_long<'py>(py: Python<'py>, message: &[u8]) -> PyResult<Bound<'py, PyAny>> {
    py.import("hashlib")?.call_method1("sha256", (message,))?.call_method0("digest")
}

fn bytes_of<'a>(value: &'a Bound<'_, PyAny>) -> Option<&'a [u8]> {
    value.cast_exact::<PyBytes>().ok().map(|bytes| bytes.as_bytes())
}

fn write_of<'a>((key, value): &'a (Bound<'_, PyAny>, Bound<'_, PyAny>)) -> Option<Write<'a>> {
    Some((bytes_of(key)?, if value.is_none() { None } else { Some(bytes_of(value)?) }))
}

/// Returns the hashes of each outcome and the encoded leaf of the writes, or `None` if a value has an unusual type.
fn hash_all(height: u64, given: &[Given<'_>], writes: &Bound<'_, PyDict>) -> Option<(Hashes, Vec<u8>)> {
    let tuples = given.iter().map(|(_, _, events)| events.cast_exact::<PyTuple>().ok()).collect::<Option<Vec<_>>>()?;
    let events: Vec<_> = tuples.iter().flat_map(|tuple| tuple.iter()).collect();
    let events = events.iter().map(bytes_of).collect::<Option<Vec<_>>>()?;
    let mut rest = &events[..];
    let outcomes = given.iter().zip(tuples).map(|((transaction, code, _), tuple)| {
        let code = code.cast_exact::<PyInt>().ok()?.extract().ok()?;
        Some(Outcome { transaction: bytes_of(transaction)?, code, events: rest.split_off(..tuple.len())? })
    });
    let outcomes = outcomes.collect::<Option<Vec<_>>>()?;
    let rows: Vec<_> = writes.iter().collect();
    let rows = rows.iter().map(write_of).collect::<Option<Vec<_>>>()?;
    Some(release_if_many(writes.py(), outcomes.len() + rows.len(), || {
        (outcomes.iter().zip(0..).map(|(one, index)| one.hashes(height, index)).collect(), leaf_of_writes(rows))
    }))
}

/// Returns the receipts for each (transaction, code, events), and the leaf hashes of the effects tree.
///
/// A contract may return other types than bytes, which the reference encodes in its own way. The result is then `None`.
#[pyfunction]
pub fn block_results<'py>(
    height: Bound<'py, PyInt>,
    outcomes: Vec<Given<'py>>,
    writes: Bound<'py, PyDict>,
    classes: Classes<'py>,
) -> PyResult<Option<Results<'py>>> {
    let Some((hashes, last_leaf)) = hash_all(height.extract()?, &outcomes, &writes) else { return Ok(None) };
    let (executed, receipt) = classes;
    let leaves = PyList::new(writes.py(), hashes.iter().map(|(_, leaf)| &leaf[..]))?;
    if !writes.is_empty() {
        leaves.append(hash_long(writes.py(), &last_leaf)?)?;
    }
    let receipts = outcomes.into_iter().zip(&hashes).enumerate().map(|(index, ((id, code, events), (hash, _)))| {
        executed.call1((receipt.call1((&height, index, id, code, &hash[..]))?, events))
    });
    Ok(Some((receipts.collect::<PyResult<_>>()?, leaves)))
}
