//! Checks the rules of `docs/architecture.md` that the compiler does not: dependencies between crates and layers, the
//! owners of external libraries, file length, and links in the documentation.
//!
//! The checks of sources are plain text searches.

mod repository;

use std::process::Command;

use quorate_testkit::Outcome;
use repository::{files, read, root};
use toml::{Table, Value};

/// The workspace crates that each crate may depend on. A new dependency also belongs in `docs/architecture.md`.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("resp", &[]),
    ("keyspace", &[]),
    ("lua", &[]),
    ("script", &["lua", "resp"]),
    ("commands", &["keyspace", "resp", "script"]),
    ("history", &[]),
    ("mutations", &[]),
    ("fuzzing", &[]),
    ("settings", &[]),
    ("raft-types", &[]),
    ("storage", &["mutations", "raft-types", "settings"]),
    ("service", &[]),
    ("tls", &["service", "settings"]),
    ("client", &["resp", "tls"]),
    ("archive", &["mutations", "service", "settings", "tls"]),
    ("raft", &["mutations", "raft-types", "service", "settings", "storage", "tls"]),
    ("machine", &["commands", "keyspace", "mutations", "raft-types", "resp"]),
    ("recovery", &["commands", "keyspace", "machine", "raft-types", "resp", "settings", "storage"]),
    (
        "engine",
        &[
            "commands",
            "keyspace",
            "machine",
            "mutations",
            "raft",
            "recovery",
            "resp",
            "service",
            "settings",
            "storage",
            "tls",
        ],
    ),
    (
        "node",
        &[
            "commands",
            "connection",
            "engine",
            "keyspace",
            "raft",
            "recovery",
            "resp",
            "server",
            "settings",
            "storage",
            "tls",
        ],
    ),
    ("connection", &["engine", "resp", "tls"]),
    ("replay", &["archive", "recovery", "settings"]),
    ("migrate", &["client", "commands", "keyspace", "resp", "settings", "tls"]),
    (
        "server",
        &[
            "archive",
            "client",
            "commands",
            "connection",
            "engine",
            "keyspace",
            "mutations",
            "recovery",
            "replay",
            "resp",
            "service",
            "settings",
            "tls",
        ],
    ),
    ("load", &["client", "resp", "tls"]),
    ("chaos", &["client", "history", "resp", "tls"]),
    (
        "cli",
        &[
            "archive", "chaos", "client", "engine", "history", "load", "migrate", "recovery", "replay",
            "resp", "server", "settings", "tls",
        ],
    ),
    ("test-features", &["mutations"]),
    ("conformance", &["commands", "keyspace", "resp"]),
    (
        "testkit",
        &["cli", "client", "commands", "engine", "keyspace", "raft", "resp", "server", "storage", "tls"],
    ),
];

/// The only crates that may depend on each of these external libraries.
const ALLOWED_DEPENDENTS: &[(&str, &[&str])] = &[
    ("openraft", &["raft"]),
    ("openraft-rt-tokio", &["raft"]),
    ("sled", &["storage"]),
    ("bincode", &["raft-types", "storage"]),
    ("object_store", &["archive"]),
    ("hyper-rustls", &["archive"]),
    ("axum", &["server"]),
    // The others derive schemas, behind a feature that only the server enables.
    ("utoipa", &["engine", "recovery", "server"]),
    ("utoipa-axum", &["server"]),
    ("clap", &["cli"]),
    ("clap_complete", &["cli"]),
    ("clap_mangen", &["cli"]),
    ("anyhow", &["cli", "replay"]),
    ("shlex", &["settings"]),
    ("mlua", &["script"]),
    ("mlua-sys", &["lua"]),
    ("rustls", &["tls"]),
    ("tokio-rustls", &["tls"]),
    ("mad-turmoil", &["testkit"]),
];

/// Within a crate, the only paths that may use a library.
const ALLOWED_PATHS: &[(&str, &str, &[&str])] =
    &[("server", "axum::", &["src/admin/"]), ("storage", "sled::", &["src/durable_sled.rs", "src/error.rs"])];

/// The layers of `engine`, lowest first. A layer may use only those before it; tests are exempt. A new layer also belongs
/// in `docs/architecture.md`.
const LAYERS: &[&str] = &[
    "membership",
    "metrics",
    "host",
    "clients",
    "requests",
    "apply",
    "replication",
    "session",
    "cluster",
    "services",
    "parts",
    "node",
];

const LINES_MAX: usize = 600;
/// Files that may be longer, and why.
const LENGTH_EXEMPTIONS: &[(&str, &str)] = &[];

/// Returns a crate's normal dependencies, for all targets.
fn dependencies(krate: &str) -> Vec<String> {
    let manifest: Table = read(&format!("crates/{krate}/Cargo.toml")).parse().expect("a valid manifest");
    let targets = manifest.get("target").and_then(Value::as_table).into_iter().flat_map(Table::values);
    let tables = targets.filter_map(|target| target.get("dependencies")).chain(manifest.get("dependencies"));
    tables.filter_map(Value::as_table).flat_map(Table::keys).cloned().collect()
}

fn crates() -> Vec<String> {
    let manifests = files("crates", "Cargo.toml").into_iter();
    let mut names: Vec<_> = manifests.filter_map(|path| path.split('/').nth(1).map(str::to_owned)).collect();
    names.dedup();
    names
}

fn assert_none(what: &str, found: &[String]) {
    assert!(found.is_empty(), "{what}:\n  {}", found.join("\n  "));
}

#[test]
fn crate_dependencies_follow_the_layer_order() {
    let mut found = Vec::new();
    for krate in crates() {
        let Some((_, allowed)) = ALLOWED_DEPENDENCIES.iter().find(|(name, _)| *name == krate) else {
            found.push(format!("{krate} has no row in ALLOWED_DEPENDENCIES"));
            continue;
        };
        for name in dependencies(&krate) {
            if name.strip_prefix("quorate-").is_some_and(|to| !allowed.contains(&to)) {
                found.push(format!("{krate} -> {name}"));
            }
        }
    }
    assert_none("dependencies that docs/architecture.md does not allow", &found);
}

#[test]
fn external_libraries_have_one_owner() {
    let mut found = Vec::new();
    for krate in crates() {
        for name in dependencies(&krate) {
            if ALLOWED_DEPENDENTS
                .iter()
                .any(|(library, to)| *library == name && !to.contains(&krate.as_str()))
            {
                found.push(format!("{krate} depends on {name}"));
            }
        }
    }
    for (krate, text, paths) in ALLOWED_PATHS {
        let paths: Vec<_> = paths.iter().map(|path| format!("crates/{krate}/{path}")).collect();
        for file in files(&format!("crates/{krate}/src"), ".rs") {
            let here = read(&file).lines().any(|line| mentions(line, text));
            if here && !paths.iter().any(|path| file.starts_with(path)) {
                found.push(format!("{file} names {text}"));
            }
        }
    }
    assert_none("uses of a library outside its owner", &found);
}

/// Whether a line of code contains `text` as a whole path, not as the end of a longer name.
fn mentions(line: &str, text: &str) -> bool {
    let code = line.split("//").next().unwrap_or_default();
    code.match_indices(text).any(|(at, _)| !code[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_'))
}

/// The names that follow `crate::` in a file's code, with their lines; its tests are left out.
fn imports(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (at, line) in text.lines().enumerate().take_while(|(_, line)| *line != "mod tests {") {
        let code = line.split("//").next().unwrap_or_default();
        for path in code.split("crate::").skip(1) {
            let name: String = path.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
            found.push((at + 1, name));
        }
    }
    found
}

/// Mutations (deliberate bugs) are compiled in only for the crates of tests, and no shipped crate depends on those.
#[test]
fn no_shipped_crate_enables_mutations() {
    const FOR_TESTS: [&str; 2] = ["testkit", "test-features"];
    let plain = ["quorate-mutations.workspace = true", "name = \"quorate-mutations\""];
    let path = "quorate-mutations = { path = \"crates/mutations\", version = ";
    let mut found = Vec::new();
    for manifest in files("crates", "Cargo.toml").into_iter().chain(["Cargo.toml".to_owned()]) {
        let text = read(&manifest);
        let named = text.lines().filter(|line| line.contains("quorate-mutations"));
        let enabling = named.filter(|line| {
            let is_path = line.strip_prefix(path).is_some_and(|rest| !rest.contains("features"));
            !plain.contains(line) && !is_path
        });
        if FOR_TESTS.iter().all(|krate| manifest != format!("crates/{krate}/Cargo.toml")) {
            found.extend(enabling.map(|line| format!("{manifest}: {line}")));
        }
    }
    for krate in crates() {
        let is_for_tests =
            |name: &String| name.strip_prefix("quorate-").is_some_and(|to| FOR_TESTS.contains(&to));
        found.extend(
            dependencies(&krate).into_iter().filter(is_for_tests).map(|name| format!("{krate} -> {name}")),
        );
    }
    // Without `-p`, a build has the features of `test-features`. Mutations also need debug assertions.
    let manifest: Table = read("Cargo.toml").parse().expect("a valid manifest");
    for profile in ["release", "dist"] {
        if manifest["profile"][profile].to_string().contains("debug-assertions") {
            found.push(format!("the profile {profile} sets debug-assertions"));
        }
    }
    assert_none("dependencies that could enable mutations in a release", &found);
}

/// Cargo unifies features, so those of the library's dependencies apply to the whole application.
#[test]
fn the_workspace_forces_no_log_level_on_applications() {
    let manifest: Table = read("Cargo.toml").parse().expect("a valid manifest");
    let tracing = &manifest["workspace"]["dependencies"]["tracing"];
    assert!(!tracing.to_string().contains("max_level"), "tracing = {tracing}");
}

/// Cargo gives an application's own use of a crate the features that the library enables.
#[test]
fn the_library_enables_no_feature_that_changes_what_an_application_does() {
    let plain: &[&str] = &["rustls tls12"];
    let always = [
        "hyper http2",
        "hyper-util http2",
        "reqwest",
        "rustls logging",
        "serde_json arbitrary_precision",
        "serde_json preserve_order",
        "tokio test-util",
        "toml preserve_order",
        "tracing log",
    ];
    for (features, further) in [("testing", plain), ("server", &[])] {
        let line = format!(
            "tree --frozen -e normal --prefix none -f {{p}},{{f}} -p quorate-node --features {features}"
        );
        let tree =
            Outcome::of(Command::new(env!("CARGO")).args(line.split(' ')).current_dir(root())).success();
        for crate_line in tree.out.lines() {
            let words = Vec::from_iter(crate_line.split([' ', ',']));
            let is_enabled = |banned: &&&str| {
                banned.split(' ').next() == Some(words[0])
                    && banned.split(' ').all(|word| words.contains(&word))
            };
            assert_eq!(always.iter().chain(further).find(is_enabled), None, "with the feature {features}");
        }
    }
}

/// With a second provider, the application's own rustls builders panic.
#[test]
fn only_default_features_select_a_rustls_provider() {
    let providers = |arguments: &str| {
        let line =
            format!("tree --frozen --edges normal --invert rustls --depth 0 --format {{f}} {arguments}");
        let tree =
            Outcome::of(Command::new(env!("CARGO")).args(line.split(' ')).current_dir(root())).success();
        ["ring", "aws_lc_rs"].map(|provider| tree.out.trim().split(',').any(|feature| feature == provider))
    };
    assert_eq!(providers("-p quorate-node --no-default-features --features server"), [false, false]);
    assert_eq!(providers("-p quorate-node"), [true, false]);
    assert_eq!(providers("-p quorate-tls"), [true, false]);
}

#[test]
fn engine_layers_use_only_lower_layers() {
    let source = "crates/engine/src/";
    let mut found = Vec::new();
    for file in files(source, ".rs") {
        let Some((layer, rest)) = file[source.len()..].split_once('/') else {
            // The fuzz targets use every layer, and are not shipped.
            if !["/lib.rs", "/fuzzing.rs"].iter().any(|name| file.ends_with(name)) {
                found.push(format!("{file} is in no layer"));
            }
            continue;
        };
        let Some(height) = LAYERS.iter().position(|name| *name == layer) else {
            found.push(format!("{file}: {layer} has no row in LAYERS"));
            continue;
        };
        if rest.split('/').any(|part| part == "tests" || part == "tests.rs") {
            continue;
        }
        for (line, name) in imports(&read(&file)) {
            // A re-export at the crate root would bypass the layers, so it is rejected too.
            let is_below = LAYERS[..=height].contains(&name.as_str());
            if !is_below {
                found.push(format!("{file}:{line}: {layer} uses crate::{name}"));
            }
        }
    }
    assert_none("imports from a higher layer or from the crate root", &found);
}

/// No client is served below `level::MIN`, so the features up to that level are optional only in the replay of a log.
#[test]
fn only_the_crates_that_apply_entries_check_old_feature_levels() {
    let table = read("crates/commands/src/levels.rs");
    let (old, _) =
        table.split_once(&format!("\n    {} {{", quorate_engine::level::MIN + 1)).expect("the next level");
    let is_constant = |name: &&str| name.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'));
    let names = old.lines().filter_map(|line| line.trim().strip_suffix(';')).filter(is_constant);
    let features = Vec::from_iter(names.map(|name| format!("State::{name}")));
    assert!(features.contains(&"State::LEASES".to_owned()), "{features:?}");
    let mut found = Vec::new();
    for krate in crates().iter().filter(|krate| !["commands", "machine"].contains(&krate.as_str())) {
        for file in files(&format!("crates/{krate}"), ".rs") {
            let (text, is_test) = (read(&file), file.contains("/tests"));
            let used = features.iter().filter(|feature| !is_test && text.contains(*feature));
            found.extend(used.map(|feature| format!("{file}: {feature}")));
        }
    }
    assert_none("checks of a feature level that every serving cluster has", &found);
}

/// Only Raft and tools drive them, so they must not depend on a runtime.
#[test]
fn the_state_machine_and_recovery_need_no_async_runtime() {
    let (mut open, mut found) = (vec!["machine".to_owned(), "recovery".to_owned()], Vec::new());
    while let Some(krate) = open.pop() {
        for name in dependencies(&krate) {
            open.extend(name.strip_prefix("quorate-").map(str::to_owned));
            found.extend(name.starts_with("tokio").then(|| format!("{krate} -> {name}")));
        }
    }
    assert_none("dependencies on an async runtime", &found);
}

#[test]
fn the_crates_that_apply_entries_have_the_determinism_lints() {
    let lints = read("crates/keyspace/clippy.toml");
    for krate in ["resp", "lua", "script", "commands", "machine"] {
        assert_eq!(read(&format!("crates/{krate}/clippy.toml")), lints, "{krate}");
    }
}

/// The protocol takes the time and its inputs as arguments. Only its tests may read a clock.
#[test]
fn the_raft_protocol_does_no_io() {
    let libraries = ["openraft", "tokio", "futures_util", "parking_lot", "tracing", "rand_", "getrandom"];
    let std = ["async", "await", "sync::", "thread", "fs::", "io::", "net::", "now()", "elapsed()"];
    let own = ["adapters", "transport", "Transport", "wire", "types", "Log::", "SnapshotStore"];
    let mut found = Vec::new();
    for file in files("crates/raft/src/protocol", ".rs") {
        for line in read(&file).lines().take_while(|line| *line != "mod tests {") {
            let used = libraries.iter().chain(&std).chain(&own).filter(|text| mentions(line, text));
            found.extend(used.map(|text| format!("{file} uses {text}")));
        }
    }
    assert_none("what belongs in raft's adapters", &found);
}

#[test]
fn files_have_a_readable_length() {
    let mut found = Vec::new();
    for file in ["crates", "benches", "tests"].into_iter().flat_map(|dir| files(dir, ".rs")) {
        let lines = read(&file).lines().count();
        if lines > LINES_MAX && !LENGTH_EXEMPTIONS.iter().any(|(name, _)| *name == file) {
            found.push(format!("{file}: {lines} lines"));
        }
    }
    assert_none("split these files, or add them to LENGTH_EXEMPTIONS", &found);
}

#[test]
fn crates_have_a_module_doc() {
    let roots = files("crates", ".rs").into_iter().filter(|file| {
        let mut parts = file.split('/').skip(2);
        parts.next() == Some("src") && matches!(parts.next(), Some("lib.rs" | "main.rs"))
    });
    let undocumented: Vec<_> = roots.filter(|file| !read(file).starts_with("//! ")).collect();
    assert_none("crates without a module doc", &undocumented);
}

/// The anchor that a heading gets.
fn anchor(heading: &str) -> String {
    let heading = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// The anchors of a page's headings. A comment in a code block is not a heading.
fn anchors(page: &str) -> Vec<String> {
    let prose = page.split("```").step_by(2).flat_map(str::lines);
    prose.filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// Returns the reason if a link from this page is broken.
fn broken(page: &str, link: &str) -> Option<String> {
    if link.contains("://") || link.starts_with("mailto:") {
        return None;
    }
    let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
    let dir = page.rsplit_once('/').map_or(".", |(dir, _)| dir);
    let target = if file.is_empty() { page.to_owned() } else { format!("{dir}/{file}") };
    if !root().join(&target).exists() {
        return Some(format!("{page}: {link} is not there"));
    }
    let known = fragment.is_empty() || anchors(&read(&target)).iter().any(|anchor| anchor == fragment);
    (!known).then(|| format!("{page}: {link} is not a heading there"))
}

#[test]
fn links_of_the_documentation_resolve() {
    let mut found = Vec::new();
    let top_level = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"].map(str::to_owned);
    for page in files("docs", ".md").into_iter().chain(top_level) {
        let text = read(&page);
        for part in text.split("](").skip(1) {
            found.extend(part.split(')').next().and_then(|link| broken(&page, link)));
        }
        // A source path in backticks must exist too, unless it is a pattern.
        for word in text.split('`').skip(1).step_by(2).filter(|word| word.starts_with("crates/")) {
            if !word.contains(['<', '{', ' ', '*']) && !root().join(word).exists() {
                found.push(format!("{page}: `{word}` is not there"));
            }
        }
    }
    assert_none("links that lead nowhere", &found);
}

#[test]
fn embedding_examples_match_the_doctests() {
    let sources: String = files("crates/node/src", ".rs").iter().map(|path| read(path)).collect();
    let comments = sources.lines().map(str::trim_start);
    let comments = comments.filter_map(|line| line.strip_prefix("//!").or(line.strip_prefix("///")));
    let shown = comments.filter(|line| !line.starts_with(" # "));
    let compiled: String =
        shown.map(|line| line.strip_prefix(' ').unwrap_or(line).to_owned() + "\n").collect();
    let page = read("docs/embedding.md") + &read("README.md");
    let examples: Vec<_> =
        page.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert!(!examples.is_empty(), "the page has examples");
    for example in examples {
        assert!(compiled.contains(example), "this example of the library is no doctest:\n{example}");
    }
}
