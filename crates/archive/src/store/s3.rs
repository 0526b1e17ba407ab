//! An S3-compatible bucket as object storage.
//!
//! Only `PutObject`, `GetObject`, `ListObjectsV2` and `DeleteObject` are used, and `ListObjects` on a server that
//! lacks its successor.

use std::error::Error as _;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::HttpClient;
use object_store::path::Path;
use object_store::{BackoffConfig, ObjectStore, ObjectStoreExt, PutOptions, RetryConfig};
use quorate_service::Blocking;
use tracing::instrument::WithSubscriber;

use super::credentials::{self, Variables};
use super::http::{ContentMd5, Transport};
use super::{Child, Object, START_BYTES};
use crate::location::{Bucket, parse_endpoint, parse_region, virtual_host};
use crate::{Error, Options};

/// The longest wait for a response, or for more of its body.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// An upload may take one second longer than [`RESPONSE_TIMEOUT`] for each of this many bytes.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 128 << 10;
const RETRIES_MAX: usize = 3;
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// No retry starts later than this after the first attempt.
const RETRY_TIMEOUT: Duration = Duration::from_secs(8);
const CONCURRENT_DELETES_MAX: usize = 16;

pub(crate) struct Client {
    s3: AmazonS3,
    prefix: String,
}

// The client's own `Debug` output includes the access key id.
impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Client(…)")
    }
}

impl Client {
    pub(crate) fn new(bucket: &Bucket, options: &Options, variable: Variables<'_>) -> Result<Client, Error> {
        let choose = |option: &Option<String>, own: &Option<String>, names: [&str; 2]| {
            option.clone().or_else(|| own.clone()).or_else(|| names.into_iter().find_map(variable))
        };
        let endpoint =
            choose(&options.endpoint, &bucket.endpoint, ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
        let endpoint = endpoint.as_deref().map(parse_endpoint).transpose()?;
        let region = choose(&options.region, &bucket.region, ["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let region = parse_region(region.as_deref().unwrap_or("us-east-1"))?;
        let is_plaintext = endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http:"));

        let transport = Transport::new(endpoint.as_deref(), is_plaintext, &region, options)?;
        let backoff = BackoffConfig { init_backoff: RETRY_BACKOFF, ..BackoffConfig::default() };
        let http = HttpClient::new(transport.clone());
        let mut builder =
            credentials::configure(AmazonS3Builder::new(), &options.credentials, variable, http)?
                .with_bucket_name(&bucket.name)
                .with_region(region)
                .with_virtual_hosted_style_request(bucket.is_virtual_hosted)
                .with_disable_bulk_delete(true)
                .with_retry(RetryConfig { backoff, max_retries: RETRIES_MAX, retry_timeout: RETRY_TIMEOUT })
                // TLS already protects the body, and hashing it would occupy a runtime thread.
                .with_unsigned_payload(!is_plaintext)
                .with_http_connector(transport.clone());
        if let Some(endpoint) = endpoint {
            let url =
                if bucket.is_virtual_hosted { virtual_host(&endpoint, &bucket.name)? } else { endpoint };
            builder = builder.with_endpoint(url);
        }
        let invalid = |error: object_store::Error| Error::Location { reason: error.to_string() };
        // The library exports these keys only as text.
        for (key, value) in
            [("server_side_encryption", &bucket.sse), ("sse_kms_key_id", &bucket.sse_kms_key_id)]
        {
            if let Some(value) = value {
                builder = builder.with_config(key.parse().map_err(invalid)?, value);
            }
        }
        let s3 = builder.build().map_err(invalid)?;
        transport.sign_as(&s3);
        Ok(Client { s3, prefix: bucket.prefix.clone() })
    }

    fn path(&self, key: &str) -> io::Result<Path> {
        Path::parse(format!("{}/{key}", self.prefix)).map_err(io::Error::other)
    }

    pub(crate) async fn put(&self, key: &str, bytes: Bytes) -> io::Result<()> {
        let timeout =
            RESPONSE_TIMEOUT + Duration::from_secs(bytes.len() as u64 / UPLOAD_BYTES_PER_SECOND_MIN);
        let (body, mut options) = (bytes.clone(), PutOptions::default());
        options.extensions.insert(Blocking::Threads.run(move || ContentMd5::of(&body)).await);
        within(timeout, self.s3.put_opts(&self.path(key)?, bytes.into(), options))
            .await?
            .map(drop)
            .map_err(explain)
    }

    pub(super) async fn get(&self, key: &str) -> io::Result<Option<Vec<u8>>> {
        let mut chunks = match within(RESPONSE_TIMEOUT, self.s3.get(&self.path(key)?)).await? {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            response => response.map_err(explain)?.into_stream(),
        };
        let mut file = Vec::new();
        while let Some(chunk) = within(RESPONSE_TIMEOUT, chunks.next()).await? {
            file.extend_from_slice(&chunk.map_err(explain)?);
        }
        Ok(Some(file))
    }

    pub(super) async fn list(&self, key: &str, after: Option<String>) -> io::Result<Vec<Object>> {
        let directory = self.path(key)?;
        let mut listing = match after {
            Some(after) => self.s3.list_with_offset(Some(&directory), &self.path(&after)?),
            None => self.s3.list(Some(&directory)),
        };
        let mut objects = Vec::new();
        while let Some(object) = within(RESPONSE_TIMEOUT, listing.next()).await? {
            let object = object.map_err(explain)?;
            if let Some(key) = object.location.as_ref().strip_prefix(self.prefix.as_str()) {
                objects.push(Object {
                    key: key.trim_start_matches('/').to_owned(),
                    bytes: object.size,
                    modified_ms: object.last_modified.timestamp_millis(),
                });
            }
        }
        Ok(objects)
    }

    pub(super) async fn children(&self, key: &str) -> io::Result<Vec<Child>> {
        let directory = self.path(key)?;
        let listing = within(RESPONSE_TIMEOUT, self.s3.list_with_delimiter(Some(&directory)))
            .await?
            .map_err(explain)?;
        let directories = listing.common_prefixes.iter().map(|path| (path, None));
        let files = listing.objects.iter().map(|object| (&object.location, Some(object.size)));
        // A folder marker has the path of its directory.
        let children = directories.chain(files).filter(|(path, _)| **path != directory);
        Ok(children
            .filter_map(|(path, file_bytes)| Some(Child { name: path.filename()?.to_owned(), file_bytes }))
            .collect())
    }

    pub(super) async fn read_start(&self, key: &str) -> io::Result<Vec<u8>> {
        let mut chunks =
            within(RESPONSE_TIMEOUT, self.s3.get(&self.path(key)?)).await?.map_err(explain)?.into_stream();
        let mut start = Vec::new();
        while start.len() < START_BYTES
            && let Some(chunk) = within(RESPONSE_TIMEOUT, chunks.next()).await?
        {
            start.extend_from_slice(&chunk.map_err(explain)?);
        }
        start.truncate(START_BYTES);
        Ok(start)
    }

    pub(super) async fn is_prefix_an_object(&self) -> io::Result<bool> {
        if self.prefix.is_empty() {
            return Ok(false);
        }
        match within(RESPONSE_TIMEOUT, self.s3.get(&self.path("")?)).await? {
            // An empty object is a folder marker.
            Ok(object) => Ok(object.meta.size > 0),
            // A policy for `PREFIX/*` denies this request.
            Err(object_store::Error::NotFound { .. } | object_store::Error::PermissionDenied { .. }) => {
                Ok(false)
            }
            Err(error) => Err(explain(error)),
        }
    }

    pub(super) async fn delete(&self, keys: Vec<String>) -> io::Result<()> {
        let deletions = stream::iter(keys).map(|key| async move {
            match within(RESPONSE_TIMEOUT, self.s3.delete(&self.path(&key)?)).await? {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                result => result.map_err(explain),
            }
        });
        deletions.buffer_unordered(CONCURRENT_DELETES_MAX).try_collect().await
    }
}

/// Awaits a request with a timeout. The library's log line for each retry is dropped: callers report outages.
async fn within<T>(timeout: Duration, request: impl Future<Output = T>) -> io::Result<T> {
    let request = request.with_subscriber(tracing::Dispatch::none());
    tokio::time::timeout(timeout, request).await.map_err(|_| {
        io::Error::new(io::ErrorKind::TimedOut, format!("no response within {} s", timeout.as_secs()))
    })
}

/// Reduces an error to its root cause.
fn explain(error: object_store::Error) -> io::Error {
    let mut cause = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        // An I/O error does not list the error that it wraps as its source.
        let mut wrapped =
            std::iter::successors(error.downcast_ref::<io::Error>(), |error| error.get_ref()?.downcast_ref());
        if let Some(rejection) = wrapped.find(|error| quorate_tls::is_rejection(error)) {
            return io::Error::other(format!("TLS: {}", quorate_tls::explain(rejection)));
        }
        (cause, source) = (error.to_string(), error.source());
    }
    io::Error::other(without_response_body(&cause))
}

/// Keeps only the code and message of an XML error response. The rest can echo the access key id and session token.
fn without_response_body(text: &str) -> String {
    let Some((status, body)) = text.split_once('<') else {
        return text.trim_end_matches([':', ' ']).to_owned();
    };
    let element = |name: &str| Some(body.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let parts = [Some(status.trim_end_matches([':', ' ', '\n'])), element("Code"), element("Message")];
    parts.into_iter().flatten().collect::<Vec<_>>().join(": ")
}
