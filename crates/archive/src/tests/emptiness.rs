//! Locations without a cluster's state: empty ones, and mistaken addresses.

use std::fs;

use super::s3_server::Server;
use super::*;

const BINARY: &[u8] = b"QRSNAPSH\x01\0\0\0";
const HARMLESS: [(&str, &[u8]); 6] = [
    ("README", "Sicherungen für Quorate\n".as_bytes()),
    ("notes/owner.txt", b"operations"),
    ("mounted", b""),
    (".DS_Store", BINARY),
    (".snapshot/hourly/file", BINARY),
    ("lost+found/12", BINARY),
];

async fn problem(archive: &Archive) -> String {
    assert!(archive.catalog().await.unwrap().is_empty());
    archive.confirm_empty().await.err().map(|error| error.to_string()).unwrap_or_default()
}

#[tokio::test]
async fn a_directory_is_empty_despite_harmless_files_but_not_above_a_backup() {
    let (parent, writer) = Writer::in_directory().await;
    let root = writer.archive.location().directory().unwrap();
    for (name, contents) in HARMLESS {
        fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
        fs::write(root.join(name), contents).unwrap();
    }
    assert_eq!(problem(&writer.archive).await, "");

    assert!(problem(&open(parent.path())).await.contains(&format!("archive/{CLUSTER}/cluster")));
    for (name, contents) in [("monday", BINARY), ("notes/monday.gz", b"\x1f\x8b\x08\x08")] {
        fs::write(root.join(name), contents).unwrap();
        assert!(problem(&writer.archive).await.contains(name), "{name}");
        fs::remove_file(root.join(name)).unwrap();
    }
}

#[tokio::test]
async fn a_prefix_is_empty_despite_folder_markers_but_not_at_or_above_a_backup() {
    let server = Server::start().await;
    let put = |key: &str, contents: &[u8]| {
        server.bucket.lock().unwrap().objects.insert(key.to_owned(), contents.to_vec())
    };
    for (name, contents) in HARMLESS {
        put(&format!("new/{name}"), contents);
    }
    for marker in ["new", "new/", "new/folder/", "new/folder_$folder$"] {
        put(marker, b"");
    }
    put("files/monday", BINARY);
    Writer::register(server.open("s3://bucket/site/quorate")).await.segment(0..=9).await;

    for (prefix, expected) in [
        ("new", ""),
        ("absent", ""),
        ("files/monday", "download it"),
        ("files", "monday"),
        ("site", "quorate/"),
    ] {
        let problem = problem(&server.open(&format!("s3://bucket/{prefix}"))).await;
        assert!(
            problem.contains(expected) && problem.is_empty() == expected.is_empty(),
            "{prefix}: {problem}"
        );
    }
}

#[tokio::test]
async fn an_invalid_key_blocks_no_restore_but_is_not_emptiness() {
    let server = Server::start().await;
    let own = format!("{CLUSTER}/log//copy");
    for name in ["/quorate.toml", "../up", "line\nbreak", &own] {
        server.bucket.lock().unwrap().objects.insert(format!("site/{name}"), BINARY.to_vec());
    }
    let archive = server.open("s3://bucket/site");
    assert!(problem(&archive).await.contains("cannot be read"));
    let writer = Writer::register(archive).await;
    writer.segment(0..=9).await;
    assert_eq!(writer.archive.catalog().await.unwrap().plan(None, crate::Target::Latest).unwrap().1.last, 9);
}

#[tokio::test]
async fn an_inaccessible_foreign_file_blocks_no_restore() {
    let (_directory, writer) = Writer::in_directory().await;
    writer.segment(0..=9).await;
    for name in ["loop", "log/loop"] {
        std::os::unix::fs::symlink("loop", writer.path(name)).unwrap();
    }
    assert_eq!(writer.ranges().await, [(0, 9)]);
}
