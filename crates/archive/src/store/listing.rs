//! Checks of a page of an S3 listing, before `object_store` parses it.
//!
//! That library takes any XML or HTML for a listing, and ends at the first page without a continuation token. But a
//! server without `ListObjectsV2` continues a truncated page at a *marker*. Such a page gets a token that holds its marker.
//!
//! The library also rejects a whole listing for one key that is not a valid path, so such keys are masked.

use std::borrow::Cow;
use std::ops::Range;

use object_store::path::Path;
use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;

/// The start of a token that holds a marker. It needs no escaping in XML or in a URL.
const MARKER_TOKEN: &str = "quorate-marker-";
/// Takes the place of the rest of a key, from its first segment that is not valid in a path.
pub(crate) const MASKED: &str = "(invalid path)";
const TOKEN_PARAMETER: &str = "continuation-token";

/// Why a response is not a usable page.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    #[error("the response is not an S3 listing; check the endpoint, and any proxy in front of it")]
    NotAListing,
    #[error("the server truncated the listing, and gave no position from which it continues")]
    Truncated,
}

/// Returns a page that has a continuation token if it is truncated. `requested` is the token of its request.
pub(crate) fn check<'a>(page: &'a str, requested: Option<&str>) -> Result<Cow<'a, str>, Problem> {
    let is_truncated = last_element(page, "IsTruncated").map(str::trim);
    if is_truncated.is_none() && !page.contains("<ListBucketResult") {
        return Err(Problem::NotAListing);
    }
    if !is_truncated.is_some_and(|text| text.eq_ignore_ascii_case("true") || text == "1") {
        return Ok(page.into());
    }
    // A server that ignores the position would send the same page forever.
    let advances = |token: &str| requested != Some(&*unescape(token).unwrap_or(token.into()));
    if let Some(token) = last_element(page, "NextContinuationToken") {
        return if advances(token) { Ok(page.into()) } else { Err(Problem::Truncated) };
    }
    // Only a listing with a delimiter must state its marker.
    let last_key = || last_element(page, "Key").filter(|_| texts(page, &["CommonPrefixes"]).next().is_none());
    let token =
        last_element(page, "NextMarker").or_else(last_key).map(|marker| format!("{MARKER_TOKEN}{marker}"));
    let token = token.filter(|token| advances(token)).ok_or(Problem::Truncated)?;
    let mut page = page
        .replace("<NextContinuationToken></NextContinuationToken>", "")
        .replace("<NextContinuationToken/>", "");
    let end = page.rfind("</").ok_or(Problem::NotAListing)?;
    page.insert_str(end, &format!("<NextContinuationToken>{token}</NextContinuationToken>"));
    Ok(page.into())
}

/// Masks the keys and prefixes of a page that have an empty or relative segment, or a control character.
pub(super) fn mask_invalid_keys(page: &str) -> String {
    let is_valid = |escaped: &str| unescape(escaped).is_ok_and(|key| Path::parse(key).is_ok());
    let (mut masked, mut copied) = (String::with_capacity(page.len()), 0);
    for text in texts(page, &["Key", "Prefix"]).filter(|text| !is_valid(&page[text.clone()])) {
        let ends = page[text.clone()].match_indices('/').map(|(slash, _)| text.start + slash + 1);
        let valid_end = ends.take_while(|end| is_valid(&page[text.start..*end])).last();
        masked.extend([&page[copied..valid_end.unwrap_or(text.start)], MASKED]);
        copied = text.end;
    }
    masked + &page[copied..]
}

/// Returns the continuation token of a request.
pub(super) fn requested_token(url: &url::Url) -> Option<String> {
    url.query_pairs().find(|(name, _)| name == TOKEN_PARAMETER).map(|(_, token)| token.into_owned())
}

/// Returns the query for `ListObjects`, if the token in a query for `ListObjectsV2` holds a marker.
pub(super) fn marker_query(query: &str) -> Option<String> {
    let start = format!("{TOKEN_PARAMETER}={MARKER_TOKEN}");
    let marker = query.split('&').find_map(|parameter| parameter.strip_prefix(&start))?;
    let is_common =
        |parameter: &&str| parameter.starts_with("prefix=") || parameter.starts_with("delimiter=");
    Some(
        query.split('&').filter(is_common).fold(format!("marker={marker}"), |query, more| query + "&" + more),
    )
}

/// Returns the text of the last element with this name, unless it is empty. The text stays escaped.
fn last_element<'a>(page: &'a str, name: &str) -> Option<&'a str> {
    texts(page, &[name]).last().map(|text| &page[text]).filter(|text| !text.is_empty())
}

/// Locates the text at the start of each element that has one of these names. It stops at malformed XML, which the
/// library then rejects.
fn texts(page: &str, names: &[&str]) -> impl Iterator<Item = Range<usize>> {
    let mut reader = Reader::from_str(page);
    // A key that is not escaped properly is masked.
    reader.config_mut().allow_dangling_amp = true;
    std::iter::from_fn(move || {
        loop {
            match reader.read_event().ok()? {
                Event::Start(tag) if names.contains(&tag.local_name().as_ref()) => {
                    let start = page.len() - reader.get_ref().len();
                    return Some(start..start + page[start..].find('<')?);
                }
                Event::Eof => return None,
                _ => {}
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invalid_keys_are_masked() {
        for (key, valid) in [
            ("a//b", Some("a/")),
            ("a//", Some("a/")),
            ("//a", Some("/")),
            ("a/./b", Some("a/")),
            ("a/b/..", Some("a/b/")),
            ("a/b\n", Some("a/")),
            ("a/b&#13;", Some("a/")),
            ("a/&#x1;b", Some("a/")),
            ("a/&#0;b", Some("a/")),
            ("a//b&c", Some("a/")),
            ("a/it&#39;s/..b/", None),
            ("a&#x2F;é&amp;b", None),
            ("<![CDATA[a&b]]>", None),
            ("/a", None),
            ("", None),
        ] {
            let page = |key: &str| format!("<Contents><Key>{key}</Key></Contents><Prefix>{key}</Prefix>");
            let expected = valid.map_or(key.to_owned(), |valid| format!("{valid}{MASKED}"));
            assert_eq!(mask_invalid_keys(&page(key)), page(&expected));
        }
    }

    #[test]
    fn the_pages_of_all_servers_pass_unchanged() {
        for page in [
            "<ListBucketResult/>",
            "<ListBucketResult><Prefix/>\n<Prefix></Prefix></ListBucketResult>\0<",
            "\u{feff}<?xml version=\"1.0\"?>\n<ListBucketResult xmlns=\"a>b\"><Key>é</Key></ListBucketResult>",
            "<ListObjectsV2Output><IsTruncated> false </IsTruncated></ListObjectsV2Output>",
            "<A><NextContinuationToken>&amp;</NextContinuationToken><IsTruncated>True</IsTruncated></A>",
        ] {
            assert_eq!(check(page, None).map(|page| mask_invalid_keys(&page)).as_deref(), Ok(page));
        }
    }

    #[test]
    fn a_truncated_page_continues_or_fails() {
        let (keys, empty_token) =
            ("<Key>a</Key><Key>b</Key>", "<NextContinuationToken/><NextMarker>m</NextMarker>");
        for (elements, requested, expected) in [
            ("<NextContinuationToken>t</NextContinuationToken>", None, Some("t")),
            ("<NextContinuationToken>t</NextContinuationToken>", Some("t"), None),
            ("<NextContinuationToken>&lt;&amp;</NextContinuationToken>", Some("<&"), None),
            (empty_token, None, Some("quorate-marker-m")),
            (keys, Some("quorate-marker-a"), Some("quorate-marker-b")),
            (keys, Some("quorate-marker-b"), None),
            ("<Key>a</Key><CommonPrefixes></CommonPrefixes>", None, None),
            ("", None, None),
        ] {
            let page =
                format!("<ListBucketResult><IsTruncated>true</IsTruncated>{elements}</ListBucketResult>");
            let checked = check(&page, requested);
            let token = checked.as_deref().map(|page| last_element(page, "NextContinuationToken").unwrap());
            assert_eq!(token, expected.ok_or(&Problem::Truncated), "{elements} after {requested:?}");
        }
    }
}
