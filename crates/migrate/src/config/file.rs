//! Parser for `redis.conf` with its `include`, `user` and `aclfile` lines, and for ACL files.
//!
//! As in Redis, a later line overrides an earlier one, and rules for `default` override `requirepass`.
//! Invariants: parsing continues after a problem; a message names a file and a line, and quotes no argument other than a
//! path or a command name.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use quorate_commands::glob;
use quorate_resp::{Decoder, Limits};

use super::server::Version;
use super::source::{SourceConfig, copied_setting, parse_user, split_user_line};
use crate::Event;
use crate::connection::{command, slices};

const FILE_BYTES_MAX: u64 = 16 << 20;
/// The number of files that `include` lines may name in total.
const INCLUDES_MAX: usize = 200;

/// The files that a configuration can refer to.
pub(super) trait Files {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Returns the paths of a directory's entries.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;
}

/// The files of this host.
pub(super) struct HostFiles;

impl Files for HostFiles {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(io::Error::other(format!("the file is larger than {FILE_BYTES_MAX} bytes")));
        }
        Ok(bytes)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let directory = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
        std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
    }
}

/// Adds the contents of the files to `config`. `version` is that of the Redis which uses them.
pub(super) fn read(
    files: &dyn Files,
    redis_conf: Option<&Path>,
    acl_file: Option<&Path>,
    version: Option<Version>,
    config: &mut SourceConfig,
) {
    let home = redis_conf.and_then(Path::parent).unwrap_or(Path::new("")).to_owned();
    let mut parser = Parser { files, config, home, found: Found::default(), open: Vec::new(), includes: 0 };
    if let Some(path) = redis_conf {
        parser.conf_file("--redis-conf", path);
    }
    match (acl_file, parser.found.acl_file.take()) {
        (Some(path), _) => parser.acl_file("--acl-file", path, ""),
        (None, Some((place, path))) => {
            parser.acl_file(&place, &parser.resolve(&path), "; use --acl-file FILE to name a copy");
        }
        (None, None) => {}
    }
    parser.finish(redis_conf.is_some(), version);
}

/// Parses `text` as a `redis.conf` in which every path names that same text, and returns whether it is valid.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(text: &[u8]) -> bool {
    struct Same<'a>(&'a [u8]);
    impl Files for Same<'_> {
        fn read(&self, _: &Path) -> io::Result<Vec<u8>> {
            Ok(self.0.to_vec())
        }
        fn list(&self, _: &Path) -> io::Result<Vec<PathBuf>> {
            Ok(vec![PathBuf::from("a.conf")])
        }
    }
    let path = Some(Path::new("redis.conf"));
    let configs = [(path, None), (None, path)].map(|(redis_conf, acl_file)| {
        let mut config = SourceConfig::default();
        read(&Same(text), redis_conf, acl_file, None, &mut config);
        super::plan::assert_converges(&config);
        config
    });
    configs.iter().any(|config| config.problems.is_empty())
}

struct Parser<'a> {
    files: &'a dyn Files,
    config: &'a mut SourceConfig,
    /// The directory of the main file.
    home: PathBuf,
    found: Found,
    /// The files that are being read, outermost first.
    open: Vec<PathBuf>,
    includes: usize,
}

/// The lines that can be evaluated only at the end.
#[derive(Default)]
struct Found {
    /// The last `dir`.
    directory: Option<PathBuf>,
    requirepass: Vec<u8>,
    /// The place of the last `aclfile` line, and its path.
    acl_file: Option<(String, PathBuf)>,
    /// The place, name and rules of each user.
    users: Vec<(String, Vec<u8>, Vec<Vec<u8>>)>,
    /// The last `acl-pubsub-default`.
    all_channels: Option<bool>,
    /// The names of the directives that are not copied.
    others: BTreeSet<String>,
}

impl Parser<'_> {
    fn problem(&mut self, place: &str, what: impl std::fmt::Display) {
        self.config.problems.push(format!("{place}: {what}"));
    }

    fn read_text(&self, path: &Path) -> io::Result<Vec<u8>> {
        let text = self.files.read(path)?;
        // Without a byte-order mark, the first character of such a file has a zero byte.
        if matches!(text[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, ..] | [_, 0, ..]) {
            return Err(io::Error::other("the file is in UTF-16, or is not text; save it as UTF-8"));
        }
        Ok(text)
    }

    /// Redis resolves a relative path in its working directory, which `dir` changes. If the file is not there, it was
    /// probably copied together with the main file.
    fn resolve(&self, path: &Path) -> PathBuf {
        let in_dir = self.found.directory.as_ref().map(|directory| self.home.join(directory).join(path));
        in_dir.filter(|path| !self.matching(path).is_empty()).unwrap_or_else(|| self.home.join(path))
    }

    /// Returns the existing files that match a path whose last component may have wildcards, in order.
    fn matching(&self, path: &Path) -> Vec<PathBuf> {
        let (Some(directory), Some(pattern)) = (path.parent(), path.file_name()) else { return Vec::new() };
        let mut paths = self.files.list(directory).unwrap_or_default();
        paths.retain(|path| {
            let (name, pattern) = (path.file_name().unwrap_or_default().as_bytes(), pattern.as_bytes());
            glob::matches(pattern, name) && (pattern.starts_with(b".") || !name.starts_with(b"."))
        });
        paths.sort();
        paths
    }

    fn conf_file(&mut self, named_at: &str, path: &Path) {
        if self.open.iter().any(|open| open == path) {
            return self.problem(named_at, format!("{} includes itself", path.display()));
        }
        let text = match self.read_text(path) {
            Ok(text) => text,
            Err(error) => return self.problem(named_at, format!("cannot read {}: {error}", path.display())),
        };
        self.open.push(path.to_owned());
        for (place, line) in content_lines(path, &text) {
            match split_line(line).as_deref() {
                // Otherwise `requirepass` with a no-break space would count as an unknown directive, and be left out.
                Some([name, ..]) if !name.iter().all(u8::is_ascii_graphic) => self.problem(
                    &place,
                    "the name has an invisible character, or one outside ASCII; type the start of the line again",
                ),
                Some([name, args @ ..]) if !args.is_empty() => self.directive(&place, name, args),
                Some(_) => self.problem(&place, "expected a name and a value, such as: maxmemory 2gb"),
                None => self.problem(&place, "the quotes are unbalanced, or the line is too long"),
            }
        }
        self.open.pop();
    }

    fn directive(&mut self, place: &str, name: &[u8], args: &[Vec<u8>]) {
        let name = name.to_ascii_lowercase();
        let as_path = |bytes: &[u8]| PathBuf::from(std::ffi::OsStr::from_bytes(bytes));
        match (name.as_slice(), args) {
            (b"include", [path]) => self.include(place, &as_path(path)),
            (b"requirepass", [password]) => self.found.requirepass.clone_from(password),
            (b"aclfile", [path]) => {
                self.found.acl_file = (!path.is_empty()).then(|| (place.to_owned(), as_path(path)));
            }
            (b"include" | b"requirepass" | b"aclfile", _) => {
                let name = name.escape_ascii();
                self.problem(place, format!("{name} takes one value; put quotes around a value with spaces"));
            }
            (b"user", [user, rules @ ..]) => {
                self.found.users.push((place.to_owned(), user.clone(), rules.to_vec()));
            }
            // The new name is a secret.
            (b"rename-command", [command, ..]) => self.config.disabled.insert(command),
            _ => self.setting(place, &name, &args.join(&b' ')),
        }
        if name == b"dir" {
            self.found.directory = Some(as_path(&args[0]));
        }
    }

    fn setting(&mut self, place: &str, name: &[u8], value: &[u8]) {
        let Some(setting) = copied_setting(name) else {
            self.found.others.insert(name.escape_ascii().take(80).map(char::from).collect());
            return;
        };
        if let Err(error) = self.config.set(setting, value) {
            self.problem(place, format!("invalid {}: {error}", setting.name));
        } else if setting.name == "acl-pubsub-default" {
            self.found.all_channels = Some(value.eq_ignore_ascii_case(b"allchannels"));
        }
    }

    fn include(&mut self, place: &str, path: &Path) {
        let has_wildcards =
            |path: &Path| path.as_os_str().as_bytes().iter().any(|byte| b"*?[".contains(byte));
        if path.parent().is_some_and(has_wildcards) {
            return self
                .problem(place, "include supports wildcards only in the file's name, not in its directory");
        }
        let resolved = self.resolve(path);
        // As in Redis, a pattern may match nothing.
        for path in if has_wildcards(path) { self.matching(&resolved) } else { vec![resolved] } {
            self.includes += 1;
            if self.includes <= INCLUDES_MAX {
                self.conf_file(place, &path);
            } else if self.includes == INCLUDES_MAX + 1 {
                self.problem(place, format!("too many included files: expected at most {INCLUDES_MAX}"));
            }
        }
    }

    fn acl_file(&mut self, named_at: &str, path: &Path, advice: &str) {
        let text = match self.read_text(path) {
            Ok(text) => text,
            Err(error) => {
                return self.problem(named_at, format!("cannot read {}: {error}{advice}", path.display()));
            }
        };
        for (place, line) in content_lines(path, &text) {
            match split_user_line(line) {
                Some((name, rules)) => self.found.users.push((place, name.to_vec(), command(&rules))),
                None => self.problem(&place, "expected: user NAME RULE..."),
            }
        }
    }

    fn finish(mut self, has_conf: bool, version: Option<Version>) {
        let Found { requirepass, users, all_channels, others, .. } = std::mem::take(&mut self.found);
        // Redis 7.0 changed the default of `acl-pubsub-default`. A running source has shown its own value.
        let from_server = self.config.settings.contains_key("acl-pubsub-default").then_some(true);
        let all_channels = all_channels.or(from_server).or(version.map(|version| version < (7, 0)));
        let (mut names, mut without_channels) = (BTreeSet::new(), Vec::new());
        for (place, name, rules) in users {
            let rules = slices(&rules);
            if !names.insert(name.clone()) {
                self.problem(&place, "this user is listed twice");
                continue;
            }
            let is_channel_rule =
                |rule: &&[u8]| rule.starts_with(b"&") || rule.to_ascii_lowercase().ends_with(b"channels");
            if all_channels.is_none() && !rules.iter().any(is_channel_rule) {
                without_channels.push(name.escape_ascii().to_string());
            }
            match parse_user(&name, &rules, all_channels.unwrap_or(false)) {
                Ok(user) => drop(self.config.users.insert(name, user)),
                Err(error) => self.problem(&place, error),
            }
        }
        if has_conf {
            self.config.set_requirepass(&requirepass);
        }
        if !without_channels.is_empty() {
            self.config.events.push(Event::Warning(format!(
                "these users get no Pub/Sub channels, as in Redis 7.0 and later: {}. If they come from Redis 6, add \
                 `acl-pubsub-default allchannels` to the redis.conf",
                without_channels.join(", ")
            )));
        }
        if !others.is_empty() {
            let others: Vec<String> = others.into_iter().collect();
            self.config.events.push(Event::Note(format!(
                "not copied, because they are specific to the source or have no effect in Quorate: {}",
                others.join(", ")
            )));
        }
    }
}

/// The lines that are neither blank nor comments, each with its place as `FILE:LINE`.
fn content_lines<'a>(path: &'a Path, text: &'a [u8]) -> impl Iterator<Item = (String, &'a [u8])> {
    let line_end = if text.contains(&b'\n') { b'\n' } else { b'\r' };
    // A byte-order mark is inside the text if two files were concatenated.
    let trimmed = |line: &'a [u8]| line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).trim_ascii();
    let lines = (1_usize..).zip(text.split(move |byte| *byte == line_end).map(trimmed));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with(b"#"));
    lines.map(move |(number, line)| (format!("{}:{number}", path.display()), line))
}

/// Splits a line into words. Redis quotes them as in an inline request.
fn split_line(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    // The space keeps a line that starts with `*` from being read as an array.
    let mut request = BytesMut::from([b" ", line, b"\n"].concat().as_slice());
    let request = Decoder::new(Limits::default()).decode(&mut request).ok()??;
    Some(request.args().map(<[u8]>::to_vec).collect())
}
