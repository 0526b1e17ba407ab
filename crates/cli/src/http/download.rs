//! The download of a backup or a snapshot, as a reader that resumes at its offset when a connection breaks.

use std::io::{self, Read};
use std::time::Duration;

use anyhow::anyhow;
use quorate_server::admin::ProblemKind;

use super::{AdminClient, CallError};
use crate::exit::{Code, Failure};

/// Time limit for one connection. The next connection resumes at the same offset.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(540);
/// The download fails after this many consecutive connections without progress.
const FAILURES_MAX: u32 = 10;
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// A file of known length, from `GET /v1/backups/{id}`.
pub(crate) struct Download {
    client: AdminClient,
    id: String,
    offset: u64,
    bytes: u64,
    body: Option<Box<dyn Read>>,
    /// Connections that have failed since the last progress.
    failures: u32,
}

impl Download {
    /// Opens the first connection.
    pub(crate) fn start(client: &AdminClient, id: &str, bytes: u64) -> Result<Download, Failure> {
        let client = client.clone();
        let mut download = Download { client, id: id.to_owned(), offset: 0, bytes, body: None, failures: 0 };
        download.body = Some(download.connect()?);
        Ok(download)
    }

    /// Reads the next bytes. Returns 0 at the end of the file.
    pub(crate) fn next(&mut self, buffer: &mut [u8]) -> Result<usize, Failure> {
        let left = usize::try_from(self.bytes - self.offset).unwrap_or(usize::MAX).min(buffer.len());
        if left == 0 {
            return Ok(0);
        }
        loop {
            let mut body = match self.body.take() {
                Some(body) => body,
                None => self.connect()?,
            };
            match body.read(&mut buffer[..left]) {
                Ok(0) => self.fail(anyhow!("the node sent no data"))?,
                Ok(read) => {
                    (self.body, self.failures) = (Some(body), 0);
                    self.offset += read as u64;
                    return Ok(read);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => self.body = Some(body),
                Err(error) => self.fail(error.into())?,
            }
        }
    }

    fn connect(&mut self) -> Result<Box<dyn Read>, Failure> {
        let path = format!("/v1/backups/{}?offset={}", self.id, self.offset);
        loop {
            let result = self.client.with_timeout(DOWNLOAD_TIMEOUT).get_stream(&path);
            match result {
                Ok(body) => return Ok(body),
                Err(error) if error.is_transient() => self.fail(Failure::from(error).reason)?,
                Err(error) => return Err(error.into()),
            }
            self.client.rotate();
        }
    }

    /// Counts a failed connection, and waits before the next one.
    fn fail(&mut self, reason: anyhow::Error) -> Result<(), Failure> {
        self.failures += 1;
        if self.failures >= FAILURES_MAX {
            let context = format!("cannot download the snapshot {} from byte {}", self.id, self.offset);
            return Err(Failure::new(Code::Unavailable, reason.context(context)));
        }
        std::thread::sleep(RETRY_BACKOFF);
        Ok(())
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.next(buffer).map_err(|failure| io::Error::other(failure.to_string()))
    }
}

impl CallError {
    /// Whether the node reported this kind of problem.
    pub(crate) fn is(&self, kind: ProblemKind) -> bool {
        matches!(self, Self::Problem(problem) if problem.kind == kind)
    }

    /// Whether an idempotent request is worth repeating.
    pub(crate) fn is_transient(&self) -> bool {
        !matches!(self, Self::Problem(_)) || self.is_busy() || self.is(ProblemKind::Timeout)
    }
}
