//! The S3 client, against a minimal server on loopback. `tests/backup/run` tests it against MinIO.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{Credentials, Defect};

const KEY_ID: &str = "TESTKEYID";

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Vec<u8>>,
    is_down: bool,
}

impl Bucket {
    fn respond(&mut self, method: &str, target: &str, authorization: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        // Like Amazon S3, it echoes the request's credentials.
        let error = |status, code: &str| {
            let xml =
                format!("<Error><Code>{code}</Code><Message>No.</Message><Key>{authorization}</Key></Error>");
            (status, xml.into_bytes())
        };
        let url = reqwest::Url::parse(&format!("http://bucket.invalid{target}")).unwrap();
        let Some(key) = url.path().strip_prefix("/bucket") else { return error(404, "NoSuchBucket") };
        match (method, key.trim_start_matches('/')) {
            _ if self.is_down => error(503, "SlowDown"),
            _ if !authorization.contains(KEY_ID) => error(403, "InvalidAccessKeyId"),
            ("GET", "") => (200, self.list(&url.query_pairs().into_owned().collect()).into_bytes()),
            ("GET", key) => self.objects.get(key).map_or(error(404, "NoSuchKey"), |file| (200, file.clone())),
            ("PUT", key) => {
                self.objects.insert(key.to_owned(), body);
                (200, Vec::new())
            }
            ("DELETE", key) => {
                self.objects.remove(key);
                (204, Vec::new())
            }
            _ => error(501, "NotImplemented"),
        }
    }

    fn list(&self, query: &BTreeMap<String, String>) -> String {
        let parameter = |name: &str| query.get(name).map_or("", String::as_str);
        let prefix = parameter("prefix");
        let element = |(key, file): (&String, &Vec<u8>)| {
            let rest = key.strip_prefix(prefix).filter(|_| key.as_str() > parameter("start-after"))?;
            Some(match rest.split_once('/').filter(|_| query.contains_key("delimiter")) {
                Some((name, _)) => {
                    format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>")
                }
                None => format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size>\
                     <LastModified>2026-01-01T00:00:00.000Z</LastModified></Contents>",
                    file.len()
                ),
            })
        };
        let elements: BTreeSet<_> = self.objects.iter().filter_map(element).collect();
        format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(elements))
    }
}

async fn serve_one(stream: TcpStream, bucket: Arc<Mutex<Bucket>>) -> std::io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head).await? == 0 {
            return Ok(());
        }
    }
    let header =
        |name: &str| head.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim();
    let mut body = vec![0; header("content-length:").parse().unwrap_or(0)];
    stream.read_exact(&mut body).await?;
    let request: Vec<_> = head.splitn(3, ' ').collect();
    let (status, body) =
        bucket.lock().unwrap().respond(request[0], request[1], header("authorization:"), body);
    let head = format!(
        "HTTP/1.1 {status} -\r\ncontent-length: {}\r\netag: \"0\"\r\n\
         last-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\nconnection: close\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.into_bytes(), body].concat()).await
}

struct Server {
    bucket: Arc<Mutex<Bucket>>,
    endpoint: String,
    directory: TempDir,
}

impl Server {
    async fn start() -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let server = Server { bucket: Arc::default(), endpoint, directory: tempfile::tempdir().unwrap() };
        let bucket = server.bucket.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve_one(stream, bucket.clone()));
            }
        });
        server.write_credentials(KEY_ID);
        server
    }

    fn write_credentials(&self, key_id: &str) {
        let text = format!("aws_access_key_id = {key_id}\naws_secret_access_key = hunter2\n");
        fs::write(self.directory.path().join("credentials"), text).unwrap();
    }

    fn open(&self, location: &str) -> Archive {
        let options = Options {
            endpoint: Some(self.endpoint.clone()),
            region: Some("test".to_owned()),
            credentials: Credentials::File(self.directory.path().join("credentials")),
            ca_file: None,
        };
        Archive::open(&location.parse().unwrap(), &options).unwrap()
    }
}

#[tokio::test]
async fn a_bucket_works_with_and_without_a_prefix() {
    let server = Server::start().await;
    for location in ["s3://bucket/a/b", "s3://bucket"] {
        let archive = server.open(location);
        assert!(archive.catalog().await.unwrap().is_empty());
        let writer = Writer::register(archive).await;
        writer.segment(0..=9).await;
        let snapshot = writer.snapshot(9).await;
        let segment = writer.segment(10..=19).await;
        assert_eq!(writer.archive.end(CLUSTER).await.unwrap().next_index(), Some(20));
        assert_eq!(writer.read(0, 19).await.unwrap(), entries(0..=19));
        assert_eq!(writer.read_snapshot(&snapshot).await.unwrap(), b"state 9");
        assert_eq!(writer.archive.prune(CLUSTER, 60_000, Duration::ZERO).await.unwrap().files, 1);
        let catalog = writer.archive.catalog().await.unwrap();
        assert_eq!(catalog.timelines()[0].segments(), [segment]);

        server.bucket.lock().unwrap().objects.retain(|key, _| !key.ends_with(".log"));
        let error = file_error(writer.archive.check_segment(&catalog.timelines()[0], &segment).await);
        assert_eq!(
            (error.file, error.defect),
            (format!("{location}/{CLUSTER}/{}", segment.name()), Defect::Missing)
        );
    }
}

#[tokio::test]
async fn a_reader_resumes_after_an_outage() {
    let server = Server::start().await;
    let writer = Writer::register(server.open("s3://bucket")).await;
    writer.segment(0..=9).await;
    let mut reader = writer.archive.read_log(&writer.timeline().await, 0, 9);
    server.bucket.lock().unwrap().is_down = true;
    assert!(reader.next().await.unwrap_err().is_transient());
    server.bucket.lock().unwrap().is_down = false;
    assert_eq!(reader.next().await.unwrap().unwrap().entries, entries(0..=9));
}

#[tokio::test]
async fn errors_give_the_servers_reason_and_no_key() {
    let server = Server::start().await;
    let error = server.open("s3://absent").catalog().await.unwrap_err().to_string();
    assert!(error.contains("NoSuchBucket") && !error.contains(KEY_ID), "{error}");

    server.write_credentials("REVOKED");
    let archive = server.open("s3://bucket");
    let error = archive.register(CLUSTER, 0, None).await.unwrap_err();
    let printed = format!("{error} {error:?} {archive:?}");
    assert!(printed.contains("InvalidAccessKeyId: No."), "{printed}");
    assert!(!printed.contains("REVOKED") && !printed.contains("hunter2"), "{printed}");

    server.write_credentials(KEY_ID);
    archive.register(CLUSTER, 0, None).await.expect("the rotated key is used");
}
