//! The systemd drop-in for paths in the few places that the unit's sandbox hides or protects.
//!
//! Invariant: it lifts whole protections, and lists no path. systemd examines each listed path at the start, so a share
//! that hangs would keep the service down, and one that is mounted later would stay read-only.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use quorate_server::ServeOptions;

use super::mounts::Shares;
use super::{archive, read_optional};
use crate::exit::Failure;
use crate::settings::SETTINGS;
use crate::usage;

/// It sorts before the operator's `override.conf`, which therefore takes precedence.
pub(super) const DROP_IN: &str = "/etc/systemd/system/quorate.service.d/10-paths.conf";
/// The unit's working directory.
pub(super) const STATE_DIRECTORY: &str = "/var/lib/quorate";
const HEADER: &str = "# `quorate install` rewrites this file from the paths in quorate.toml. For other changes, run\n\
                      # `systemctl edit quorate`.\n[Service]\n";
const HOMES: &[&str] = &["/home", "/root", "/run/user"];

pub(super) struct Sandbox {
    lines: BTreeSet<String>,
    installed: Option<String>,
    /// The directories of `rdb-file` and `unixsocket` that are the host's own, with their modes.
    pub(super) directories: Vec<(PathBuf, u32)>,
}

impl Sandbox {
    pub(super) fn of(options: &ServeOptions) -> Result<Sandbox, Failure> {
        let sandbox = Sandbox::new(options, &Shares::of_host(), read_optional(Path::new(DROP_IN))?);
        match sandbox.lines.iter().find(|line| line.contains(char::is_control)) {
            Some(line) => Err(usage(format!(
                "invalid path in {line:?}: a systemd unit cannot hold control characters; nothing was changed"
            ))),
            None => Ok(sandbox),
        }
    }

    fn new(options: &ServeOptions, shares: &Shares, installed: Option<String>) -> Sandbox {
        let resolve = |path: &Path| shares.resolve(&Path::new(STATE_DIRECTORY).join(path));
        let [rdb_dir, socket_dir] =
            [&options.rdb_file, &options.unixsocket].map(|file| file.as_deref().and_then(Path::parent));
        let archive = archive::directory(options.archive.as_deref());
        let written = [Some(options.data_dir.as_path()), archive.as_deref(), rdb_dir, socket_dir];
        let written = Vec::from_iter(written.into_iter().flatten().map(Path::to_owned));
        let files = SETTINGS.iter().filter(|setting| (setting.placeholder)() == "FILE");
        let files = files.filter_map(|setting| (setting.show)(options)).map(PathBuf::from);
        let read = files.chain(archive::directory(options.restore_from.as_deref()));
        // A link must be visible too.
        let used = Vec::from_iter(read.chain(written.clone()).flat_map(|path| [resolve(&path), path]));
        let written = Vec::from_iter(written.iter().map(|path| resolve(path)));
        let is_in = |paths: &[PathBuf], dirs: &[&str]| {
            paths.iter().any(|path| dirs.iter().any(|dir| path.starts_with(dir)))
        };
        let lifted = [
            is_in(&written, HOMES)
                .then_some("ProtectHome=no")
                .or(is_in(&used, HOMES).then_some("ProtectHome=read-only")),
            is_in(&written, &["/usr", "/boot", "/efi"]).then_some("ProtectSystem=no").or(is_in(
                &written,
                &["/etc"],
            )
            .then_some("ProtectSystem=yes")),
            is_in(&used, &["/tmp", "/var/tmp"]).then_some("PrivateTmp=no"),
        ];
        let mut lines = BTreeSet::from_iter(lifted.into_iter().flatten().map(str::to_owned));
        // Paths that are open stay open: under an operator's stricter unit, the node could not write without them.
        let earlier = installed.iter().flat_map(|text| text.lines());
        let opens = |line: &&str| line.starts_with("ReadWritePaths=") || *line == "ProtectSystem=full";
        let has_own_level = lines.iter().any(|line| line.starts_with("ProtectSystem="));
        lines.extend(
            earlier.filter(opens).filter(|line| !has_own_level || line.starts_with('R')).map(str::to_owned),
        );

        let mut sandbox = Sandbox { lines, installed, directories: Vec::new() };
        // The node creates directories in its own, which must be empty at the first start.
        let is_local =
            |dir: &PathBuf| shares.holding(dir).is_none() && !dir.starts_with(resolve(&options.data_dir));
        for (dir, mode) in [(rdb_dir.map(resolve).filter(is_local), 0o750), (socket_dir.map(resolve), 0o755)]
        {
            dir.into_iter().for_each(|dir| sandbox.provide(dir, mode));
        }
        sandbox
    }

    /// Writes or removes the drop-in, and returns whether it has changed.
    pub(super) fn install(&self) -> Result<bool, Failure> {
        let text = self.lines.iter().fold(HEADER.to_owned(), |text, line| text + line + "\n");
        let (path, text) = (Path::new(DROP_IN), (!self.lines.is_empty()).then_some(text));
        if text == self.installed {
            return Ok(false);
        }
        match text {
            Some(text) => super::write_unit_file(path, &text)?,
            None => fs::remove_file(path).with_context(|| format!("cannot remove {DROP_IN}"))?,
        }
        Ok(true)
    }

    /// Arranges for a directory to exist. One in /run is lost at each boot, so systemd has to create it.
    fn provide(&mut self, dir: PathBuf, mode: u32) {
        let Ok(name) = dir.strip_prefix("/run") else {
            self.directories.push((dir, mode));
            return;
        };
        let line = format!("RuntimeDirectory={}", quoted(&name.to_string_lossy()));
        // systemd would take over the directory of another service, and delete it at each stop.
        if !dir.exists() || self.installed.iter().flat_map(|text| text.lines()).any(|own| own == line) {
            self.lines.insert(line);
        }
    }
}

/// Returns a text as one word of a unit file.
fn quoted(text: &str) -> String {
    let text = text.replace('%', "%%").replace('\\', r"\\").replace('"', "\\\"");
    if text.contains([' ', '\'', '\\']) { format!("\"{text}\"") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::parse_file;

    #[test]
    fn only_a_protected_place_needs_a_line_and_earlier_paths_stay_open() {
        for (config, installed, expected) in [
            ("archive = '/mnt/backup/a'\ndata-dir = '/srv/a'", "", ""),
            ("secret-file = '/home/a/secret'", "", "ProtectHome=read-only"),
            ("secret-file = '/home/a/secret'\narchive = '/home/b'", "", "ProtectHome=no"),
            ("data-dir = '/usr/local/a'\nrdb-file = '/etc/a/b'", "ProtectSystem=full", "ProtectSystem=no"),
            ("unixsocket = '/run/absent/a'", "PrivateTmp=no", "RuntimeDirectory=absent"),
            ("", "ProtectHome=read-only\nReadWritePaths=-/mnt", "ReadWritePaths=-/mnt"),
        ] {
            let options = parse_file("", config).unwrap();
            let lines = Sandbox::new(&options, &Shares::default(), Some(installed.into())).lines;
            assert_eq!(Vec::from_iter(lines).join(" "), expected, "{config}");
        }
    }
}
