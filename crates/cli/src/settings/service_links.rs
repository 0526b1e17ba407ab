//! Recognises the variables that Kubernetes and Docker links set for each Service near a container.
//!
//! Those of a Service whose name starts with `quorate` look like settings. For `quorate-tls`, one even is:
//! `QUORATE_TLS_PORT=tcp://10.96.0.12:6380`.

const PROTOCOLS: [&str; 3] = ["TCP", "UDP", "SCTP"];

/// Whether this is `NAME_PORT=tcp://HOST:PORT`. No setting accepts such a value.
pub(super) fn is_link_url(name: &str, value: &str) -> bool {
    let has_scheme = |(scheme, _): (&str, &str)| PROTOCOLS.contains(&scheme.to_ascii_uppercase().as_str());
    name.ends_with("_PORT") && value.split_once("://").is_some_and(has_scheme)
}

/// Whether a variable has any of the forms of a service link.
pub(super) fn is_link(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    let is_port = |words: &[&str]| matches!(words, ["PORT", number, protocol] if number.parse::<u16>().is_ok() && PROTOCOLS.contains(protocol));
    is_link_url(name, value)
        || name.ends_with("_SERVICE_HOST")
        || words.windows(2).any(|words| words == ["SERVICE", "PORT"])
        || words.windows(3).any(is_port)
}
