//! An input file of an import: detects its format by content, and decompresses gzip.
//!
//! Invariant: every pass reads the same bytes. The file stays open and is read up to its original length, because a running
//! Redis may replace it, delete it or append to it.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;

use crate::Error;
use crate::error::quoted;

const GZIP: &[u8] = b"\x1f\x8b";
/// Enough to include the magic of a tar archive.
const HEAD_BYTES: u64 = 262;
const TAR_MAGIC_OFFSET: usize = 257;

/// Formats that are recognized but not read: the magic, and the message for the user.
const OTHER_FORMATS: [(&[u8], &str); 10] = [
    (b"\x28\xb5\x2f\xfd", "it is compressed with zstd; decompress it with `zstd -d` first"),
    (b"\xfd7zXZ\0", "it is compressed with xz; decompress it with `xz -d` first"),
    (b"BZh", "it is compressed with bzip2; decompress it with `bzip2 -d` first"),
    (b"\x04\x22\x4d\x18", "it is compressed with lz4; decompress it with `lz4 -d` first"),
    (b"\x89LZO", "it is compressed with lzop; decompress it with `lzop -d` first"),
    (GZIP, "it is compressed with gzip twice; decompress it with `gunzip` first"),
    (b"PK\x03\x04", "it is a compressed zip archive; extract it with `unzip` first"),
    (b"7z\xbc\xaf", "it is a compressed 7z archive; extract it with `7z x` first"),
    (b"QRSNAPSH", "it is a Quorate backup; use `quorate restore`"),
    (b"file ", "it looks like an AOF manifest; pass its directory, or give it a name that ends in .manifest"),
];

/// A file's format, as detected from its first bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Empty,
    /// An RDB file, or the RDB preamble of an AOF.
    Rdb,
    Commands,
}

/// An open file.
pub(crate) struct InputFile {
    pub(crate) path: PathBuf,
    pub(crate) format: Format,
    file: File,
    bytes: u64,
    is_gzip: bool,
}

impl InputFile {
    /// Opens a file, unless it is of another format.
    pub(crate) fn open(path: &Path) -> Result<InputFile, Error> {
        let name = path.display();
        let failed = || Error::io(format!("cannot read {name}"));
        // Opening a pipe could block.
        if !std::fs::metadata(path).map_err(failed())?.is_file() {
            return Err(Error::WrongFormat(format!(
                "cannot import {name}: it is not a regular file, and the import reads its input more than once; save \
                 the data to a file first"
            )));
        }
        let file = File::open(path).map_err(failed())?;
        let bytes = file.metadata().map_err(failed())?.len();
        let mut input =
            InputFile { path: path.to_owned(), format: Format::Empty, file, bytes, is_gzip: false };
        input.is_gzip = input.head().map_err(failed())?.starts_with(GZIP);
        let head = input.head().map_err(failed())?;
        input.format = format_of(path, &head)?;
        Ok(input)
    }

    /// The length of the content, unless it is compressed.
    pub(crate) fn content_bytes(&self) -> Option<u64> {
        (!self.is_gzip).then_some(self.bytes)
    }

    /// Reads the content from its start.
    pub(crate) fn content(&self) -> io::Result<Box<dyn Read>> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        let file = file.take(self.bytes);
        Ok(if self.is_gzip { Box::new(Gunzip(MultiGzDecoder::new(file))) } else { Box::new(file) })
    }

    fn head(&self) -> io::Result<Vec<u8>> {
        let mut head = Vec::new();
        self.content()?.take(HEAD_BYTES).read_to_end(&mut head)?;
        Ok(head)
    }
}

/// Whether the commands of an AOF can start with these bytes.
pub(crate) fn starts_with_command(bytes: &[u8]) -> bool {
    matches!(bytes, [b'*' | b'#', ..])
}

fn format_of(path: &Path, head: &[u8]) -> Result<Format, Error> {
    let other = |cause: &str| {
        Error::WrongFormat(format!(
            "{} is neither an RDB file nor an append-only file: {cause}",
            path.display()
        ))
    };
    if head.is_empty() {
        Ok(Format::Empty)
    } else if head.starts_with(b"REDIS") || head.starts_with(b"VALKEY") {
        Ok(Format::Rdb)
    } else if starts_with_command(head) {
        Ok(Format::Commands)
    } else if head.get(TAR_MAGIC_OFFSET..) == Some(b"ustar") {
        Err(other("it is a tar archive; extract it with `tar -xf` and import the extracted directory"))
    } else if let Some((_, cause)) = OTHER_FORMATS.iter().find(|(magic, _)| head.starts_with(magic)) {
        Err(other(cause))
    } else {
        let start = quoted(&head[..head.len().min(16)]);
        Err(other(&format!("it starts with {start}, expected REDIS, VALKEY or a RESP command")))
    }
}

/// Names gzip in the decoder's errors.
struct Gunzip<R>(MultiGzDecoder<R>);

impl<R: Read> Read for Gunzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.raw_os_error() {
            Some(_) => error,
            None => io::Error::new(error.kind(), format!("corrupt or truncated gzip data: {error}")),
        })
    }
}
