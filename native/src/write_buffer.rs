//! The state store's write buffer. `storage/buffers.py` defines the interface, and `storage/python_buffer.py` gives the
//! same log entries, evictions and reads without this module.
//!
//! One thread writes, and any thread reads. Nobody runs Python code or waits for the GIL while holding the lock.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyBytes, PyDict, PyList};

use crate::buffered_rows::{Key, NEWEST, Rows, Shard, ShardName, Value};
use crate::gil::release_if_many;
use crate::log_entry::LogEntry;
use crate::patches::{apply_patch, patch_between};

const STATE: &[u8] = b"s:";
const TREE: &[u8] = b"t";
const LINES: &[u8] = b"l";
const MARKS: [&[u8]; 3] = [STATE, TREE, LINES];
const PATCHED_MIN: usize = 256;

type Given = Vec<(PyBackedBytes, Option<PyBackedBytes>)>;
/// For each table, the rows to put and the keys to delete.
type Evicted<'py> = [(Bound<'py, PyList>, Bound<'py, PyList>); 3];
type Slice = (Vec<(Vec<u8>, Option<Vec<u8>>)>, Option<Vec<u8>>);

/// `StoredTable` in Python: a transaction's `get`, a table, and the function that converts LMDB's errors.
#[derive(FromPyObject)]
struct StoredTable(Py<PyAny>, Py<PyAny>, Py<PyAny>);

impl StoredTable {
    fn get<'py>(&self, key: &Bound<'py, PyBytes>) -> PyResult<Bound<'py, PyAny>> {
        let (Self(get, table, convert), py) = (self, key.py());
        get.bind(py)
            .call1((key, py.None(), table))
            .or_else(|error| Err(PyErr::from_value(convert.bind(py).call1((error,))?)))
    }

    fn patched(&self, py: Python<'_>, key: &[u8], patch: &[u8]) -> PyResult<Vec<u8>> {
        apply_patch(patch, self.get(&PyBytes::new(py, key))?.extract::<Option<&[u8]>>()?.unwrap_or_default())
    }
}

/// `Pace` in Python.
#[derive(Default, FromPyObject)]
struct Pace {
    turn: usize,
    small_flushes: usize,
    leaving_max: usize,
    slice: usize,
}

#[derive(Default)]
struct State {
    rows: Rows,
    pace: Pace,
    /// The oldest and the newest version that can be opened.
    oldest: u64,
    newest: u64,
    /// How many readers each version has.
    readers: BTreeMap<u64, usize>,
    /// The shards still to be moved in this pass, in reverse order.
    pass: Vec<ShardName>,
    has_passed: bool,
    /// How many more shards must be moved for the last flush.
    owed: usize,
}

impl State {
    fn is_due(&self, room: usize) -> bool {
        !self.rows.names.is_empty() && (self.owed > 0 || self.rows.size > room)
    }

    /// Takes out the shards that must move to the tables now, and tells whether that ends a pass.
    fn evict(&mut self, change: &mut Change, room: usize) -> (BTreeMap<ShardName, Arc<Shard>>, bool) {
        if change.size > 0 || !self.is_due(room) {
            let flushes_max = self.pace.turn * if self.has_passed { self.pace.small_flushes } else { 1 };
            let flushes = (self.rows.size / change.size.max(1)).max(self.pace.turn).min(flushes_max);
            self.owed = self.rows.names.len().div_ceil(flushes);
        }
        let (mut leaving, mut count, mut ends_pass) = (BTreeMap::new(), 0, false);
        while self.is_due(room) && count < self.pace.leaving_max {
            if self.pass.is_empty() {
                self.pass.extend(&self.rows.names);
                self.pass.sort_by_cached_key(|name| name.bytes().pop());
                self.pass.reverse();
            }
            let name = self.pass.pop().expect("a buffer that is due has shards");
            let shard = self.rows.take_out(name, change.number);
            change.entry.add_moved_shard(&name.bytes());
            count += shard.len();
            leaving.insert(name, shard);
            self.owed = self.owed.saturating_sub(1);
            ends_pass |= self.pass.is_empty();
        }
        self.has_passed |= ends_pass;
        (leaving, ends_pass)
    }

    /// Makes an entry the newest version. The one before it stays, because the entry is not committed yet.
    fn publish(&mut self, number: u64) -> Rows {
        self.oldest = self.readers.keys().next().map_or(self.newest, |read| self.newest.min(*read));
        self.newest = number;
        self.rows.forget_before(self.oldest)
    }
}

/// The log entry that is being written.
struct Change {
    number: u64,
    entry: LogEntry,
    /// The memory that its rows count for.
    size: usize,
}

#[pyclass(frozen)]
#[derive(Clone)]
pub struct WriteBuffer(Arc<Mutex<State>>);

impl WriteBuffer {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("a thread has panicked while it changed the write buffer")
    }

    fn put(&self, change: &mut Change, mark: &[u8], key: &[u8], value: Option<&[u8]>) {
        change.entry.add_row(mark, key, value);
        let (key, value) = (Key::new(mark, key), Value::of(value));
        change.size += self.lock().rows.put(key, value, change.number);
    }

    /// Returns the newest buffered value of a key. A row that is only in its table is an empty patch to that.
    fn newest(&self, key: &Key) -> Value {
        self.lock().rows.get(key, NEWEST).cloned().unwrap_or_else(|| Value::Patch(Box::default()))
    }

    /// Returns the patch to log and the value to buffer for a tree record, unless a patch would save too little.
    fn as_patch(
        &self,
        py: Python<'_>,
        key: &[u8],
        record: &[u8],
        tree: &StoredTable,
    ) -> PyResult<Option<(Vec<u8>, Value)>> {
        Ok(match self.newest(&Key::new(TREE, key)) {
            Value::Patch(earlier) => patch_between(&tree.patched(py, key, &earlier)?, record)
                .filter(|patch| 2 * (earlier.len() + patch.len()) <= record.len())
                .map(|patch| (patch.clone(), Value::Patch([&earlier, &patch[..]].concat().into()))),
            whole => patch_between(whole.bytes(), record)
                .filter(|patch| 2 * patch.len() <= record.len())
                .map(|patch| (patch, Value::Whole(record.into()))),
        })
    }

    /// Writes those tree records that are worth patching, and returns the others.
    fn put_patches(&self, py: Python<'_>, change: &mut Change, records: Given, tree: &StoredTable) -> PyResult<Given> {
        let mut others = Vec::new();
        for (key, record) in records {
            let long = record.as_deref().filter(|record| record.len() >= PATCHED_MIN);
            match long.map(|record| self.as_patch(py, &key, record, tree)).transpose()?.flatten() {
                Some((patch, value)) => {
                    change.entry.add_patch(TREE, &key, &patch);
                    change.size += self.lock().rows.put(Key::new(TREE, &key), value, change.number);
                }
                None => others.push((key, record)),
            }
        }
        Ok(others)
    }
}

#[pymethods]
impl WriteBuffer {
    #[new]
    fn new(number: u64, pace: Pace) -> Self {
        Self(Arc::new(Mutex::new(State { pace, oldest: number, newest: number, ..State::default() })))
    }

    #[getter]
    fn size(&self) -> usize {
        self.lock().rows.size
    }

    fn is_due(&self, room: usize) -> bool {
        self.lock().is_due(room)
    }

    fn __contains__(&self, key: &[u8]) -> bool {
        self.lock().rows.get(&Key::new(b"", key), NEWEST).is_some()
    }

    fn replay(&self, rows: &Bound<'_, PyDict>, patches: &Bound<'_, PyDict>, left: Vec<PyBackedBytes>) -> PyResult<()> {
        for (key, value) in given(rows)? {
            self.lock().rows.put(Key::new(b"", &key), Value::of(value.as_deref()), 0);
        }
        for (key, patch) in given(patches)? {
            let (key, patch) = (Key::new(b"", &key), patch.as_deref().unwrap_or_default());
            let value = match self.newest(&key) {
                Value::Patch(earlier) => Value::Patch([&earlier, patch].concat().into()),
                whole => Value::Whole(apply_patch(patch, whole.bytes())?.into()),
            };
            self.lock().rows.put(key, value, 0);
        }
        for name in left {
            self.lock().rows.take_out(Key::new(b"", &name).shard(), 0);
        }
        self.lock().rows.forget_before(0);
        Ok(())
    }

    fn write<'py>(
        &self,
        number: u64,
        changes: [Bound<'py, PyDict>; 3],
        room: usize,
        tree: &Bound<'py, PyAny>,
    ) -> PyResult<(Bound<'py, PyBytes>, Evicted<'py>, bool)> {
        let (py, tree, [state, records, lines]) = (tree.py(), tree.extract()?, changes);
        let mut change = Change { number, entry: LogEntry::default(), size: 0 };
        let records = self.put_patches(py, &mut change, given(&records)?, &tree)?;
        let tables = [(STATE, given(&state)?), (LINES, given(&lines)?), (TREE, records)];
        let (leaving, ends_pass) = release_if_many(py, tables.iter().map(|(_, rows)| rows.len()).sum(), || {
            for (mark, rows) in &tables {
                for (key, value) in rows {
                    self.put(&mut change, mark, key, value.as_deref());
                }
            }
            let evicted = self.lock().evict(&mut change, room);
            let forgotten = self.lock().publish(number);
            drop(forgotten);
            evicted
        });
        Ok((joined(py, &change.entry.encode())?, by_table(py, &leaving, &tree)?, ends_pass))
    }

    fn open(&self, number: u64) -> Option<BufferVersion> {
        let mut state = self.lock();
        if !(state.oldest..=state.newest).contains(&number) {
            return None;
        }
        *state.readers.entry(number).or_default() += 1;
        Some(BufferVersion(Arc::new(Reader { buffer: self.clone(), number, is_open: AtomicBool::new(true) })))
    }
}

fn joined<'py>(py: Python<'py>, parts: &[Vec<u8>]) -> PyResult<Bound<'py, PyBytes>> {
    let length = parts.iter().map(Vec::len).sum();
    PyBytes::new_with(py, length, |mut out| Ok(parts.iter().try_for_each(|part| out.write_all(part))?))
}

fn given(rows: &Bound<'_, PyDict>) -> PyResult<Given> {
    rows.iter().map(|(key, value)| Ok((key.extract()?, value.extract()?))).collect()
}

fn by_table<'py>(
    py: Python<'py>,
    leaving: &BTreeMap<ShardName, Arc<Shard>>,
    tree: &StoredTable,
) -> PyResult<Evicted<'py>> {
    let tables = MARKS.map(|_| (PyList::empty(py), PyList::empty(py)));
    for (name, row) in leaving.values().flat_map(|shard| shard.iter()) {
        let name = name.bytes();
        let found = MARKS.iter().zip(&tables).find_map(|(mark, lists)| Some((name.strip_prefix(*mark)?, lists)));
        let (key, (rows, deleted)) =
            found.ok_or_else(|| PyValueError::new_err("a buffered row belongs to no table"))?;
        match &row.value {
            Value::Deleted => deleted.append(key)?,
            Value::Whole(data) => rows.append((key, &data[..]))?,
            Value::Patch(patch) => rows.append((key, tree.patched(py, key, patch)?))?,
        }
    }
    Ok(tables)
}

/// Keeps a version readable until it is closed or dropped.
struct Reader {
    buffer: WriteBuffer,
    number: u64,
    /// It is only used under the buffer's lock.
    is_open: AtomicBool,
}

impl Reader {
    fn lock_if_open(&self) -> Option<MutexGuard<'_, State>> {
        let state = self.buffer.lock();
        self.is_open.load(Ordering::Relaxed).then_some(state)
    }

    fn close(&self) {
        if let Some(mut state) = self.lock_if_open() {
            self.is_open.store(false, Ordering::Relaxed);
            state.readers.entry(self.number).and_modify(|count| *count -= 1);
            state.readers.retain(|_, count| *count > 0);
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.close();
    }
}

#[pyclass(frozen)]
pub struct BufferVersion(Arc<Reader>);

#[pymethods]
impl BufferVersion {
    fn reader<'py>(
        &self,
        py: Python<'py>,
        mark: &[u8],
        table: StoredTable,
        layers: Vec<Py<PyDict>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let mark = MARKS.into_iter().find(|one| *one == mark).ok_or_else(|| PyValueError::new_err("unknown table"))?;
        Bound::new(py, TableReader { version: Arc::clone(&self.0), mark, table, layers })?.getattr("get")
    }

    fn slice(&self, mark: &[u8], prefix: &[u8], start: &[u8]) -> Option<Slice> {
        let (state, prefix) = (self.0.lock_if_open()?, [mark, prefix].concat());
        let first = Key::new(b"", &[&prefix, start].concat());
        let found = state.rows.range(&prefix, &first, self.0.number, state.pace.slice);
        let last = found.last().filter(|_| found.len() == state.pace.slice);
        let following = last.map(|(key, _)| [&key[prefix.len()..], b"\0"].concat());
        let whole = |value: &Value| (!matches!(value, Value::Deleted)).then(|| value.bytes().to_vec());
        Some((found.iter().map(|(key, value)| (key[mark.len()..].to_vec(), whole(value))).collect(), following))
    }

    fn close(&self) {
        self.0.close();
    }
}

#[pyclass(frozen)]
struct TableReader {
    version: Arc<Reader>,
    mark: &'static [u8],
    table: StoredTable,
    layers: Vec<Py<PyDict>>,
}

#[pymethods]
impl TableReader {
    fn get<'py>(&self, key: &Bound<'py, PyBytes>) -> PyResult<Bound<'py, PyAny>> {
        let (py, bytes) = (key.py(), key.as_bytes());
        for layer in &self.layers {
            if let Some(value) = layer.bind(py).get_item(key)? {
                return Ok(value);
            }
        }
        let name = Key::new(self.mark, bytes);
        let buffered =
            self.version.lock_if_open().and_then(|state| state.rows.get(&name, self.version.number).cloned());
        match buffered {
            None if !bytes.is_empty() => self.table.get(key),
            None | Some(Value::Deleted) => Ok(py.None().into_bound(py)),
            Some(Value::Whole(data)) => Ok(PyBytes::new(py, &data).into_any()),
            Some(Value::Patch(patch)) => Ok(PyBytes::new(py, &self.table.patched(py, bytes, &patch)?).into_any()),
        }
    }
}
