//! What is different from Lua 5.1.5 as released, and why.
//!
//! Each change names a few words of the sources and what stands there instead; longer texts of ours are in `c/`. A build
//! fails if the words are not there as often as expected. `crates/script/tests/behaviour/` has a test for each reason.

use Edit::{Each, Once, Part};

use crate::v2;

pub(crate) enum Edit {
    /// File, words that it has once, what stands there instead.
    Once(&'static str, &'static str, &'static str),
    /// The same for words that it has several times.
    Each(&'static str, usize, &'static str, &'static str),
    /// File, beginning and end of what is replaced, what stands there instead.
    Part(&'static str, &'static str, &'static str, &'static str),
}

/// Functions that get the state as one more argument, as they count.
const GIVEN_STATE: [&str; 8] = [
    "luaH_getnum",
    "luaH_getstr",
    "luaH_get",
    "luaH_getn",
    "unbound_search",
    "luaT_gettm",
    "luaV_tonumber",
    "l_strcmp",
];

const CHANGES: &[(&str, &[Edit])] = &[
    (
        "one count for all threads of a state, from which work can be taken",
        &[
            Once("lstate.h", "#include \"lzio.h\"\n", "#include \"lzio.h\"\n#include \"c/state.h\"\n"),
            Once("lstate.h", "} global_State;", "  Counts counts;\n} global_State;"),
            Once("lstate.h", "  int hookcount;\n", ""),
            Once(
                "lstate.c",
                "g->frealloc = f;",
                "g->frealloc = f;\n  g->counts.left = g->counts.objects = 0;",
            ),
            Once("lstate.c", "  resethookcount(L);\n", ""),
            Once("lstate.c", "  resethookcount(L1);\n", ""),
            Once("ldebug.h", "(L->hookcount = ", "(G(L)->counts.left = "),
            Once("lvm.c", "--L->hookcount == 0", "--G(L)->counts.left <= 0"),
            // Once for each count that has passed.
            Once(
                "lvm.c",
                "if ((mask & LUA_MASKCOUNT) && L->hookcount == 0)",
                "while ((mask & LUA_MASKCOUNT) && G(L)->counts.left <= 0)",
            ),
            Once("lvm.c", "    resethookcount(L);\n", "    G(L)->counts.left += L->basehookcount;\n"),
            Once("ltm.h", "luaT_gettm(L, et", "luaT_gettm((g)->mainthread, et"),
        ],
    ),
    (
        "a string that is made counts by its size, even if it is there already",
        &[Once(
            "lstring.c",
            "  for (o = G(L)->strt.hash",
            "  countwork(L, l / 32);\n  for (o = G(L)->strt.hash",
        )],
    ),
    (
        "so do strings that are compared, and their order is that of their bytes",
        &[Part("lvm.c", "static int l_strcmp ", "\n}\n", "#include \"c/order.h\"\n")],
    ),
    (
        "so does one that is read as a number, and a number that is written counts for the digits",
        &[
            Once(
                "lvm.c",
                "  if (ttisnumber(obj)) return obj;\n",
                "  if (ttisnumber(obj)) return obj;\n  if (ttisstring(obj)) countwork(L, tsvalue(obj)->len / 4);\n",
            ),
            Once("lvm.c", "    lua_number2str(s, n);", "    countwork(L, 20);\n    lua_number2str(s, n);"),
        ],
    ),
    (
        "as does one that is written by a format",
        &[
            Once("lstrlib.c", "#include \"lualib.h\"", "#include \"lualib.h\"\n#include \"lstate.h\""),
            Once(
                "lstrlib.c",
                "(double)luaL_checknumber(L, arg));",
                "(double)luaL_checknumber(L, arg));\n          countwork(L, 50);",
            ),
        ],
    ),
    (
        "results that are handed on count by their number",
        &[Once(
            "ldo.c",
            "  wanted = ci->nresults;\n",
            "  wanted = ci->nresults;\n  if (wanted == LUA_MULTRET) countwork(L, (L->top - firstResult) / 8);\n",
        )],
    ),
    (
        "so do arguments",
        &[Once(
            "lvm.c",
            "          L->top = ra + n;\n",
            "          L->top = ra + n;\n          countwork(L, n / 8);\n",
        )],
    ),
    (
        "each table that a key is looked for in counts",
        &[Once(
            "lvm.c",
            "  }\n  luaG_runerror(L, \"loop in gettable\");",
            "    countwork(L, 1);\n  }\n  luaG_runerror(L, \"loop in gettable\");",
        )],
    ),
    (
        "looking for the first key of a table counts by its size, as all places may be empty: at once, as how many are \
         passed before the first key is another number on each machine",
        &[Once(
            "ltable.c",
            "  for (i++; i < t->sizearray; i++) {",
            "  if (i < 0) countwork(L, (t->sizearray + sizenode(t)) / 8);\n  for (i++; i < t->sizearray; i++) {",
        )],
    ),
    (
        "looking for the last one may take as many steps as there are",
        &[Once("ltable.c", "      return i - 1;", "      countwork(L, i);\n      return i - 1;")],
    ),
    (
        "keys may have been chosen to lie in one place of a table: a search that passes many counts",
        &[
            Each(
                "ltable.c",
                4,
                "do {  /* check whether `key'",
                "int passed = 0;\n    do {  /* check whether `key'",
            ),
            Each("ltable.c", 4, "else n = gnext(n);", "else passnode(L, n, passed)"),
            Once(
                "ltable.c",
                "      while (gnext(othern) != mp) othern = gnext(othern);",
                "      int passed = 0;\n      while (gnext(othern) != mp) passnode(L, othern, passed)",
            ),
        ],
    ),
    (
        "keys lie in one place by chance and not by rule, and in the same one on every machine",
        &[
            // There is room for it: no object is larger than without.
            Once(
                "lobject.h",
                "GCObject *next; lu_byte tt;",
                "GCObject *next; unsigned int spread; lu_byte tt;",
            ),
            Once(
                "lgc.c",
                "  o->gch.tt = tt;\n",
                "  o->gch.tt = tt;\n  if (tt <= LAST_TAG) o->gch.spread = nextspread(g);\n",
            ),
            Once(
                "lstring.c",
                "  u->uv.tt = LUA_TUSERDATA;\n",
                "  u->uv.tt = LUA_TUSERDATA;\n  u->uv.spread = nextspread(G(L));\n",
            ),
            Once(
                "lstring.c",
                "  ts->tsv.hash = h;\n",
                "  ts->tsv.hash = h;\n  ts->tsv.spread = spreadstring(str, l);\n",
            ),
            Once("lstate.c", "  L->tt = LUA_TTHREAD;\n", "  L->tt = LUA_TTHREAD;\n  L->spread = 0;\n"),
            Once("ldebug.c", "  resethookcount(L);\n", "  resethookcount(L);\n  G(L)->counts.objects = 0;\n"),
            Once("ltable.c", "(str)->tsv.hash)", "(str)->tsv.spread)"),
            Once("ltable.c", "hashpointer(t, gcvalue(key))", "hashpow2(t, gcvalue(key)->gch.spread)"),
            Part("ltable.c", "static Node *hashnum ", "\n}\n", "#include \"c/tables.h\"\n"),
        ],
    ),
    (
        "a table has some room when it is rebuilt",
        &[Once(
            "ltable.c",
            "resize(L, t, nasize, totaluse - na);",
            "resize(L, t, nasize, withroom(totaluse - na, nasize));",
        )],
    ),
    (
        "which list of strings a string is in is a secret",
        &[
            Once(
                "lstring.c",
                "#include \"lstring.h\"\n",
                "#include \"lstring.h\"\n#include \"c/strings.h\"\n",
            ),
            Part(
                "lstring.c",
                "  unsigned int h = cast(unsigned int, l);",
                "str[l1-1]));\n",
                "  unsigned int h = secretlist(G(L), str, l);\n",
            ),
            Once("lstate.c", "  g->strt.size = 0;\n", "  luaS_newsecret(&g->counts);\n  g->strt.size = 0;\n"),
        ],
    ),
    (
        "lists of jumps are joined at the end of the shorter one: the compiler is not counted",
        &[Part("lcode.c", "void luaK_concat ", "\n}\n", "#include \"c/jumps.h\"\n")],
    ),
    (
        "a number of another base has 1,024 digits at most, as reading it is not counted",
        &[Once(
            "lbaselib.c",
            "n = strtoul(s1, &s2, base);",
            "n = (lua_objlen(L, 1) <= 1024) ? strtoul(s1, &s2, base) : (s2 = (char *)s1, 0);",
        )],
    ),
];

/// How many edits there are.
pub(crate) fn count() -> usize {
    CHANGES.iter().chain(v2::CHANGES).map(|(_, edits)| edits.len()).sum()
}

/// A file with our changes, and how many edits it has.
///
/// # Panics
/// Something that is to be replaced is not there.
pub(crate) fn apply(file: &str, mut text: String) -> (String, usize) {
    for name in GIVEN_STATE {
        // The sources have a space before the bracket where a function is declared, and none where it is called.
        text = text.replace(&format!("{name} ("), &format!("{name} (lua_State *L, "));
        text = text.replace(&format!("{name}("), &format!("{name}(L, "));
    }
    let mut done = 0;
    for (why, edits) in CHANGES.iter().chain(v2::CHANGES) {
        for edit in *edits {
            let (Once(name, ..) | Each(name, ..) | Part(name, ..)) = edit;
            if *name != file {
                continue;
            }
            text = edit.apply(&text).unwrap_or_else(|words| panic!("{file}: no place for `{words}`: {why}"));
            done += 1;
        }
    }
    (text, done)
}

impl Edit {
    /// The text with this edit, or the words that are not there as often as expected.
    fn apply(&self, text: &str) -> Result<String, &'static str> {
        let (words, times, new) = match *self {
            Once(_, words, new) => (words, 1, new),
            Each(_, times, words, new) => (words, times, new),
            Part(_, first, last, new) => {
                let Some((before, rest)) = text.split_once(first) else { return Err(first) };
                let Some((_, after)) = rest.split_once(last) else { return Err(last) };
                return if after.contains(first) { Err(first) } else { Ok([before, new, after].concat()) };
            }
        };
        if text.matches(words).count() == times { Ok(text.replace(words, new)) } else { Err(words) }
    }
}
