//! The systemd drop-in that opens the unit's sandbox for the paths in a configuration.
//!
//! Invariant: no backup store can keep the service from starting. systemd examines each listed path at the start. The
//! prefix `-` excuses a missing one, but not one that fails or hangs. So a network share is opened through the
//! directory above its mount point, which also lets a running node see the share when it is mounted again.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};

use anyhow::Context;
use quorate_archive::Location;
use quorate_server::ServeOptions;

use super::{mounts, read_optional};
use crate::exit::Failure;
use crate::service_user::printed_by;
use crate::settings::SETTINGS;
use crate::usage;

/// It sorts before the operator's `override.conf`, which therefore takes precedence.
pub(super) const DROP_IN: &str = "/etc/systemd/system/quorate.service.d/10-paths.conf";
/// The unit's working directory, and the only one that it may write to without the drop-in.
pub(super) const STATE_DIRECTORY: &str = "/var/lib/quorate";
const HEADER: &str = "# `quorate install` rewrites this file from the paths in quorate.toml. For other changes, run\n\
                      # `systemctl edit quorate`.\n[Service]\n";
/// The only way to open the root directory.
const OPEN_ROOT: &str = "ProtectSystem=full";
/// As in Linux.
const SYMLINKS_MAX: u32 = 40;

pub(super) struct Sandbox {
    /// The mount points of network shares, whether or not they are mounted.
    shares: Vec<PathBuf>,
    lines: BTreeSet<String>,
    installed: Option<String>,
    /// The unit and the operator's own drop-ins. Empty if systemd does not run.
    unit: String,
    /// Whether the node uses a path that `unit` does not allow.
    is_needed: bool,
    /// The directories that the node cannot create from inside the sandbox, with their modes. The archive is not among
    /// them, because a new directory would hide a missing mount.
    pub(super) directories: Vec<(PathBuf, u32)>,
}

impl Sandbox {
    pub(super) fn of(options: &ServeOptions) -> Result<Sandbox, Failure> {
        let shares = mounts::shares();
        let installed = read_optional(Path::new(DROP_IN))?;
        let unit = printed_by("systemctl", &["cat", "quorate.service"]).unwrap_or_default();
        let unit = unit.replacen(installed.as_deref().unwrap_or_default(), "", 1);
        let mut sandbox = Sandbox {
            shares,
            lines: BTreeSet::new(),
            installed,
            unit,
            is_needed: false,
            directories: Vec::new(),
        };
        sandbox.open(options);
        match sandbox.lines.iter().find(|line| line.contains(char::is_control)) {
            Some(line) => Err(usage(format!(
                "invalid path in {line:?}: a systemd unit cannot hold control characters; nothing was changed"
            ))),
            None => Ok(sandbox),
        }
    }

    /// Writes or removes the drop-in, and returns whether it has changed.
    pub(super) fn install(&self) -> Result<bool, Failure> {
        let text = self.lines.iter().fold(HEADER.to_owned(), |text, line| text + line + "\n");
        let (path, text) = (Path::new(DROP_IN), Some(text).filter(|_| !self.lines.is_empty()));
        if text == self.installed {
            return Ok(false);
        }
        match text {
            Some(text) => {
                let created = path.parent().map_or(Ok(()), fs::create_dir_all);
                created.with_context(|| format!("cannot write {DROP_IN}"))?;
                super::write_atomically(path, &text, 0o644, None)?;
            }
            None => fs::remove_file(path).with_context(|| format!("cannot remove {DROP_IN}"))?,
        }
        Ok(true)
    }

    pub(super) fn opens_root(&self) -> bool {
        self.lines.contains(OPEN_ROOT)
    }

    fn open(&mut self, options: &ServeOptions) {
        let files = SETTINGS.iter().filter(|setting| (setting.placeholder)() == "FILE");
        let files = files.filter_map(|setting| (setting.show)(options)).map(PathBuf::from);
        for path in files.chain(directory(options.restore_from.as_deref())) {
            self.reveal(&path);
        }
        let data_dir = self.reveal(&options.data_dir);
        self.allow_writes(&data_dir, &data_dir);
        if let Some(archive) = directory(options.archive.as_deref()) {
            let archive = self.reveal(&archive);
            // The node creates the archive in its parent, unless that belongs to the system.
            let parent = archive.parent().filter(|parent| !Path::new("/var/lib").starts_with(parent));
            self.allow_backups(&archive, parent.unwrap_or(&archive));
        }
        if let Some(dir) = options.rdb_file.as_deref().and_then(Path::parent) {
            let dir = self.reveal(dir);
            self.allow_backups(&dir, &dir);
            // The node creates directories in its own, which must be empty at the first start.
            if self.share_of(&dir).is_none() && !dir.starts_with(&data_dir) {
                self.provide(dir, 0o750);
            }
        }
        if let Some(dir) = options.unixsocket.as_deref().and_then(Path::parent) {
            let dir = self.reveal(dir);
            self.allow_writes(&dir, &dir);
            self.provide(dir, 0o755);
        }
    }

    /// Makes a path visible, and returns it without symbolic links.
    fn reveal(&mut self, path: &Path) -> PathBuf {
        let real = self.resolve(path);
        let is_in = |dirs: &[&str]| dirs.iter().any(|dir| path.starts_with(dir) || real.starts_with(dir));
        if is_in(&["/home", "/root", "/run/user"]) {
            self.lines.insert("ProtectHome=read-only".into());
            self.is_needed |= self.unit_keeps("ProtectHome", "yes");
        }
        if is_in(&["/tmp", "/var/tmp"]) {
            self.lines.insert("PrivateTmp=no".into());
            self.is_needed |= self.unit_keeps("PrivateTmp", "yes");
        }
        real
    }

    /// Opens `dir`, so that the node can write to `path` in it.
    fn allow_writes(&mut self, path: &Path, dir: &Path) {
        if dir.starts_with(self.resolve(Path::new(STATE_DIRECTORY))) {
            return;
        }
        let is_needed = !self.unit_allows_writes(path);
        self.is_needed |= is_needed;
        if dir != Path::new("/") {
            self.lines.insert(format!("ReadWritePaths={}", quoted(&format!("-{}", dir.display()))));
        } else if is_needed {
            self.lines.insert(OPEN_ROOT.into());
        }
    }

    fn unit_allows_writes(&self, path: &Path) -> bool {
        let lists = [("ReadWritePaths", "/"), ("RuntimeDirectory", "/run"), ("StateDirectory", "/var/lib")];
        !self.unit_keeps("ProtectSystem", "strict")
            || lists.into_iter().any(|(name, base)| {
                let dir = |word: &str| self.resolve(&Path::new(base).join(word.trim_start_matches('-')));
                words(&self.unit, name).into_iter().any(|word| path.starts_with(dir(word)))
            })
    }

    /// Returns whether a setting of the unit still has the package's value.
    fn unit_keeps(&self, name: &str, packaged: &str) -> bool {
        words(&self.unit, name).last().is_none_or(|value| *value == packaged)
    }

    /// Opens the directory above the share that holds `store`, or else `local`.
    fn allow_backups(&mut self, store: &Path, local: &Path) {
        // `ProtectHome` examines /home anyway, and keeps it read-only unless a path in it is listed.
        let share = self.share_of(store).filter(|share| *share != Path::new("/home"));
        let dir = share.and_then(Path::parent).unwrap_or(local).to_owned();
        self.allow_writes(store, &dir);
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

    /// Returns the outermost share that holds a path.
    fn share_of(&self, path: &Path) -> Option<&Path> {
        self.shares.iter().filter(|share| path.starts_with(share)).min().map(PathBuf::as_path)
    }

    /// Like [`fs::canonicalize`] in the service, but the path need not exist, and no share is accessed.
    fn resolve(&self, path: &Path) -> PathBuf {
        let (mut real, mut links) = (PathBuf::new(), 0);
        self.follow(&Path::new(STATE_DIRECTORY).join(path), &mut real, &mut links);
        real
    }

    fn follow(&self, path: &Path, real: &mut PathBuf, links: &mut u32) {
        for part in path.components().filter(|part| *part != Component::CurDir) {
            if part == Component::ParentDir {
                real.pop();
                continue;
            }
            real.push(part);
            if *links < SYMLINKS_MAX
                && self.share_of(real).is_none()
                && let Ok(target) = fs::read_link(&*real)
            {
                *links += 1;
                real.pop();
                self.follow(&target, real, links);
            }
        }
    }
}

/// Returns whether the node uses a path that only the drop-in opens. Otherwise a new drop-in is no reason to restart.
pub(super) fn is_needed(options: &ServeOptions) -> bool {
    Sandbox::of(options).is_ok_and(|sandbox| sandbox.is_needed)
}

/// Returns the words of a unit's setting since its last empty assignment. A quoted path with spaces is not recognised.
fn words<'a>(unit: &'a str, name: &str) -> Vec<&'a str> {
    let mut words = Vec::new();
    for (_, value) in
        unit.lines().filter_map(|line| line.split_once('=')).filter(|(key, _)| key.trim() == name)
    {
        if value.trim().is_empty() {
            words.clear();
        }
        let unquoted =
            |word: &'a str| word.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(word);
        words.extend(value.split_whitespace().map(unquoted));
    }
    words
}

/// Returns the path of an archive, unless it is a bucket.
pub(super) fn directory(location: Option<&str>) -> Option<PathBuf> {
    location?.parse::<Location>().ok()?.directory().map(Path::to_owned)
}

/// Returns a text as one word of a unit file.
fn quoted(text: &str) -> String {
    let text = text.replace('%', "%%").replace('\\', r"\\").replace('"', "\\\"");
    if text.contains([' ', '\'', '\\']) { format!("\"{text}\"") } else { text }
}
