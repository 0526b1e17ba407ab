//! The proof that a location without a cluster's state is empty, and is not a mistaken address of one.
//!
//! An empty cluster may form only then. Backups are binary files, however they were moved, renamed or packed. So a
//! location is empty if it holds only text files, besides the directories that file systems add.

use crate::format::Name;
use crate::model::cluster_of_directory;
use crate::store::is_temporary;
use crate::store::listing::MASKED;
use crate::{Archive, Error};

/// The directories of file systems and file servers, besides hidden ones such as `.snapshot`.
const SYSTEM_DIRECTORIES: [&str; 8] = [
    "lost+found",
    "#recycle",
    "#snapshot",
    "~snapshot",
    "@eaDir",
    "@Recycle",
    "$RECYCLE.BIN",
    "System Volume Information",
];
/// The most files and directories that are inspected.
const INSPECTED_MAX: usize = 1000;

impl Archive {
    /// Confirms that a location with an empty [`Catalog`](crate::Catalog) holds nothing else that could be a backup.
    ///
    /// # Errors
    /// The store is unreachable, or the location is a file, or has a binary file at any depth.
    pub async fn confirm_empty(&self) -> Result<(), Error> {
        let location = self.location().describe("");
        let not_empty = |found: String| Error::NotEmpty { location: location.clone(), found };
        if self.store.is_root_a_file().await? {
            return Err(not_empty(
                "it is an object, not the prefix of an archive; to restore a backup file, download it first"
                    .to_owned(),
            ));
        }
        let (mut directories, mut inspected) = (vec![String::new()], 0);
        while let Some(directory) = directories.pop() {
            for child in self.store.children(&directory).await? {
                let key = if directory.is_empty() {
                    child.name.clone()
                } else {
                    format!("{directory}/{}", child.name)
                };
                if child.name.starts_with('.')
                    || SYSTEM_DIRECTORIES.contains(&child.name.as_str())
                    || is_own(&key)
                {
                    continue;
                }
                inspected += 1;
                if inspected > INSPECTED_MAX {
                    return Err(not_empty(format!(
                        "it has more than {INSPECTED_MAX} other files; expected an archive or an empty location"
                    )));
                }
                match child.file_bytes {
                    _ if child.name == MASKED => {
                        return Err(not_empty(format!(
                            "it has the object {key}, which cannot be read and may belong to a backup; expected \
                             an archive or an empty location"
                        )));
                    }
                    None => directories.push(key),
                    Some(0) => {}
                    Some(_) if is_text(&self.store.read_start(&key).await?) => {}
                    Some(_) => {
                        return Err(not_empty(format!(
                            "it has the file {key}, which may belong to a backup; expected the directory \
                             that holds the cluster ids, a backup file, or an empty location"
                        )));
                    }
                }
            }
        }
        Ok(())
    }
}

/// Returns whether the catalog has accounted for a file.
fn is_own(key: &str) -> bool {
    key.split_once('/').is_some_and(|(directory, name)| {
        cluster_of_directory(directory).is_some() && (Name::parse(name).is_some() || is_temporary(name))
    })
}

/// The start of a file may end within a character.
fn is_text(start: &[u8]) -> bool {
    !start.contains(&0) && str::from_utf8(start).err().is_none_or(|error| error.error_len().is_none())
}
