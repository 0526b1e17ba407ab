//! Generates `docs/configuration.md` from the settings table.

use std::fmt::Write as _;

use super::SETTINGS;

/// Renders the page.
pub(super) fn page() -> String {
    let mut page = String::from(INTRODUCTION);
    let mut group = "";
    for setting in SETTINGS {
        if setting.group != group {
            group = setting.group;
            let _ = write!(
                page,
                "\n## {group}\n\n| setting | value | default | description |\n|---|---|---|---|\n"
            );
        }
        let default = setting.default().map_or_else(String::new, |d| format!("`{d}`"));
        let value = format!("{} {}", (setting.placeholder)().replace('|', "\\|"), setting.bounds());
        let _ = writeln!(page, "| `{}` | {} | {default} | {} |", setting.name, value.trim_end(), setting.doc);
    }
    page
}

const INTRODUCTION: &str = "\
# Node settings

Configure a node with a TOML file (`quorate serve --config FILE`), environment variables or flags.
Flags override environment variables, which override the file.
For example, `data-dir` is `data-dir = \"...\"` in the file, `QUORATE_DATA_DIR` in the environment and `--data-dir` as a flag.
An empty environment variable unsets a setting that has no default.
`quorate serve --print-config` prints every setting and its source, as a valid configuration file.
`INFO` reports the file's absolute path as `config_file`.

Durations are written as `250ms`, `10s`, `5m` or `1h`. Sizes are in bytes, or written as `64kb`, `64mb` or `1gb` (powers of 1024).
In the file, `peers` may be a table and lists may be arrays.

[Cluster settings](settings.md), such as passwords, `maxmemory` and keyspace notifications, are replicated. Change them
with `CONFIG SET` on any node, or with `PATCH /v1/settings` in the admin API.

This page is generated from `crates/settings/src/table.rs`. To regenerate it, run
`QUORATE_BLESS=1 cargo test -p quorate-cli configuration`.
";

#[cfg(test)]
mod tests {
    #[test]
    fn the_page_on_configuration_is_fresh() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/configuration.md");
        let expected = super::page();
        if std::env::var_os("QUORATE_BLESS").is_some() {
            std::fs::write(path, &expected).expect("writes the page");
        }
        let found = std::fs::read_to_string(path).unwrap_or_default();
        assert!(found == expected, "docs/configuration.md is stale; renew it with QUORATE_BLESS=1");
    }
}
