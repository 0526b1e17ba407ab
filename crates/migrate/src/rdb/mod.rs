//! Streaming parser for the RDB files of Redis 2.8 and later, and of Valkey.
//!
//! ```text
//! file   := "REDIS" version:4 digits item* 0xFF [ crc64:u64le ]5     or "VALKEY" and 3 digits
//! item   := 0xFA name value                AUX field
//!         | 0xFE db | 0xFB keys expiries   SELECTDB; RESIZEDB
//!         | 0xF5 code                      function library
//!         | 0xF7 module…                   auxiliary data of a module; skipped
//!         | 0xF4 slot keys expiries        slot sizes of Redis Cluster; skipped
//!         | 0xF2 template count name*      field names that hashes share (Redis 8.10)
//!         | meta* type key value
//! meta   := 0xFD seconds:u32le | 0xFC millis:u64le | 0xF8 idle seconds | 0xF9 frequency:u8
//!         | 0xF3 count ( class:4 module… )*        key metadata of modules (Redis 8.6); skipped
//!         | 0xF1                                   never evicted (Redis 8.12); skipped
//! ```
//!
//! Numbers without a width are lengths, and names and code are strings (`quorate_commands::rdb`). `[ ]5` exists from
//! version 5 on. 0xF1 to 0xF3 are Redis' opcodes; in Valkey, 0xF3 marks a slot import.
//!
//! No file is rejected for a high version number: unknown types are reported individually. A value that is passed on
//! whole is validated by the server that restores it.
//!
//! Invariants: memory holds one string, or [`WHOLE_BYTES_MAX`] of a collection; every corruption error has an offset.

mod input;
mod newer;
mod repair;
mod value;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;

use quorate_commands::rdb::{Dialect, Source as _};

use self::input::Input;
pub(crate) use self::newer::describe_type;
use self::newer::{Support, support};
pub(crate) use self::repair::repair_stream;
pub(crate) use self::value::{
    FIELD_EXPIRES_MAX, FOOTER_BYTES, PAYLOAD_VERSION, PAYLOAD_VERSION_NEWER, decode, with_footer,
};
pub use self::value::{Part, Type};
use crate::Error;
use crate::error::quoted;

/// A larger value is returned in parts.
pub const WHOLE_BYTES_MAX: usize = 1 << 20;
/// A larger stream is rejected, because streams are never split.
pub const STREAM_BYTES_MAX: usize = 256 << 20;
/// The size at which a part ends.
pub const PART_BYTES: usize = 256 << 10;

/// The magic of a compressed file of Valkey 10.
const COMPRESSED: &[u8] = b"VCS";
/// Limit on the total size of hash templates.
const TEMPLATE_BYTES_MAX: usize = 256 << 20;

/// The first version with a checksum at its end.
const VERSION_CHECKSUM: u16 = 5;

/// Bytes from this one on are opcodes, not value types.
const OPCODE_MIN: u8 = 0xe0;
const NEVER_EVICTED: u8 = 0xf1;
const TEMPLATE: u8 = 0xf2;
const KEY_MODULES: u8 = 0xf3;
const SLOT_IMPORT: u8 = 0xf3;
const SLOT: u8 = 0xf4;
const FUNCTION: u8 = 0xf5;
const FUNCTION_BEFORE: u8 = 0xf6;
const MODULE: u8 = 0xf7;
const IDLE: u8 = 0xf8;
const FREQUENCY: u8 = 0xf9;
const AUX: u8 = 0xfa;
const RESIZE: u8 = 0xfb;
const EXPIRES_MILLIS: u8 = 0xfc;
const EXPIRES_SECONDS: u8 = 0xfd;
const DATABASE: u8 = 0xfe;
const END: u8 = 0xff;

/// Hash templates (shared lists of field names) by id.
type Templates = BTreeMap<u64, Arc<[Vec<u8>]>>;

/// A key and its metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Key {
    /// Its database.
    pub db: u32,
    /// Its name.
    pub name: Vec<u8>,
    /// When it expires, in milliseconds since 1970.
    pub expires: Option<i64>,
    /// Seconds since its last use.
    pub idle_seconds: Option<u64>,
    /// Its LFU counter.
    pub frequency: Option<u8>,
    /// The file offset of its type byte.
    pub offset: u64,
}

impl Key {
    /// Returns the error for a value of this key that cannot be decoded.
    pub(crate) fn corrupt(&self, cause: quorate_commands::rdb::Error) -> Error {
        Error::Corrupt { offset: self.offset, what: format!("key {}: {cause}", quoted(&self.name)) }
    }
}

/// An item of an RDB file.
#[derive(Debug, Clone, PartialEq)]
pub enum Item {
    /// An AUX field.
    Aux {
        /// Its name, such as `redis-ver`.
        name: Vec<u8>,
        /// Its value.
        value: Vec<u8>,
    },
    /// The code of a library.
    Function(Vec<u8>),
    /// Auxiliary data of the named module was skipped.
    Module(String),
    /// A skipped value of an unsupported type, and a description of the type.
    Unsupported(Key, String),
    /// A key with an empty collection, which bugs in old versions of Redis have left. The key does not exist.
    Empty(Key),
    /// A value, as a payload for `RESTORE`.
    Whole(Key, Vec<u8>),
    /// A value that follows in parts.
    Begin(Key, Type),
    /// A part of the value that has begun.
    Part(Part),
    /// The value that has begun is complete.
    Complete,
    /// The end of the file.
    End {
        /// Whether the file had a checksum, which matched.
        checked: bool,
    },
}

/// Reads a file.
#[derive(Debug)]
pub struct Reader<R> {
    input: Input<R>,
    version: u16,
    db: u32,
    /// The hash templates so far, and their total size.
    templates: Templates,
    template_bytes: usize,
    /// Modules whose key metadata was skipped.
    modules: BTreeSet<String>,
    open: Option<value::PartReader>,
    /// Whether the EOF opcode has been read.
    is_done: bool,
    ended: bool,
}

impl<R: Read> Reader<R> {
    /// Reads the file's header.
    ///
    /// # Errors
    /// The header is invalid or unsupported, or cannot be read.
    pub fn new(source: R) -> Result<Reader<R>, Error> {
        Reader::with_ahead(source, Vec::new())
    }

    /// As [`Reader::new`], with bytes that were already read.
    ///
    /// # Errors
    /// As of [`Reader::new`].
    pub fn with_ahead(source: R, ahead: Vec<u8>) -> Result<Reader<R>, Error> {
        let mut input = Input::new(source, ahead, 0);
        let head: [u8; 9] = input.array()?;
        if head.starts_with(COMPRESSED) {
            return Err(unsupported(0, "an RDB file with Valkey's whole-file compression"));
        }
        let digits = head.strip_prefix(b"REDIS").or_else(|| head.strip_prefix(b"VALKEY"));
        let digits = digits.filter(|digits| digits.iter().all(u8::is_ascii_digit));
        let version = digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
        let Some(version) = version else {
            let head = quoted(&head);
            let what = format!("invalid RDB header {head}: expected REDIS or VALKEY and a version number");
            return Err(Error::Corrupt { offset: 0, what });
        };
        if version == 0 {
            return Err(unsupported(5, "an RDB file of version 0"));
        }
        Ok(Reader {
            input,
            version,
            db: 0,
            templates: BTreeMap::new(),
            template_bytes: 0,
            modules: BTreeSet::new(),
            open: None,
            is_done: false,
            ended: false,
        })
    }

    /// How many bytes were read.
    pub fn offset(&self) -> u64 {
        self.input.offset()
    }

    /// Returns the source, and the bytes that were read from it past the end of the file.
    pub fn into_parts(self) -> (R, Vec<u8>) {
        self.input.into_parts()
    }

    /// Returns the next item. After [`Item::End`] it keeps returning that.
    ///
    /// # Errors
    /// The file is corrupt, has something that cannot be imported, or cannot be read.
    pub fn next_item(&mut self) -> Result<Item, Error> {
        if self.ended {
            return Ok(Item::End { checked: false });
        }
        if self.is_done {
            return self.end();
        }
        if let Some(open) = &mut self.open {
            let part = open.part(&mut self.input)?;
            if part.is_none() {
                self.open = None;
            }
            return Ok(part.map_or(Item::Complete, Item::Part));
        }
        let mut key = Key::default();
        loop {
            key.offset = self.input.offset();
            match self.input.byte()? {
                AUX => return Ok(Item::Aux { name: self.input.string()?, value: self.input.string()? }),
                FUNCTION => return Ok(Item::Function(self.input.string()?)),
                MODULE => return self.module(),
                DATABASE => {
                    let db = self.input.length()?;
                    self.db = u32::try_from(db)
                        .map_err(|_| self.input.corrupt(format!("invalid database number {db}")))?;
                }
                RESIZE => {
                    self.input.length()?;
                    self.input.length()?;
                }
                SLOT => {
                    for _ in 0..3 {
                        self.input.length()?;
                    }
                }
                EXPIRES_SECONDS => {
                    key.expires = Some(i64::from(i32::from_le_bytes(self.input.array()?)) * 1000);
                }
                EXPIRES_MILLIS => key.expires = Some(i64::from_le_bytes(self.input.array()?)),
                IDLE => key.idle_seconds = Some(self.input.length()?),
                FREQUENCY => key.frequency = Some(self.input.byte()?),
                END => return self.end(),
                FUNCTION_BEFORE => {
                    let what = "a function library in the format of a Redis 7 pre-release";
                    return Err(unsupported(key.offset, what));
                }
                TEMPLATE if self.is_of(Dialect::Redis) => self.template()?,
                KEY_MODULES if self.is_of(Dialect::Redis) => self.key_modules()?,
                NEVER_EVICTED if self.is_of(Dialect::Redis) => {}
                SLOT_IMPORT if self.is_of(Dialect::Valkey) => {
                    let what = "an RDB file that was saved during a slot migration";
                    return Err(unsupported(key.offset, what));
                }
                item @ OPCODE_MIN.. => {
                    let what = format!("unknown RDB opcode {item:#04x}, probably from a newer server,");
                    return Err(unsupported(key.offset, what));
                }
                kind => return self.value(kind, key),
            }
        }
    }

    fn is_of(&self, maker: Dialect) -> bool {
        Dialect::of(self.version) == maker
    }

    /// Reads a hash template.
    fn template(&mut self) -> Result<(), Error> {
        let (id, count) = (self.input.length()?, self.input.length()?);
        let mut names = Vec::new();
        for _ in 0..count {
            let name = self.input.string()?;
            self.template_bytes += name.len() + size_of::<Vec<u8>>();
            if self.template_bytes > TEMPLATE_BYTES_MAX {
                let what = format!("more than {TEMPLATE_BYTES_MAX} bytes of hash templates");
                return Err(unsupported(self.input.offset(), what));
            }
            names.push(name);
        }
        self.templates.insert(id, names.into());
        Ok(())
    }

    /// Skips the key metadata of modules.
    fn key_modules(&mut self) -> Result<(), Error> {
        for _ in 0..self.input.length()? {
            let class = u32::from_le_bytes(self.input.array()?);
            self.modules.insert(value::class_name(class));
            value::skip_module(&mut self.input)?;
        }
        Ok(())
    }

    fn value(&mut self, kind: u8, mut key: Key) -> Result<Item, Error> {
        key.db = self.db;
        key.name = self.input.string()?;
        let maker = Dialect::of(self.version);
        match support(kind, maker) {
            Support::Supported => {}
            Support::Skippable(what) => {
                let what = newer::skip(kind, what, &mut self.input)?;
                return Ok(Item::Unsupported(key, what));
            }
            Support::Unknown(what) => {
                return Err(unsupported(key.offset, format!("key {}: {what}", quoted(&key.name))));
            }
        }
        let kind = value::disambiguate(kind, self.version);
        Ok(match value::begin(kind, &mut self.input, &self.templates)? {
            value::Begun::Empty => Item::Empty(key),
            value::Begun::Whole(payload) => Item::Whole(key, payload),
            value::Begun::Parts(open) => {
                let kind = open.kind();
                self.open = Some(open);
                Item::Begin(key, kind)
            }
        })
    }

    fn module(&mut self) -> Result<Item, Error> {
        let name = value::module_name(self.input.length()?);
        value::skip_module(&mut self.input)?;
        Ok(Item::Module(name))
    }

    fn end(&mut self) -> Result<Item, Error> {
        self.is_done = true;
        if let Some(name) = self.modules.pop_first() {
            return Ok(Item::Module(name));
        }
        self.ended = true;
        if self.version < VERSION_CHECKSUM {
            return Ok(Item::End { checked: false });
        }
        let (offset, expected) = (self.input.offset(), self.input.crc());
        let found = u64::from_le_bytes(self.input.array()?);
        // A checksum of 0 means that checksums were disabled.
        if found != 0 && found != expected {
            let what = format!(
                "checksum mismatch: the file is corrupt (stored {found:016x}, computed {expected:016x})"
            );
            return Err(Error::Corrupt { offset, what });
        }
        Ok(Item::End { checked: found != 0 })
    }

    /// Whether no bytes follow the end of the file.
    ///
    /// # Errors
    /// The source cannot be read.
    pub fn is_at_end(&mut self) -> Result<bool, Error> {
        self.input.is_at_end()
    }
}

fn unsupported(offset: u64, what: impl Into<String>) -> Error {
    Error::Unsupported { offset, what: what.into() }
}

#[cfg(test)]
pub(crate) mod tests;
