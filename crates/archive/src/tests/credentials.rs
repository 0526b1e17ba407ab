//! The keys that sign a request, for each source of credentials. All requests go to the server on loopback.

use std::fs;

use super::s3_server::{KEY_ID, Server};
use crate::location::Bucket;
use crate::store::s3::Client;
use crate::{Credentials, Options};

fn client(server: &Server, credentials: Credentials, variables: &[(&str, &str)]) -> Client {
    let variable =
        |name: &str| variables.iter().find(|(one, _)| *one == name).map(|(_, value)| (*value).to_owned());
    let bucket = Bucket { name: "bucket".to_owned(), ..Bucket::default() };
    Client::new(&bucket, &Options { credentials, ..server.options() }, &variable).unwrap()
}

/// Uploads a file, and returns the end of the key id that has signed it.
async fn signer(server: &Server, credentials: Credentials, variables: &[(&str, &str)]) -> String {
    client(server, credentials, variables).put("file", "contents".into()).await.unwrap();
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

const AGENT: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN";
const TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";

#[tokio::test]
async fn a_pod_gets_its_keys_from_its_agent() {
    let server = Server::start().await;
    let (agent, file) = (format!("{}/agent", server.endpoint), server.directory.path().join("token"));
    for text in ["pod-token", "pod-token\n", "\u{feff}pod-token\r\n\r\n"] {
        fs::write(&file, text).unwrap();
        let variables = [(AGENT, &agent[..]), (TOKEN_FILE, file.to_str().unwrap()), (TOKEN, "the file wins")];
        assert_eq!(signer(&server, Credentials::Environment, &variables).await, "pod", "{text:?}");
    }
    assert_eq!(server.last_header("x-amz-security-token"), "t");
    let open_agent = format!("{}/open-agent", server.endpoint);
    for variables in [&[(AGENT, &agent[..]), (TOKEN, "pod-token\n")][..], &[(AGENT, &open_agent[..])]] {
        assert_eq!(signer(&server, Credentials::Environment, variables).await, "pod");
    }
}

#[tokio::test]
async fn the_token_file_is_read_again_when_the_keys_expire() {
    let server = Server::start().await;
    let file = server.directory.path().join("token");
    for (path, is_cached) in [("agent", true), ("expiring-agent", false)] {
        let agent = format!("{}/{path}", server.endpoint);
        let variables = [(AGENT, &agent[..]), (TOKEN_FILE, file.to_str().unwrap())];
        let client = client(&server, Credentials::Environment, &variables);
        fs::write(&file, "pod-token").unwrap();
        client.put("file", "contents".into()).await.unwrap();
        for (text, message) in [("secret\nsecret", "expected one line"), ("secret", "status 401")] {
            fs::write(&file, text).unwrap();
            let error = client.put("file", "contents".into()).await.err().map(|error| error.to_string());
            assert_eq!(error.is_none(), is_cached, "{path}: {error:?}");
            assert!(
                error.iter().all(|error| error.contains(message) && !error.contains("secret")),
                "{error:?}"
            );
        }
    }
}
