//! The replicated script cache and function libraries.
//!
//! Loaded scripts and those of `EVAL` have separate caches, and a script is in at most one. Beyond [`SCRIPTS_MAX`] or
//! [`SCRIPTS_BYTES_MAX`], a cache evicts its oldest scripts. Libraries are never evicted, and a function name belongs
//! to one library.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use quorate_keyspace::{CowMap, CowTree, Seed, TreeItem};
use quorate_script::{Flags, Function, Library, sha1_hex};

use crate::idle_time::{Asked, asked_by_functions, is_asked_in};

/// The maximum size of a script or library. Compilation cannot be interrupted, and can take 5 µs per byte.
pub(crate) const SCRIPT_BYTES_MAX: usize = 1024 * 1024;
/// Most scripts that each cache keeps for `EVALSHA`.
const SCRIPTS_MAX: usize = 20_000;
/// Most bytes of scripts that each cache keeps.
const SCRIPTS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most bytes of all libraries together.
pub(crate) const LIBRARIES_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The approximate overhead of a script or library: two copies of its SHA-1, and its index entries.
const SCRIPT_OVERHEAD_BYTES: usize = 200;
/// The approximate overhead of a function.
const FUNCTION_OVERHEAD_BYTES: usize = 150;

/// A script that compiles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Script {
    /// Its code, first line included.
    pub(crate) code: Box<[u8]>,
    /// The flags in its shebang, if it has one.
    pub(crate) flags: Option<Flags>,
}

/// The cache that holds a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CacheKind {
    /// For `SCRIPT LOAD`, and for every script below [`State::EVAL_CACHE`](crate::State::EVAL_CACHE).
    Loaded,
    /// For `EVAL`.
    Evaluated,
}

/// A library and the digest of its code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LoadedLibrary {
    pub(crate) sha: String,
    pub(crate) library: Library,
    /// By the position of the function. Empty if the library does not name `OBJECT IDLETIME`.
    idle_times: Vec<Asked>,
}

impl LoadedLibrary {
    pub(crate) fn new(library: Library) -> Arc<LoadedLibrary> {
        Arc::new(LoadedLibrary {
            sha: sha1_hex(&library.code),
            idle_times: asked_by_functions(&library),
            library,
        })
    }
}

/// The cached scripts and loaded libraries. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scripts {
    /// By [`CacheKind`].
    caches: [Cache; 2],
    libraries: Arc<Libraries>,
}

/// Copy-on-write in small parts, because a dry run adds its scripts to a clone.
#[derive(Clone)]
struct Cache {
    by_sha: CowMap<Cached>,
    /// The oldest first.
    order: CowTree<Cached>,
    bytes: usize,
    /// Whether any of its scripts, present or evicted, asks for idle times.
    asks_idle_time: bool,
}

#[derive(Clone)]
struct Cached {
    /// It ascends in [`Cache::order`]. Its value depends on history.
    number: u64,
    sha: Arc<str>,
    script: Arc<Script>,
}

impl TreeItem for Cached {}

impl Cache {
    fn scripts(&self) -> impl Iterator<Item = (&str, &Script)> {
        self.order.iter().map(|cached| (&*cached.sha, &*cached.script))
    }

    fn remove(&mut self, sha: &str) -> Option<Arc<Script>> {
        let removed = self.by_sha.remove(sha.as_bytes())?;
        self.order.remove(self.order.partition_point(|cached| cached.number < removed.number));
        self.bytes -= removed.script.code.len();
        Some(removed.script)
    }
}

impl Default for Cache {
    fn default() -> Cache {
        // The keys are digests, so the seed need not be secret.
        Cache { by_sha: CowMap::new(Seed([0; 16])), order: CowTree::new(), bytes: 0, asks_idle_time: false }
    }
}

impl PartialEq for Cache {
    fn eq(&self, other: &Cache) -> bool {
        self.scripts().eq(other.scripts())
    }
}

impl Eq for Cache {}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.scripts()).finish()
    }
}

#[derive(Clone, Default)]
struct Libraries {
    by_name: BTreeMap<String, Arc<LoadedLibrary>>,
    /// The library of each function and its position there, by lower-case name: calls ignore case.
    functions: BTreeMap<String, (Arc<LoadedLibrary>, usize)>,
    bytes: usize,
    function_names_bytes: usize,
    /// The sum of [`registered_bytes`].
    registered_bytes: usize,
    /// Whether any library, present or removed, asks for idle times.
    asks_idle_time: bool,
}

/// The other fields are derived.
impl PartialEq for Libraries {
    fn eq(&self, other: &Libraries) -> bool {
        self.by_name == other.by_name
    }
}

impl Eq for Libraries {}

impl fmt::Debug for Libraries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.by_name.fmt(f)
    }
}

/// Returns the memory of a library's functions. Its code can compute their names and descriptions, so the code's length
/// does not bound it.
pub(crate) fn registered_bytes(library: &Library) -> usize {
    let bytes = |function: &Function| {
        FUNCTION_OVERHEAD_BYTES + 2 * function.name.len() + function.description.as_ref().map_or(0, Vec::len)
    };
    library.functions.iter().map(bytes).sum()
}

impl Scripts {
    /// Returns the number of cached scripts.
    pub fn scripts_count(&self) -> usize {
        self.caches.iter().map(|cache| cache.by_sha.len()).sum()
    }

    /// Returns the memory of the script cache, including overhead.
    pub fn scripts_bytes(&self) -> usize {
        self.caches.iter().map(|cache| cache.bytes).sum::<usize>()
            + self.scripts_count() * SCRIPT_OVERHEAD_BYTES
    }

    /// Returns the number of libraries.
    pub fn libraries_count(&self) -> usize {
        self.libraries.by_name.len()
    }

    /// Returns the number of functions.
    pub fn functions_count(&self) -> usize {
        self.libraries.functions.len()
    }

    /// Returns the memory of the libraries, including overhead.
    pub fn functions_bytes(&self) -> usize {
        self.libraries.bytes
            + self.libraries_count() * SCRIPT_OVERHEAD_BYTES
            + self.libraries.function_names_bytes
            + self.functions_count() * FUNCTION_OVERHEAD_BYTES
    }

    /// How many bytes of code the libraries have.
    pub fn libraries_bytes(&self) -> usize {
        self.libraries.bytes
    }

    /// Returns the memory of all functions' names and descriptions, including overhead.
    pub(crate) fn registered_bytes(&self) -> usize {
        self.libraries.registered_bytes
    }

    /// The loaded libraries, by name.
    pub fn libraries(&self) -> impl Iterator<Item = &Library> {
        self.libraries.by_name.values().map(|loaded| &loaded.library)
    }

    pub(crate) fn loaded_libraries(&self) -> impl Iterator<Item = &Arc<LoadedLibrary>> {
        self.libraries.by_name.values()
    }

    /// The code of each library.
    pub fn library_codes(&self) -> impl Iterator<Item = &[u8]> {
        self.libraries().map(|library| &*library.code)
    }

    /// All libraries in Redis' own format, as `FUNCTION DUMP` replies them.
    pub fn dump_libraries(&self) -> Vec<u8> {
        crate::scripting::dump_libraries(self.library_codes())
    }

    /// Pointer comparison: equal libraries that were loaded separately count as different.
    pub fn has_same_libraries(&self, other: &Scripts) -> bool {
        Arc::ptr_eq(&self.libraries, &other.libraries)
    }

    /// Returns false if no script or library asks for idle times. It depends on history, so it must decide no result.
    pub(crate) fn may_ask_idle_time(&self) -> bool {
        self.libraries.asks_idle_time || self.caches.iter().any(|cache| cache.asks_idle_time)
    }

    pub(crate) fn script(&self, sha: &str) -> Option<Arc<Script>> {
        self.caches
            .iter()
            .find_map(|cache| cache.by_sha.get(sha.as_bytes()))
            .map(|cached| cached.script.clone())
    }

    /// The code of a cache's scripts, the oldest first.
    pub(super) fn codes(&self, kind: CacheKind) -> impl Iterator<Item = &[u8]> {
        self.caches[kind as usize].scripts().map(|(_, script)| &*script.code)
    }

    /// Moves a script of `EVAL` to the loaded ones.
    pub(crate) fn keep_loaded(&mut self, sha: &str) {
        if let Some(script) = self.caches[CacheKind::Evaluated as usize].remove(sha) {
            self.cache(CacheKind::Loaded, sha, script);
        }
    }

    /// Caches a new script, and evicts the oldest ones if its cache is full.
    pub(crate) fn cache(&mut self, kind: CacheKind, sha: &str, script: Arc<Script>) {
        let cache = &mut self.caches[kind as usize];
        cache.bytes += script.code.len();
        cache.asks_idle_time |= is_asked_in(&script.code);
        let number = cache.order.last().map_or(0, |newest| newest.number + 1);
        let cached = Cached { number, sha: sha.into(), script };
        cache.order.push_back(cached.clone());
        let replaced = cache.by_sha.insert(sha.as_bytes(), cached);
        assert!(replaced.is_none(), "a script is cached only once");
        while cache.order.len() > SCRIPTS_MAX || cache.bytes > SCRIPTS_BYTES_MAX {
            let Some(oldest) = cache.order.first().map(|oldest| oldest.sha.clone()) else { break };
            cache.remove(&oldest).expect("every script in the eviction order is cached");
        }
    }

    pub(crate) fn flush_scripts(&mut self) {
        self.caches = Default::default();
    }

    pub(crate) fn library(&self, name: &[u8]) -> Option<&Library> {
        let name = std::str::from_utf8(name).ok()?;
        self.libraries.by_name.get(name).map(|loaded| &loaded.library)
    }

    /// A function by its name, and the library that has it.
    pub(crate) fn function(&self, name: &[u8]) -> Option<(&Arc<LoadedLibrary>, &Function)> {
        let name = std::str::from_utf8(name).ok()?;
        let (loaded, position) = self.libraries.functions.get(&name.to_ascii_lowercase())?;
        Some((loaded, &loaded.library.functions[*position]))
    }

    /// Returns the idle times that a function may ask for, if its library asks for any.
    pub(crate) fn asked_by_function(&self, name: &[u8]) -> Option<Asked> {
        let name = std::str::from_utf8(name).ok()?;
        let (loaded, position) = self.libraries.functions.get(&name.to_ascii_lowercase())?;
        loaded.idle_times.get(*position).copied()
    }

    /// Adds a library whose name and functions are new.
    pub(crate) fn add_library(&mut self, library: Library) {
        self.add_loaded(LoadedLibrary::new(library));
    }

    /// As [`Scripts::add_library`], without a copy.
    pub(crate) fn add_loaded(&mut self, loaded: Arc<LoadedLibrary>) {
        let libraries = Arc::make_mut(&mut self.libraries);
        libraries.bytes += loaded.library.code.len();
        libraries.asks_idle_time |= !loaded.idle_times.is_empty();
        libraries.registered_bytes += registered_bytes(&loaded.library);
        for (position, function) in loaded.library.functions.iter().enumerate() {
            libraries.function_names_bytes += function.name.len();
            let taken = libraries
                .functions
                .insert(function.name.to_ascii_lowercase(), (Arc::clone(&loaded), position));
            assert!(taken.is_none(), "the caller has looked for functions of that name");
        }
        let replaced = libraries.by_name.insert(loaded.library.name.clone(), loaded);
        assert!(replaced.is_none(), "the caller has looked for a library of that name");
    }

    pub(crate) fn remove_library(&mut self, name: &[u8]) {
        let Ok(name) = std::str::from_utf8(name) else { return };
        let libraries = Arc::make_mut(&mut self.libraries);
        if let Some(removed) = libraries.by_name.remove(name) {
            libraries.bytes -= removed.library.code.len();
            libraries.registered_bytes -= registered_bytes(&removed.library);
            for function in &removed.library.functions {
                libraries.function_names_bytes -= function.name.len();
                libraries.functions.remove(&function.name.to_ascii_lowercase());
            }
        }
    }

    pub(crate) fn flush_libraries(&mut self) {
        self.libraries = Arc::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(scripts: &mut Scripts, kind: CacheKind, name: &str) {
        scripts.cache(kind, name, Arc::new(Script { code: name.as_bytes().into(), flags: None }));
    }

    #[test]
    fn removing_a_cached_script_leaves_no_trace() {
        let (mut moved, mut direct) = (Scripts::default(), Scripts::default());
        for name in ["a", "b", "c"] {
            cache(&mut moved, CacheKind::Evaluated, name);
            cache(&mut direct, if name == "b" { CacheKind::Loaded } else { CacheKind::Evaluated }, name);
        }
        let before = moved.clone();
        moved.keep_loaded("b");
        assert_eq!((&moved, moved.scripts_bytes()), (&direct, direct.scripts_bytes()));
        assert_ne!(before, moved);
    }

    #[test]
    fn a_removed_library_takes_only_its_own_functions() {
        let add = |scripts: &mut Scripts, name: &str| {
            let code = format!(
                "#!lua name={name}\nfor _, f in ipairs({{'F', 'g'}}) do redis.register_function('{name}' .. f, next) end"
            );
            let library = quorate_script::load_library(quorate_script::Runtime::V1, code.as_bytes());
            scripts.add_library(library.expect("a good library"));
        };
        let (mut both, mut one) = (Scripts::default(), Scripts::default());
        add(&mut both, "a");
        add(&mut both, "b");
        add(&mut one, "b");
        both.remove_library(b"a");
        let sizes = |scripts: &Scripts| (scripts.functions_bytes(), scripts.registered_bytes());
        assert_eq!((&both, sizes(&both)), (&one, sizes(&one)));
        let names =
            ["af", "bf", "BG"].map(|name| both.function(name.as_bytes()).map(|(_, found)| &*found.name));
        assert_eq!(names, [None, Some("bF"), Some("bg")]);
    }

    #[test]
    fn each_cache_evicts_only_its_own_scripts() {
        let mut scripts = Scripts::default();
        cache(&mut scripts, CacheKind::Loaded, "loaded");
        cache(&mut scripts, CacheKind::Evaluated, "evaluated");
        cache(&mut scripts, CacheKind::Evaluated, "loaded later");
        scripts.keep_loaded("loaded later");
        (0..SCRIPTS_MAX).for_each(|n| cache(&mut scripts, CacheKind::Evaluated, &format!("e{n}")));
        let cached = |scripts: &Scripts| {
            ["loaded", "loaded later", "evaluated", "e0"].map(|sha| scripts.script(sha).is_some())
        };
        assert_eq!(cached(&scripts), [true, true, false, true]);
        (1..SCRIPTS_MAX).for_each(|n| cache(&mut scripts, CacheKind::Loaded, &format!("l{n}")));
        assert_eq!(
            (cached(&scripts), scripts.scripts_count()),
            ([false, true, false, true], 2 * SCRIPTS_MAX)
        );
    }
}
