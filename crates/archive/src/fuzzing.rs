//! Fuzz targets for this crate's tests and for `fuzz/`. Each returns whether it accepts the input, and panics if an
//! accepted input violates an invariant.

use std::time::Duration;

use bytes::Bytes;

use crate::format::{Name, body, frame};
use crate::store::Object;
use crate::{ClusterId, Defect, Location, Target, Timeline, retention};

/// The cluster of the fixture.
pub(crate) const CLUSTER: ClusterId = ClusterId(u128::from_be_bytes(*b"0123456789abcdef"));

/// Decodes the frame of a file named `cluster`.
pub fn file(bytes: &[u8]) -> bool {
    frame::decode(CLUSTER, Name::Cluster, bytes).is_ok()
}

/// Fixes the checksums first, to reach the code behind them.
pub fn sealed_file(bytes: &[u8]) -> bool {
    let mut bytes = bytes.to_vec();
    if bytes.len() >= frame::HEADER_BYTES {
        frame::seal(&mut bytes);
    }
    file(&bytes)
}

/// Decodes every kind of body. Each has only one encoding.
pub fn body(bytes: &[u8]) -> bool {
    let shared = Bytes::copy_from_slice(bytes);
    let encoded = [
        body::decode_cluster(shared.clone()).ok().map(body::encode_cluster),
        body::decode_segment(shared)
            .ok()
            .and_then(|segment| body::encode_segment(&segment.entries, &segment.digests)),
        body::decode_manifest(bytes, 1).ok().map(|checksums| body::encode_manifest(&checksums)),
    ];
    assert!(encoded.iter().flatten().all(|encoded| encoded == bytes));
    encoded.iter().any(Option::is_some)
}

/// Builds a timeline from file names, one per line. Both ends of every range must have a plan whose log is complete.
pub fn listing(bytes: &[u8]) -> bool {
    let object = |key: &str| Object { key: key.to_owned(), bytes: 1, modified_ms: 0 };
    let objects: Vec<_> = String::from_utf8_lossy(bytes).lines().map(object).collect();
    let timeline = Timeline::new(CLUSTER, String::new(), Err(Defect::Missing), &objects);
    let ranges = timeline.ranges();
    assert!(ranges.windows(2).all(|pair| pair[0].last.index < pair[1].first.index));
    for moment in ranges.first().into_iter().chain(ranges.last()).flat_map(|range| [range.first, range.last])
    {
        let plan = timeline.plan(Target::Index(moment.index)).expect("a range is restorable");
        let reached = timeline.chain(plan.first, plan.last).last().map(|segment| segment.last.index);
        assert!(reached.or(plan.snapshot.map(|snapshot| snapshot.at.index)) >= Some(moment.index));
    }
    for target in [Target::Latest, Target::Time(2500), Target::Index(7)] {
        drop(timeline.plan(target));
    }
    drop(timeline.missing());
    drop(retention::select(&timeline, objects, 3000, Duration::ZERO));
    !ranges.is_empty()
}

/// Parses a location, which must survive a round trip.
pub fn location(bytes: &[u8]) -> bool {
    let Ok(location) = String::from_utf8_lossy(bytes).parse::<Location>() else { return false };
    assert_eq!(location.to_string().parse().ok(), Some(location));
    true
}

/// Parses a credentials file. The keys must be valid in an HTTP header.
pub fn credentials(bytes: &[u8]) -> bool {
    let Ok(keys) = crate::store::credentials::parse(&String::from_utf8_lossy(bytes), "default") else {
        return false;
    };
    for key in [keys.key_id, keys.secret_key].into_iter().chain(keys.token) {
        assert!(object_store::HeaderValue::from_str(&key).is_ok());
    }
    true
}

/// Checks a page of an S3 listing. Only a continuation token may be added.
pub fn page(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let Ok(page) = crate::store::listing::check(&text, None) else { return false };
    assert!(page == text || page.contains("<NextContinuationToken>"));
    true
}

#[cfg(test)]
mod tests {
    use quorate_fuzzing::{Allocator, Parser};

    use super::*;
    use crate::format::PART_BYTES;
    use crate::tests::released;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    fn record() -> Vec<Vec<u8>> {
        vec![released::files(&released::fixture())["cluster"].clone()]
    }

    #[test]
    fn any_file() {
        Parser::new("archive-file", file, record()).rejects_truncated().fuzz(2000);
    }

    #[test]
    fn any_file_with_right_checksums() {
        Parser::new("archive-sealed-file", sealed_file, record()).allocates(2 * PART_BYTES, 200).fuzz(3000);
    }

    #[test]
    fn any_body() {
        let mut bodies = released::bodies(&released::fixture());
        bodies.retain(|name, _| !name.ends_with(".part") && !name.ends_with(".gap"));
        Parser::new("archive-body", body, bodies.into_values().collect()).fuzz(5000);
    }

    #[test]
    fn any_listing() {
        let names: Vec<_> =
            released::files(&released::fixture()).into_keys().map(|name| name + "\n").collect();
        let valid = vec![names.concat().into_bytes()];
        let words = names.iter().map(String::as_str).chain(["18446744073709551614", "00000000000000000000"]);
        Parser::new("archive-listing", listing, valid).words(words).fuzz(2000);
    }

    #[test]
    fn any_page() {
        let valid = "<ListBucketResult><IsTruncated>true</IsTruncated><Contents><Key>a</Key></Contents></ListBucketResult>";
        Parser::new("archive-page", page, vec![valid.into()])
            .words([
                "<NextMarker>",
                "<NextContinuationToken>",
                "<NextContinuationToken/>",
                "<CommonPrefixes>",
                "</",
                "é",
            ])
            .fuzz(3000);
    }

    #[test]
    fn any_location() {
        let valid = [
            "/backup",
            "file:///backup",
            "s3://bucket/a/b?endpoint=http://[::1]:9000/x&region=auto",
            "s3://bucket?addressing=virtual&sse=aws:kms&sse-kms-key-id=alias/a",
        ];
        Parser::new("archive-location", location, valid.map(Vec::from).into())
            .words(["://", "/", "?", "&", "@", " ", "..", "https://"])
            .fuzz(5000);
    }

    #[test]
    fn any_credentials() {
        let valid =
            "[default]\naws_access_key_id = a\nexport AWS_SECRET_ACCESS_KEY='b'\naws_session_token=c\n";
        Parser::new("archive-credentials", credentials, vec![valid.into()]).fuzz(3000);
    }
}
