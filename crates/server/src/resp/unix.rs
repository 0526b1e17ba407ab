//! The Unix socket for clients, and the lifetime of its file.
//!
//! Invariants: only a socket file on which no process listens is replaced; the file has its permissions before a client
//! can connect; the file is removed on every path that drops the socket, including a failed start.

use std::fs::{self, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::{UnixListener, UnixStream};

use crate::multi_listener::BACKLOG;

/// A listening Unix socket.
#[derive(Debug)]
pub(crate) struct UnixSocket {
    /// Declared first, so that the file is removed while the socket still keeps other processes from replacing it.
    file: SocketFile,
    listener: UnixListener,
}

/// Removes the file when dropped, unless the path names another file by then.
#[derive(Debug)]
struct SocketFile {
    path: PathBuf,
    identity: (u64, u64),
}

impl UnixSocket {
    /// Listens at `path`. A `mode` of 0 leaves the permissions to the umask, as in Redis.
    pub(crate) fn bind(path: &Path, mode: u32) -> io::Result<UnixSocket> {
        let address = SockAddr::unix(path)?;
        remove_stale(path, &address)?;
        let socket = nonblocking_socket()?;
        socket.bind(&address)?;
        let file = SocketFile { path: path.to_owned(), identity: identity(&fs::symlink_metadata(path)?) };
        if mode != 0 {
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        socket.listen(BACKLOG)?;
        Ok(UnixSocket { file, listener: UnixListener::from_std(socket.into())? })
    }

    pub(super) fn path(&self) -> &Path {
        &self.file.path
    }

    pub(super) async fn accept(&self) -> io::Result<UnixStream> {
        Ok(self.listener.accept().await?.0)
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let is_ours = fs::symlink_metadata(&self.path).is_ok_and(|found| identity(&found) == self.identity);
        if is_ours && let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the Unix socket");
        }
    }
}

/// Removes the socket file that a killed process has left behind.
fn remove_stale(path: &Path, address: &SockAddr) -> io::Result<()> {
    let Ok(found) = fs::symlink_metadata(path) else { return Ok(()) };
    if !found.file_type().is_socket() {
        let why = "the path exists and is not a socket; remove it or choose another path";
        return Err(io::Error::new(ErrorKind::AlreadyExists, why));
    }
    match nonblocking_socket()?.connect(address) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
        // `WouldBlock` means that the listener's backlog is full.
        Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
        _ => Err(io::Error::new(
            ErrorKind::AddrInUse,
            "another process listens on this socket; give each node its own path",
        )),
    }
}

fn nonblocking_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn identity(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_stale_socket_file_is_replaced() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("redis.sock");
        let failure = |path: &Path| UnixSocket::bind(path, 0).expect_err("the path is unusable").kind();

        fs::write(&path, "data").expect("a regular file");
        assert_eq!(failure(&path), ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).expect("the file is kept"), b"data");
        fs::remove_file(&path).expect("the test's file");

        drop(std::os::unix::net::UnixListener::bind(&path).expect("a socket that leaves its file"));
        let socket = UnixSocket::bind(&path, 0o660).expect("the stale file is replaced");
        assert_eq!(fs::metadata(&path).expect("the file").mode() & 0o777, 0o660);
        assert_eq!(failure(&path), ErrorKind::AddrInUse);
        UnixStream::connect(&path).await.expect("the first socket still listens");
        drop(socket);
        assert!(!path.exists());

        assert_eq!(failure(&directory.path().join("missing/redis.sock")), ErrorKind::NotFound);
        assert_eq!(failure(&directory.path().join("x".repeat(200))), ErrorKind::InvalidInput);
    }

    #[tokio::test]
    async fn the_file_of_a_successor_is_not_removed() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("redis.sock");
        let first = UnixSocket::bind(&path, 0).expect("a free path");
        fs::remove_file(&path).expect("the first file");
        let _second = UnixSocket::bind(&path, 0).expect("a free path");
        drop(first);
        assert!(path.exists());
    }
}
