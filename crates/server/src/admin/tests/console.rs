//! The console's files, and the input checks of its routes.

use super::*;

#[tokio::test]
async fn every_file_of_the_console_is_served_under_a_strict_policy() {
    let (_, api) = api(Fake::default(), AdminOptions::default());
    let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/admin/console");
    for file in std::fs::read_dir(directory).expect("a directory") {
        let name = file.expect("a file").file_name().into_string().expect("UTF-8");
        let line = if name == "index.html" { "GET /".to_owned() } else { format!("GET /console/{name}") };
        let response = send(&api, &line, &[], "").await;
        assert_eq!(response.status, 200, "{name} needs a row in FILES");
        let policy = response.header("content-security-policy");
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    }
    assert_eq!(send(&api, "GET /console/..%2Fmod.rs", &[], "").await.problem().status, 404);
}

#[test]
fn the_page_works_under_a_path() {
    let page = include_str!("../console/index.html");
    assert!(!page.contains("src=\"/") && !page.contains("href=\"/"));
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_queries_are_rejected() {
    let node = TestNode::start().await;
    let api = node.api();
    let long = "x".repeat(600);
    for path in [
        "keys?db=256",
        "keys?limit=0",
        "keys?limit=501",
        "keys?type=json",
        "keys?cursor=281474976710656",
        "keys?match=a",
        &format!("keys?pattern={long}"),
        "key?name=%5Cq",
        "key?cursor=a",
        "key?cursor=1-2-3",
        "history?seconds=-1",
        "clients?limit=0",
        &format!("clients?filter={long}"),
    ] {
        let problem = send(&api, &format!("GET /v1/{path}"), &[], "").await.problem();
        assert_eq!(problem.kind, ProblemKind::Invalid, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_other_origins_cannot_request_keys_or_clients() {
    let node = TestNode::start().await;
    let api = node.api();
    for (site, status) in [("same-origin", 200), ("none", 200), ("same-site", 403), ("cross-site", 403)] {
        let header = format!("Sec-Fetch-Site: {site}");
        for line in [
            "GET /v1/clients",
            "GET /v1/key",
            "GET /v1/keys?pattern=a*",
            "GET /v1/largest-keys",
            "GET /v1/hot-keys",
            "GET /v1/doctor/full",
        ] {
            assert_eq!(send(&api, line, &[&header], "").await.status, status, "{line} {site}");
        }
        assert_eq!(send(&api, "GET /", &[&header], "").await.status, 200, "a link to the console");
    }
}
