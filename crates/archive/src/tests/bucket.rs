//! The S3 client, against a minimal server on loopback. `tests/backup/run` tests it against MinIO.

use std::time::Duration;

use quorate_tls::{ClientCertificates, Files, Protocols, ServerOptions};

use super::s3_server::{KEY_ID, Server, serve_one};
use super::*;
use crate::Defect;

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

#[tokio::test]
async fn a_server_that_pages_with_markers_is_listed_completely() {
    let server = Server::start().await;
    let writer = Writer::register(server.open("s3://bucket/a")).await;
    let other = ClusterId(u128::MAX);
    writer.archive.register(other, 0, None).await.unwrap();
    writer.archive.put_segment(other, entries(0..=0), Vec::new()).await.unwrap();
    for index in 0..5 {
        writer.segment(index..=index).await;
    }
    server.bucket.lock().unwrap().marker_page = Some(1);
    assert_eq!(writer.ranges().await, [(0, 4)]);
    assert_eq!(writer.archive.end(CLUSTER).await.unwrap().next_index(), Some(5));
    assert_eq!(writer.archive.catalog().await.unwrap().timelines().len(), 2);
}

#[tokio::test]
async fn a_web_page_is_neither_a_listing_nor_a_receipt() {
    let server = Server::start().await;
    let archive = server.open("s3://bucket/a");
    server.bucket.lock().unwrap().is_web_page = true;
    let listed = archive.catalog().await.unwrap_err();
    assert!(listed.is_transient() && listed.to_string().contains("not an S3 listing"), "{listed}");
    let written = archive.put_segment(CLUSTER, entries(0..=0), Vec::new()).await.unwrap_err();
    assert!(written.is_transient() && written.to_string().contains("web page"), "{written}");
}

#[tokio::test]
async fn an_upload_has_the_signed_checksum_that_object_lock_demands() {
    let server = Server::start().await;
    server.open("s3://bucket").store.put("file", "abc".into()).await.unwrap();
    assert_eq!(server.last_header("content-md5"), "kAFQmDzST7DWlj99KOF/cg==");
    assert!(server.last_header("authorization").contains("SignedHeaders=content-md5;host;"));
    assert!(server.last_header("x-amz-content-sha256").starts_with("ba7816bf8f01cfea"));
}

#[tokio::test]
async fn uploads_request_the_encryption_in_the_location() {
    let server = Server::start().await;
    let key = "arn:aws:kms:eu-west-1:111122223333:key/1234abcd";
    for (query, expected) in [
        (String::new(), ["", ""]),
        ("?sse=AES256".to_owned(), ["AES256", ""]),
        ("?sse=aws:kms".to_owned(), ["aws:kms", ""]),
        (format!("?sse=aws:kms&sse-kms-key-id={key}"), ["aws:kms", key]),
    ] {
        Writer::register(server.open(&format!("s3://bucket/a{query}"))).await.segment(0..=0).await;
        let headers = ["x-amz-server-side-encryption", "x-amz-server-side-encryption-aws-kms-key-id"];
        assert_eq!(headers.map(|name| server.last_header(name)), expected);
    }
}

#[tokio::test]
async fn a_bucket_is_reached_as_a_virtual_host() {
    let mut server = Server::start().await;
    server.endpoint = server.endpoint.replace("127.0.0.1", "localhost");
    let writer = Writer::register(server.open("s3://bucket/a?addressing=virtual")).await;
    writer.segment(0..=9).await;
    assert_eq!(writer.read(0, 9).await.unwrap(), entries(0..=9));
    assert!(server.last_header("host").starts_with("bucket.localhost:"));
    assert!(server.bucket.lock().unwrap().objects.keys().all(|key| key.starts_with("a/")));
}

#[tokio::test]
async fn a_self_signed_certificate_is_accepted_from_the_ca_file_and_otherwise_explained() {
    let server = Server::start().await;
    let path = |name: &str| server.directory.path().join(name);
    for name in ["own", "other"] {
        let create = format!(
            "req -config /dev/null -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=s3 -addext \
             subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:TRUE -keyout {name}.key -out {name}.crt"
        );
        let output =
            std::process::Command::new("openssl").args(create.split(' ')).current_dir(path("")).output();
        assert!(output.unwrap().status.success());
    }
    let files = Files { cert: path("own.crt"), key: path("own.key"), ca: None };
    let options =
        ServerOptions { name: "s3", files, clients: ClientCertificates::No, protocols: Protocols::default() };
    let (tls, bucket) = (quorate_tls::Server::load(options).unwrap(), server.bucket.clone());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(stream) = tls.accept(stream).await {
                tokio::spawn(serve_one(stream, bucket.clone()));
            }
        }
    });

    let register = async |ca: &str| {
        let options =
            Options { endpoint: Some(endpoint.clone()), ca_file: Some(path(ca)), ..server.options() };
        Archive::open(&"s3://bucket".parse().unwrap(), &options).unwrap().register(CLUSTER, 0, None).await
    };
    register("own.crt").await.unwrap();
    let error = register("other.crt").await.unwrap_err().to_string();
    assert!(error.contains("self-signed") && error.contains("openssl"), "{error}");
}
