//! Detects the reference server's version and the commands that it supports.

use std::collections::BTreeSet;

use quorate_conformance::random::{Known, Reference, Tokens};
use quorate_resp::Value;

use crate::sides::Connection;

/// Queries the server at `address`.
///
/// # Panics
/// The server's version has no list of known differences.
pub(crate) fn detect(address: &str) -> (Reference, Known) {
    let mut connection = Connection::open(address);
    connection.call(&["HELLO", "3"]);
    let info = connection.call(&["INFO", "server"]).value;
    let info = info.as_str().expect("a text");
    let version = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    let reference = match (version("valkey_version:"), version("redis_version:")) {
        (valkey, _) if valkey.starts_with("9.") => Reference::Valkey91,
        (_, redis) if redis.starts_with("8.") => Reference::Redis82,
        (_, redis) if redis.starts_with("7.0.") => Reference::Redis70,
        versions => panic!("nothing is known of a server of version {versions:?}"),
    };
    let mut tokens = Tokens::new();
    add(&connection.call(&["COMMAND", "DOCS"]).value, &mut tokens);
    if reference == Reference::Redis70 {
        // Redis 7.0 does not document these operations as tokens.
        let operations = ["AND", "OR", "XOR", "NOT"].map(str::to_owned);
        tokens.entry("bitop".to_owned()).or_default().extend(operations);
    }
    (reference, Known(Some((reference, tokens))))
}

fn add(commands: &Value, all: &mut Tokens) {
    let Value::Map(commands) = commands else { panic!("commands by name: {commands:?}") };
    for (name, docs) in commands {
        let mut tokens = BTreeSet::new();
        collect(docs, &mut tokens);
        all.insert(name.as_str().expect("a name").to_owned(), tokens);
        if let Some(subcommands) = field(docs, "subcommands") {
            add(subcommands, all);
        }
    }
}

fn field<'a>(docs: &'a Value, name: &str) -> Option<&'a Value> {
    let Value::Map(fields) = docs else { return None };
    fields.iter().find(|(field, _)| field.as_str() == Some(name)).map(|(_, value)| value)
}

/// Collects the tokens of a command's or an argument's nested arguments.
fn collect(docs: &Value, tokens: &mut BTreeSet<String>) {
    let Some(Value::Array(arguments)) = field(docs, "arguments") else { return };
    for argument in arguments {
        tokens.extend(field(argument, "token").and_then(Value::as_str).map(str::to_owned));
        collect(argument, tokens);
    }
}
