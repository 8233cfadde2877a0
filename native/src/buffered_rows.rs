//! The rows of the write buffer (`write_buffer.rs`) in all versions that are still being read.
//!
//! A version is the number of an entry in the write-ahead log. Each row knows the entry that wrote it, so a new row
//! needs no undo record: an older version simply does not see it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// What each row counts for beside its key and value: `ROW_BYTES` in `storage/write_buffer.py`.
const ROW_BYTES: usize = 130;
const HEAD_BYTES: usize = 40;
const SHARD_BYTES: usize = 4;
pub const NEWEST: u64 = u64::MAX - 1;

/// A key that sorts like its bytes. Nearly all keys fit in the head, and are compared without following a pointer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    head: [u64; HEAD_BYTES / 8],
    tail: Box<[u8]>,
    length: usize,
}

impl Key {
    /// Joins a table's short mark and a key in that table.
    pub fn new(mark: &[u8], key: &[u8]) -> Self {
        let (first, tail) = key.split_at(key.len().min(HEAD_BYTES - mark.len()));
        let mut head = [0; HEAD_BYTES];
        head[..mark.len()].copy_from_slice(mark);
        head[mark.len()..][..first.len()].copy_from_slice(first);
        let head = std::array::from_fn(|at| u64::from_be_bytes(head.as_chunks().0[at]));
        Self { head, tail: tail.into(), length: mark.len() + key.len() }
    }

    pub fn bytes(&self) -> Vec<u8> {
        [&self.head.map(u64::to_be_bytes).as_flattened()[..self.length.min(HEAD_BYTES)], &self.tail].concat()
    }

    pub fn shard(&self) -> ShardName {
        ShardName(self.head[0] & !0xffff_ffff | self.length.min(SHARD_BYTES) as u64)
    }
}

/// The first four bytes of a key in the upper half, and how many of them it has in the lower.
#[derive(Clone, Copy, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShardName(u64);

impl ShardName {
    pub fn bytes(self) -> Vec<u8> {
        let bytes = self.0.to_be_bytes();
        bytes[..usize::from(bytes[7])].to_vec()
    }
}

#[derive(Clone)]
pub enum Value {
    Deleted,
    Whole(Box<[u8]>),
    /// All patches since the version in the table.
    Patch(Box<[u8]>),
}

impl Value {
    pub fn of(data: Option<&[u8]>) -> Self {
        data.map_or(Self::Deleted, |data| Self::Whole(data.into()))
    }

    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Deleted => &[],
            Self::Whole(data) | Self::Patch(data) => data,
        }
    }
}

pub struct Row {
    entry: u64,
    pub value: Value,
}

pub type Shard = BTreeMap<Key, Row>;

#[derive(Default)]
pub struct Rows {
    shards: HashMap<ShardName, Shard>,
    /// The keys of `shards` in order. Only scans and passes need that, and a read is faster without it.
    pub names: BTreeSet<ShardName>,
    /// The memory that the newest version counts for.
    pub size: usize,
    /// The shards that have moved to the tables, with the entry that moved them. Older versions still read them.
    moved: BTreeMap<(ShardName, u64), Arc<Shard>>,
    /// The last entry that has moved a shard. From this version on, a read need not search `moved`.
    last_move: u64,
    /// The rows that each entry has overwritten.
    replaced: BTreeMap<u64, Shard>,
}

impl Rows {
    fn shard_at(&self, name: ShardName, version: u64) -> Option<&Shard> {
        if version >= self.last_move {
            return self.shards.get(&name);
        }
        let moved_since = self.moved.range((name, version + 1)..).next().filter(|((moved, _), _)| *moved == name);
        moved_since.map(|(_, shard)| &**shard).or_else(|| self.shards.get(&name))
    }

    fn value_at<'a>(&'a self, key: &Key, mut row: &'a Row, version: u64) -> Option<&'a Value> {
        while row.entry > version {
            row = self.replaced.get(&row.entry)?.get(key)?;
        }
        Some(&row.value)
    }

    pub fn get(&self, key: &Key, version: u64) -> Option<&Value> {
        self.value_at(key, self.shard_at(key.shard(), version)?.get(key)?, version)
    }

    /// Returns up to `most` rows whose keys begin with `prefix`, from `first` on, in ascending order.
    pub fn range(&self, prefix: &[u8], first: &Key, version: u64, most: usize) -> Vec<(Vec<u8>, &Value)> {
        let (low, high) = (first.shard(), Key::new(b"", &[prefix, &[0xff; SHARD_BYTES]].concat()).shard());
        let mut names = vec![low];
        if low < high {
            names.extend(self.names.range(low..=high));
            names.extend(self.moved.range((low, 0)..=(high, u64::MAX)).map(|((name, _), _)| *name));
            names.sort_unstable();
            names.dedup();
        }
        names
            .into_iter()
            .filter_map(|name| self.shard_at(name, version))
            .flat_map(|shard| shard.range(first..))
            .map(|(key, row)| (key.bytes(), self.value_at(key, row, version)))
            .take_while(|(key, _)| key.starts_with(prefix))
            .filter_map(|(key, value)| Some((key, value?)))
            .take(most)
            .collect()
    }

    /// Writes a row, and returns the memory that it counts for.
    pub fn put(&mut self, key: Key, value: Value, entry: u64) -> usize {
        let size = size_of(&key, &value);
        self.size += size;
        let shard = self.shards.entry(key.shard()).or_default();
        if shard.is_empty() {
            self.names.insert(key.shard());
        }
        if let Some(old) = shard.insert(key.clone(), Row { entry, value }) {
            self.size -= size_of(&key, &old.value);
            if old.entry != entry {
                self.replaced.entry(entry).or_default().insert(key, old);
            }
        }
        size
    }

    /// Removes a shard from this entry's version on, and returns its rows.
    pub fn take_out(&mut self, name: ShardName, entry: u64) -> Arc<Shard> {
        let shard = Arc::new(self.shards.remove(&name).unwrap_or_default());
        self.size -= shard.iter().map(|(key, row)| size_of(key, &row.value)).sum::<usize>();
        self.names.remove(&name);
        self.last_move = self.last_move.max(entry);
        self.moved.insert((name, entry), Arc::clone(&shard));
        shard
    }

    /// Gives up the versions before `oldest`. Freeing their rows takes time, so the caller drops them without its lock.
    pub fn forget_before(&mut self, oldest: u64) -> Self {
        let (moved, kept) = std::mem::take(&mut self.moved).into_iter().partition(|((_, entry), _)| *entry <= oldest);
        self.moved = kept;
        let kept = self.replaced.split_off(&(oldest + 1));
        Self { moved, replaced: std::mem::replace(&mut self.replaced, kept), ..Self::default() }
    }
}

fn size_of(key: &Key, value: &Value) -> usize {
    ROW_BYTES + key.length + value.bytes().len()
}
