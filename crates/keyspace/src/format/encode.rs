//! Streaming snapshot encoder, which holds one block at a time.
//!
//! It drains the snapshot, so memory is freed as the blocks are written. A value that does not fit in a block is written
//! piece by piece.

use super::{
    ACCESSED, BLOCK_BYTES_MAX, Contents, DATABASE, END, ENTRY, EXPIRES, HEADER, MAGIC, MORE,
    RECORD_BYTES_MIN, REMOVALS, SELECT, SWAPPED, VERSION, WalkPosition,
};
use crate::packed::push_varint;
use crate::removals::Removals;
use crate::{Blob, DATABASES, DbIndex, Drain, DrainOrder, Entry, Seed, Snapshot, Value};

/// Writes a [`Snapshot`] as blocks, into the caller's buffer or as an iterator.
#[derive(Debug)]
pub struct Encoder {
    stage: Stage,
    /// The used databases whose `database` record is not yet written, last first.
    undeclared: Vec<(DbIndex, Removals)>,
    /// The database that an entry written now would belong to.
    db: Option<DbIndex>,
    entries: Drain,
    partial: Option<Partial>,
    keys: u64,
}

#[derive(Debug)]
enum Stage {
    Header { seed: Seed },
    Removals(Removals),
    Entries,
    Done,
}

impl Snapshot {
    /// The snapshot as blocks. The bytes are a function of contents alone, unless the keyspace is written to meanwhile:
    /// that changes the order of entries.
    pub fn encode(self) -> Encoder {
        self.encode_in(DrainOrder::Sequential)
    }

    /// Like [`Snapshot::encode`], with the databases in this order.
    pub fn encode_in(self, order: DrainOrder) -> Encoder {
        let used = self.dbs.iter().filter(|(_, map, removals)| !map.is_empty() || !removals.is_empty());
        Encoder {
            stage: Stage::Header { seed: self.seed },
            undeclared: used.rev().map(|(db, _, removals)| (*db, removals.clone())).collect(),
            db: None,
            entries: self.drain(order),
            partial: None,
            keys: 0,
        }
    }
}

impl Encoder {
    /// Replaces the buffer's contents with the next block, of at most 64 KiB; false after the last.
    pub fn next_block(&mut self, out: &mut Vec<u8>) -> bool {
        out.clear();
        while out.len() + RECORD_BYTES_MIN <= BLOCK_BYTES_MAX {
            match &self.stage {
                Stage::Header { seed } => {
                    out.push(HEADER);
                    out.extend_from_slice(MAGIC);
                    out.extend_from_slice(&VERSION.to_le_bytes());
                    out.extend_from_slice(&seed.0);
                    out.push(DATABASES as u8);
                    self.stage = Stage::Entries;
                }
                Stage::Removals(removals) => {
                    if !push_removals(removals, out) {
                        return true;
                    }
                    self.stage = Stage::Entries;
                }
                Stage::Entries if self.partial.is_some() => self.more(out),
                Stage::Entries => self.next_record(out),
                Stage::Done => return !out.is_empty(),
            }
        }
        true
    }

    /// Writes the next entry or the end, or else a record that must precede it.
    fn next_record(&mut self, out: &mut Vec<u8>) {
        let next = self.entries.peek();
        let is_due = |(db, _): &mut (DbIndex, _)| next.is_none_or(|(needed, ..)| *db <= needed);
        if let Some((db, removals)) = self.undeclared.pop_if(is_due) {
            push_database(db, &removals, out);
            (self.db, self.stage) = (Some(db), Stage::Removals(removals));
            return;
        }
        match next {
            Some((db, ..)) if self.db != Some(db) => {
                out.extend_from_slice(&[SELECT, db.as_u8()]);
                self.db = Some(db);
            }
            Some((_, key, entry)) => {
                self.partial = push_entry(key, entry, out);
                self.keys += 1;
                self.entries.advance();
            }
            None => {
                out.push(END);
                out.extend_from_slice(&self.keys.to_le_bytes());
                self.stage = Stage::Done;
            }
        }
    }

    fn more(&mut self, out: &mut Vec<u8>) {
        // A block that ended with a piece is full: this is the first record of the next.
        let Some(partial) = &mut self.partial else { return };
        out.push(MORE);
        if partial.write(out) {
            self.partial = None;
        }
    }
}

impl Iterator for Encoder {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut block = Vec::with_capacity(BLOCK_BYTES_MAX);
        self.next_block(&mut block).then_some(block)
    }
}

fn push_database(db: DbIndex, removals: &Removals, out: &mut Vec<u8>) {
    out.push(DATABASE);
    out.push(db.as_u8());
    out.extend_from_slice(&removals.floor().0.to_le_bytes());
    if removals.swapped().0 > 0 {
        out.push(SWAPPED);
        out.extend_from_slice(&removals.swapped().0.to_le_bytes());
    }
}

/// Writes the removal versions. Returns false if they do not fit in the block.
fn push_removals(removals: &Removals, out: &mut Vec<u8>) -> bool {
    let count = removals.above_floor().count();
    if out.len() + 3 + 10 * count > BLOCK_BYTES_MAX {
        return false;
    }
    if count > 0 {
        out.push(REMOVALS);
        out.extend_from_slice(&(count as u16).to_le_bytes());
        for (prefix, version) in removals.above_floor() {
            out.extend_from_slice(&(prefix as u16).to_le_bytes());
            out.extend_from_slice(&version.0.to_le_bytes());
        }
    }
    true
}

/// Writes as much of an entry as fits in the block, and returns the rest.
fn push_entry(key: &Blob, entry: &Entry, out: &mut Vec<u8>) -> Option<Partial> {
    let value_bytes = entry.value().encoded_bytes();
    entry_head(key, entry, value_bytes, out);
    if key.len() as u64 + value_bytes > (BLOCK_BYTES_MAX - out.len()) as u64 {
        let mut partial = Partial::new(key.clone(), entry.value().clone());
        partial.write(out);
        return Some(partial);
    }
    out.extend_from_slice(key);
    whole_value(entry.value(), out);
    None
}

fn entry_head(key: &Blob, entry: &Entry, value_bytes: u64, out: &mut Vec<u8>) {
    out.push(ENTRY);
    let mut tag = entry.value().format_type();
    if entry.expires().is_some() {
        tag |= EXPIRES;
    }
    if entry.accessed() != 0 {
        tag |= ACCESSED;
    }
    out.push(tag);
    if let Some(at) = entry.expires() {
        out.extend_from_slice(&at.0.to_le_bytes());
    }
    if entry.accessed() != 0 {
        out.extend_from_slice(&entry.accessed().to_le_bytes());
    }
    push_varint(out, entry.version().0);
    push_varint(out, key.len() as u64);
    push_varint(out, value_bytes);
}

fn whole_value(value: &Value, out: &mut Vec<u8>) {
    match value.contents(&WalkPosition::Start) {
        Contents::Number(bytes) => out.extend_from_slice(&bytes),
        Contents::Bytes(bytes) => out.extend_from_slice(bytes),
        Contents::Pieces(mut walk, _) => while walk.next_piece(out) {},
    }
}

/// An entry that takes more than one block.
#[derive(Debug)]
struct Partial {
    key: Blob,
    value: Value,
    key_written: usize,
    /// Bytes of a value that lies in one piece.
    value_written: usize,
    /// For a value in pieces: the first piece that is neither written nor pending.
    position: WalkPosition,
    /// A piece, and how much of it is written.
    pending: Vec<u8>,
    pending_written: usize,
}

impl Partial {
    fn new(key: Blob, value: Value) -> Partial {
        Partial {
            key,
            value,
            key_written: 0,
            value_written: 0,
            position: WalkPosition::Start,
            pending: Vec::new(),
            pending_written: 0,
        }
    }

    /// Fills the block; true once everything is written.
    fn write(&mut self, out: &mut Vec<u8>) -> bool {
        if !copy(&self.key, &mut self.key_written, out) {
            return false;
        }
        match self.value.contents(&self.position) {
            Contents::Number(bytes) => copy(&bytes, &mut self.value_written, out),
            Contents::Bytes(bytes) => copy(bytes, &mut self.value_written, out),
            Contents::Pieces(mut walk, _) => loop {
                if !copy(&self.pending, &mut self.pending_written, out) {
                    if let Some(place) = walk.position() {
                        self.position = place;
                    }
                    return false;
                }
                self.pending.clear();
                self.pending_written = 0;
                if !walk.next_piece(&mut self.pending) {
                    return true;
                }
            },
        }
    }
}

/// Copies as many of the unwritten bytes as fit in the block. Returns true once all are written.
fn copy(bytes: &[u8], written: &mut usize, out: &mut Vec<u8>) -> bool {
    let end = bytes.len().min(*written + (BLOCK_BYTES_MAX - out.len()));
    out.extend_from_slice(&bytes[*written..end]);
    *written = end;
    end == bytes.len()
}
