//! The keys that sign a request, for each source of credentials. All requests go to the server on loopback.

use std::fs;

use super::s3_server::{KEY_ID, Server};
use crate::location::Bucket;
use crate::store::s3::Client;
use crate::{Credentials, Options};

/// Uploads a file, and returns the end of the key id that has signed it.
async fn signer(server: &Server, credentials: Credentials, variables: &[(&str, &str)]) -> String {
    let variable =
        |name: &str| variables.iter().find(|(one, _)| *one == name).map(|(_, value)| (*value).to_owned());
    let bucket = Bucket { name: "bucket".to_owned(), ..Bucket::default() };
    let client = Client::new(&bucket, &Options { credentials, ..server.options() }, &variable).unwrap();
    client.put("file", "contents".into()).await.unwrap();
    let authorization = server.last_header("authorization");
    authorization.split_once(&format!("{KEY_ID}-")).unwrap().1.split_once('/').unwrap().0.to_owned()
}

#[tokio::test]
async fn a_profile_applies_unless_keys_or_a_named_file_with_a_default_are_set() {
    let server = Server::start().await;
    let home = server.directory.path();
    let profile =
        |name: &str| format!("[{name}]\naws_access_key_id = {KEY_ID}-{name}\naws_secret_access_key = s\n");
    let (both, only) = (home.join(".aws/credentials"), home.join("only"));
    fs::create_dir(home.join(".aws")).unwrap();
    fs::write(&both, profile("default") + &profile("backup")).unwrap();
    fs::write(&only, profile("backup") + &profile("other")).unwrap();

    let base = [("AWS_PROFILE", "backup"), ("HOME", home.to_str().unwrap())];
    let shared = [("AWS_PROFILE", "other"), ("AWS_SHARED_CREDENTIALS_FILE", only.to_str().unwrap())];
    let key_id = format!("{KEY_ID}-keys");
    let keys = [base[0], base[1], ("AWS_ACCESS_KEY_ID", &key_id), ("AWS_SECRET_ACCESS_KEY", "s")];
    for (credentials, variables, expected) in [
        (Credentials::Environment, &base[..], "backup"),
        (Credentials::Environment, &shared, "other"),
        (Credentials::Environment, &keys, "keys"),
        (Credentials::File(both), &base, "default"),
        (Credentials::File(only.clone()), &base, "backup"),
    ] {
        assert_eq!(signer(&server, credentials, variables).await, expected);
    }
}

#[tokio::test]
async fn a_pod_gets_its_keys_from_its_agent() {
    let server = Server::start().await;
    let (agent, token) = (format!("{}/agent", server.endpoint), server.directory.path().join("token"));
    fs::write(&token, "pod-token").unwrap();
    let variables = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &agent[..]),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token.to_str().unwrap()),
    ];
    assert_eq!(signer(&server, Credentials::Environment, &variables).await, "pod");
    assert_eq!(server.last_header("x-amz-security-token"), "t");
}
