//! The interface through which a simulation replaces the directory or the bucket.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::{Child, Object, START_BYTES};

/// A simulated object store. A request that fails may still have taken effect.
pub trait Objects: std::fmt::Debug + Send + Sync {
    /// Writes a file atomically.
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>>;
    /// Reads a file, or returns `None` if it does not exist.
    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, io::Result<Option<Vec<u8>>>>;
    /// Lists the files whose keys start with a prefix.
    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, io::Result<Vec<Object>>>;
    /// Deletes files.
    fn delete(&self, keys: Vec<String>) -> BoxFuture<'_, io::Result<()>>;
}

pub(super) async fn list(
    objects: &dyn Objects,
    directory: &str,
    after: Option<String>,
) -> io::Result<Vec<Object>> {
    let mut files = objects.list(&format!("{directory}/")).await?;
    files.retain(|file| Some(&file.key) > after.as_ref());
    Ok(files)
}

pub(super) async fn children(objects: &dyn Objects, directory: &str) -> io::Result<Vec<Child>> {
    let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
    let files = objects.list(&prefix).await?;
    let names = files.iter().filter_map(|file| {
        let path = file.key.strip_prefix(&prefix)?;
        Some(path.split_once('/').map_or((path, Some(file.bytes)), |(directory, _)| (directory, None)))
    });
    let names: BTreeSet<(&str, Option<u64>)> = names.collect();
    Ok(names.into_iter().map(|(name, file_bytes)| Child { name: name.to_owned(), file_bytes }).collect())
}

pub(super) async fn read_start(objects: &dyn Objects, key: &str) -> io::Result<Vec<u8>> {
    let mut start = objects.get(key).await?.ok_or(io::ErrorKind::NotFound)?;
    start.truncate(START_BYTES);
    Ok(start)
}
