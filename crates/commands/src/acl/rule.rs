//! Parsing helpers and errors for the rules of `ACL SETUSER`.

/// An invalid rule, with Redis' message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum RuleError {
    #[error("Unknown command or category name in ACL")]
    Unknown,
    #[error("Syntax error")]
    Syntax,
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try \
         'resetkeys' to start with an empty list of patterns"
    )]
    PatternAfterAll,
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. \
         Try 'resetchannels' to start with an empty list of channels"
    )]
    ChannelAfterAll,
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
    )]
    BadHash,
    #[error("Allowing first-arg of a subcommand is not supported")]
    FirstArgOfSubcommand,
}

/// Whether the text contains a NUL or a byte that C's `isspace` accepts.
pub(super) fn has_spaces(text: &[u8]) -> bool {
    text.iter().any(|byte| matches!(byte, b' ' | b'\t'..=b'\r' | 0))
}

/// Joins the arguments of a parenthesised selector into one rule.
///
/// # Errors
/// The argument with an unmatched opening parenthesis.
pub(super) fn merge_selector_args<'a>(args: &[&'a [u8]]) -> Result<Vec<Vec<u8>>, &'a [u8]> {
    let mut rules = Vec::with_capacity(args.len());
    let mut open: Option<(Vec<u8>, &'a [u8])> = None;
    for arg in args {
        if arg.starts_with(b"(") && !arg.ends_with(b")") {
            open = Some((arg.to_vec(), arg));
        } else if let Some((mut selector, first)) = open.take() {
            selector.push(b' ');
            selector.extend_from_slice(arg);
            if arg.ends_with(b")") {
                rules.push(selector);
            } else {
                open = Some((selector, first));
            }
        } else {
            rules.push(arg.to_vec());
        }
    }
    match open {
        Some((_, first)) => Err(first),
        None => Ok(rules),
    }
}
