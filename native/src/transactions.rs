//! Parses many transactions at once. `parse` in `chain/transaction.py` is the reference, and words every refusal.

use std::collections::HashMap;

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyTuple};
use sha2::{Digest, Sha256};

use crate::gil::release_if_many;

const TAG: &str = "p2pl/tx/1";

/// Reads canonical MessagePack. Each method returns `None` unless the next value has its type and shortest encoding.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    fn literal(&mut self, expected: &[u8]) -> Option<()> {
        (self.take(expected.len())? == expected).then_some(())
    }

    /// Reads a big-endian number. One below `least` would have had a shorter encoding.
    fn number(&mut self, width: usize, least: u64) -> Option<u64> {
        let number = self.take(width)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
        (number >= least).then_some(number)
    }

    /// Reads a `U64` of `primitives/ids.py`, which has 63 bits.
    fn counter(&mut self) -> Option<u64> {
        match self.number(1, 0)? {
            small @ ..0x80 => Some(small),
            0xcc => self.number(1, 1 << 7),
            0xcd => self.number(2, 1 << 8),
            0xce => self.number(4, 1 << 16),
            0xcf => self.number(8, 1 << 32).filter(|number| *number < 1 << 63),
            _ => None,
        }
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = match self.number(1, 0)? {
            0xc4 => self.number(1, 0),
            0xc5 => self.number(2, 1 << 8),
            0xc6 => self.number(4, 1 << 16),
            _ => None,
        };
        self.take(length?.try_into().ok()?)
    }

    fn fixed(&mut self, length: usize) -> Option<&'a [u8]> {
        self.bytes().filter(|bytes| bytes.len() == length)
    }

    /// Reads an array of fewer than 65,536 byte strings that all have this length.
    fn array_of(&mut self, length: usize) -> Option<Vec<&'a [u8]>> {
        let count = match self.number(1, 0)? {
            short @ 0x90..0xa0 => short - 0x90,
            0xdc => self.number(2, 16)?,
            _ => return None,
        };
        (0..count).map(|_| self.fixed(length)).collect()
    }
}

struct Body<'a> {
    chain: &'a [u8],
    sender: &'a [u8],
    nonce: u64,
    expires_ms: u64,
    cosigners: Vec<&'a [u8]>,
    operations_hash: &'a [u8],
}

impl<'a> Body<'a> {
    fn parse(data: &'a [u8]) -> Option<Self> {
        let mut reader = Reader(data);
        reader.literal(&[0x97, 0xa0 + TAG.len() as u8])?; // Seven fields, of which the first is a string.
        reader.literal(TAG.as_bytes())?;
        let body = Self {
            chain: reader.fixed(32)?,
            sender: reader.fixed(32)?,
            nonce: reader.counter()?,
            expires_ms: reader.counter()?,
            cosigners: reader.array_of(32)?,
            operations_hash: reader.fixed(32)?,
        };
        reader.0.is_empty().then_some(body)
    }
}

struct Transaction<'a> {
    id: [u8; 32],
    body: Body<'a>,
    signatures: Vec<&'a [u8]>,
    signed: &'a [u8],
    operations: &'a [u8],
}

/// The Python classes `Transaction`, `Body` and `Envelope`.
type Classes<'py> = (Bound<'py, PyAny>, Bound<'py, PyAny>, Bound<'py, PyAny>);

impl<'a> Transaction<'a> {
    fn parse(data: &'a [u8], bytes_max: usize, cosigners_max: usize) -> Option<Self> {
        let mut reader = (data.len() <= bytes_max).then_some(Reader(data))?;
        reader.literal(&[0x93])?; // Three fields.
        let (signatures, signed, operations) = (reader.array_of(64)?, reader.bytes()?, reader.bytes()?);
        let body = Body::parse(signed)?;
        let is_valid = reader.0.is_empty()
            && Sha256::digest(operations)[..] == *body.operations_hash
            && body.cosigners.len() <= cosigners_max
            && body.cosigners.is_sorted_by(|one, next| one < next)
            && !body.cosigners.contains(&body.sender)
            && signatures.len() == 1 + body.cosigners.len();
        is_valid.then(|| Self { id: Sha256::digest(signed).into(), body, signatures, signed, operations })
    }

    /// Creates the Python object. Equal chain ids and senders share one object in `known`, which Python hashes once.
    fn build<'py>(
        self,
        data: &Bound<'py, PyBytes>,
        classes: &Classes<'py>,
        known: &mut HashMap<&'a [u8], Bound<'py, PyBytes>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let (py, (transaction, body, envelope)) = (data.py(), classes);
        let Body { chain, sender, nonce, expires_ms, cosigners, operations_hash } = self.body;
        let [chain, sender] = [chain, sender].map(|id| known.entry(id).or_insert_with(|| PyBytes::new(py, id)).clone());
        let cosigners = PyTuple::new(py, cosigners)?;
        let body = body.call1((intern!(py, TAG), chain, sender, nonce, expires_ms, cosigners, operations_hash))?;
        let envelope = envelope.call1((PyTuple::new(py, self.signatures)?, self.signed, self.operations))?;
        transaction.call1((&self.id[..], body, envelope, data))
    }
}

/// Returns each item as a `Transaction`, or `None` if it is malformed or exceeds a limit.
#[pyfunction]
pub fn parse_transactions<'py>(
    py: Python<'py>,
    items: Vec<Bound<'py, PyBytes>>,
    classes: Classes<'py>,
    bytes_max: usize,
    cosigners_max: usize,
) -> PyResult<Vec<Option<Bound<'py, PyAny>>>> {
    let slices: Vec<_> = items.iter().map(|item| item.as_bytes()).collect();
    let parsed: Vec<_> = release_if_many(py, slices.len(), || {
        slices.iter().map(|data| Transaction::parse(data, bytes_max, cosigners_max)).collect()
    });
    let mut known = HashMap::new();
    let built = parsed.into_iter().zip(&items).map(|(one, data)| one.map(|one| one.build(data, &classes, &mut known)));
    built.map(Option::transpose).collect()
}
