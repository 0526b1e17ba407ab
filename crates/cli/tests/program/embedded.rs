//! The tools against servers that run inside an application, whose only thread is blocked meanwhile.

use std::path::Path;

use ::quorate::Server;
use quorate_testkit::process::free_ports;

use crate::run_quorate;

async fn start(dir: &Path, join: Option<&Server>) -> Server {
    let peer = free_ports(1)[0];
    let cluster = match join {
        Some(first) => format!("join = '{}'", first.node().peer_addr()),
        None => format!("node = 1\npeers = '1={peer}'"),
    };
    let settings = format!(
        "{cluster}\ndata-dir = {dir:?}\npeer-bind = '{peer}'\nresp-bind = '127.0.0.1:0'\nadmin-bind = '127.0.0.1:0'\n\
         segment-bytes = '1mb'"
    );
    let server = ::quorate::serve(&settings).await.unwrap();
    server.node().serving().await.unwrap();
    server
}

#[tokio::test]
async fn cluster_doctor_and_backup_work_against_an_embedded_server() {
    let dir = tempfile::tempdir().unwrap();
    let old = start(&dir.path().join("old"), None).await;
    old.node().client().set("key", "value").await.unwrap();
    let new = start(&dir.path().join("new"), Some(&old)).await;
    let run = |line: &str| run_quorate(&format!("{line} --url {}", new.admin_addr().unwrap()));

    let id = new.node().id().unwrap().0;
    run(&format!("cluster promote {id} --force")).success();
    run(&format!("cluster transfer {id}")).success();
    assert_eq!(run("cluster status --json").json()["nodes"][id.to_string()]["role"], "leader");

    let doctor = run("doctor --json");
    assert!(doctor.out.contains("no-fault-tolerance"), "two voters survive no failure: {}", doctor.printed());
    let backup = dir.path().join("backup");
    run(&format!("backup {}", backup.display())).success();
    assert_eq!(run_quorate(&format!("verify {} --json", backup.display())).json()["keys"], 1);
    let (old, new) = tokio::join!(old.stop(), new.stop());
    old.and(new).unwrap();
}
