//! Encodes an entry of the state store's write-ahead log, to the same bytes as `StateLogEntry` in Python.

/// The encoded items of one map or array.
#[derive(Default)]
struct Items {
    count: usize,
    data: Vec<u8>,
}

#[derive(Default)]
pub struct LogEntry {
    rows: Items,
    patches: Items,
    left: Items,
}

const NIL: u8 = 0xc0;
const ARRAY_OF_THREE: u8 = 0x93;
/// The markers for a length of up to 15, and for one of two bytes. The next marker is for four bytes.
const MAP: (u8, u8) = (0x80, 0xde);
const ARRAY: (u8, u8) = (0x90, 0xdc);

impl LogEntry {
    pub fn add_row(&mut self, mark: &[u8], key: &[u8], value: Option<&[u8]>) {
        self.rows.add(mark, key);
        match value {
            Some(value) => push_binary(&mut self.rows.data, b"", value),
            None => self.rows.data.push(NIL),
        }
    }

    pub fn add_patch(&mut self, mark: &[u8], key: &[u8], patch: &[u8]) {
        self.patches.add(mark, key);
        push_binary(&mut self.patches.data, b"", patch);
    }

    pub fn add_moved_shard(&mut self, name: &[u8]) {
        self.left.add(b"", name);
    }

    /// Returns the entry's bytes in parts, which saves copying megabytes. There are none if it records nothing.
    pub fn encode(self) -> Vec<Vec<u8>> {
        if self.rows.count + self.patches.count + self.left.count == 0 {
            return Vec::new();
        }
        let mut parts = vec![vec![ARRAY_OF_THREE]];
        for (items, (short, long)) in [(self.rows, MAP), (self.patches, MAP), (self.left, ARRAY)] {
            let mut head = Vec::new();
            match u8::try_from(items.count) {
                Ok(count @ ..16) => head.push(short | count),
                _ => push_long_length(&mut head, long, items.count),
            }
            parts.extend([head, items.data]);
        }
        parts
    }
}

impl Items {
    fn add(&mut self, mark: &[u8], key: &[u8]) {
        self.count += 1;
        push_binary(&mut self.data, mark, key);
    }
}

fn push_binary(out: &mut Vec<u8>, mark: &[u8], data: &[u8]) {
    let length = mark.len() + data.len();
    match u8::try_from(length) {
        Ok(length) => out.extend([0xc4, length]),
        Err(_) => push_long_length(out, 0xc5, length),
    }
    out.extend(mark);
    out.extend(data);
}

fn push_long_length(out: &mut Vec<u8>, marker: u8, length: usize) {
    let (marker, skipped) = if length < 0x1_0000 { (marker, 6) } else { (marker + 1, 4) };
    out.push(marker);
    out.extend(&(length as u64).to_be_bytes()[skipped..]);
}
