//! The changes to Lua for runtime V2, applied after those of `changes.rs`.
//!
//! Both runtimes use one library. Each change here either depends on `isv2`, or lies in code that V1 does not reach or
//! cannot observe.

use crate::changes::Edit::{self, Each, Once};

pub(crate) const CHANGES: &[(&str, &[Edit])] = &[
    (
        "a state knows its runtime, and an exhausted budget aborts the run",
        &[
            Once("lstate.h", "#include \"c/state.h\"\n", "#include \"c/state.h\"\n#include \"c/run.h\"\n"),
            Once("lstate.h", "} global_State;", "  Run run;\n} global_State;"),
            Once("lstate.c", "  g->ud = ud;\n", "  g->ud = ud;\n  g->run = (Run){.threshold = UNLIMITED};\n"),
            Once(
                "lvm.c",
                "  while ((mask & LUA_MASKCOUNT)",
                "  if (isv2(L)) luaR_abort(L, ABORT_STEPS);\n  while ((mask & LUA_MASKCOUNT)",
            ),
        ],
    ),
    (
        "allocations count; a string counts even if it is interned already, and shared buffers do not",
        &[
            Once(
                "lmem.c",
                "void *luaM_realloc_ (lua_State *L, void *block, size_t osize, size_t nsize) {",
                "void *luaM_realloc_ (lua_State *L, void *block, size_t osize, size_t nsize) {\n\
                 \x20 if (isv2(L)) luaR_count(L, osize, nsize);\n\
                 \x20 return luaM_uncounted(L, block, osize, nsize);\n}\n\n\
                 void *luaM_uncounted (lua_State *L, void *block, size_t osize, size_t nsize) {",
            ),
            Once(
                "lstring.c",
                "  countwork(L, l / 32);\n",
                "  if (!isv2(L)) countwork(L, l / 32);\n  else luaR_count(L, 0, stringbytes(l));\n",
            ),
            Once("lstring.c", "luaM_malloc(L, (l+1)", "luaM_uncounted(L, NULL, 0, (l+1)"),
            Once(
                "lstring.c",
                "luaM_newvector(L, newsize, GCObject *)",
                "luaM_uncounted(L, NULL, 0, newsize * sizeof(GCObject *))",
            ),
            Once(
                "lstring.c",
                "luaM_freearray(L, tb->hash, tb->size, TString *)",
                "luaM_uncounted(L, tb->hash, tb->size * sizeof(GCObject *), 0)",
            ),
            // The buffer and the string that is made from it must both fit.
            Once(
                "lzio.c",
                "  if (n > buff->buffsize) {",
                "  luaR_reserve(L, 2 * n);\n  if (n > buff->buffsize) {",
            ),
            Once(
                "lzio.c",
                "    luaZ_resizebuffer(L, buff, n);",
                "    if (!isv2(L)) luaZ_resizebuffer(L, buff, n);\n\
                 \x20   else buff->buffer = luaM_uncounted(L, buff->buffer, buff->buffsize, n), buff->buffsize = n;",
            ),
        ],
    ),
    (
        "garbage is collected in one step when the counted heap reaches a threshold, and is measured meanwhile",
        &[
            Once(
                "lgc.h",
                "\tluaC_step(L); }",
                "\tluaC_step(L); \\\n  else if (G(L)->run.bytes >= G(L)->run.threshold) luaR_collect(L); }",
            ),
            Once(
                "lgc.c",
                "static void reallymarkobject (global_State *g, GCObject *o) {\n",
                "#include \"c/marking.h\"\n\
                 static void reallymarkobject (global_State *g, GCObject *o) {\n  g->run.leaves += leafbytes(o);\n",
            ),
            Each("lgc.c", 3, "stringmark(f->", "markobject(g, f->"),
            Once("lgc.c", "void luaC_barrierf (", "#include \"c/collector.h\"\nvoid luaC_barrierf ("),
        ],
    ),
    (
        "a collection depends on no address, and calls no finalizer",
        &[
            Once("lgc.c", "removeentry(n);  /* remove empty entries */", "markemptyentry(g, n, weakkey);"),
            Once("lgc.c", "(strchr(svalue(mode), 'k') != NULL)", "hasmode(mode, 'k')"),
            Once("lgc.c", "(strchr(svalue(mode), 'v') != NULL)", "hasmode(mode, 'v')"),
            Once(
                "lgc.c",
                "      h->gclist = g->weak;",
                "      markweakstrings(g, h);\n      h->gclist = g->weak;",
            ),
            Once("lgc.c", "else if (fasttm(L, gco2u(curr)", "else if (isv2(L) || fasttm(L, gco2u(curr)"),
        ],
    ),
    (
        "shared tables are read-only; both flags fit into the padding of a table",
        &[
            Once("lobject.h", "} Table;", "  lu_byte readonly;\n  lu_byte tagged;  /* by Rust */\n} Table;"),
            Once(
                "ltable.c",
                "  t->metatable = NULL;\n",
                "  t->metatable = NULL;\n  t->readonly = t->tagged = 0;\n",
            ),
            Once("lvm.c", "      TValue *oldval =", "      checkwritable(L, h);\n      TValue *oldval ="),
            Once(
                "lapi.c",
                "  setobj2t(L, luaH_set(L, hvalue(t)",
                "  checkwritable(L, hvalue(t));\n  setobj2t(L, luaH_set(L, hvalue(t)",
            ),
            Once(
                "lapi.c",
                "  setobj2t(L, luaH_setnum(L, hvalue(o)",
                "  checkwritable(L, hvalue(o));\n  setobj2t(L, luaH_setnum(L, hvalue(o)",
            ),
            Once(
                "lapi.c",
                "      hvalue(obj)->metatable = mt;",
                "      checkwritable(L, hvalue(obj));\n      hvalue(obj)->metatable = mt;",
            ),
        ],
    ),
    (
        "every byte of a string decides its place in a table: in V1, `key:1234` and `key:1256` collide",
        &[Once(
            "lstring.c",
            "spreadstring(str, l);",
            "spreadstring(str, l);\n  if (isv2(L)) ts->tsv.spread = (ts->tsv.spread * SPREADING) >> 32;",
        )],
    ),
    (
        "`next` counts the slots that it visits",
        &[
            Once("ltable.c", "  if (i < 0) countwork(", "  if (i < 0 && !isv2(L)) countwork("),
            Once("ltable.c", "/* try first array part */", "\n    if (i % 16 == 15) countv2(L, 1);"),
            Once("ltable.c", "/* then hash part */", "\n    if (i % 16 == 15) countv2(L, 1);"),
        ],
    ),
    (
        "calls from C count, as does the search for a stack level or for the name in an error message",
        &[
            Once(
                "ldo.c",
                "  if (++L->nCcalls >= LUAI_MAXCCALLS) {",
                "  spend(L, 2);\n  if (++L->nCcalls >= LUAI_MAXCCALLS) {",
            ),
            Once("ldebug.c", "    level--;\n", "    level--;\n    countv2(L, 1);\n"),
            Once(
                "ldebug.c",
                "    *name = luaF_getlocalname(p, stackpos",
                "    countv2(L, pc / 4);\n    *name = luaF_getlocalname(p, stackpos",
            ),
        ],
    ),
    (
        "an error handler that fails is called again on top of the failed frames, some with 8 KiB: it counts as 8 calls",
        &[Once(
            "ldebug.c",
            "    luaD_call(L, L->top - 2, 1);",
            "    if (isv2(L)) L->nCcalls += 7;\n    luaD_call(L, L->top - 2, 1);",
        )],
    ),
    (
        "only text is loaded; it counts by its size, and its name is short because each error reads it",
        &[
            Once("ldo.c", "(c == LUA_SIGNATURE[0])", "(c == LUA_SIGNATURE[0] && !isv2(L))"),
            Once("lzio.c", "  z->n = size - 1;", "  spend(L, size * 25);\n  z->n = size - 1;"),
            Once(
                "lparser.c",
                "luaS_new(L, name)",
                "luaS_newlstr(L, name, isv2(L) ? strnlen(name, 200) : strlen(name))",
            ),
        ],
    ),
    (
        "powers, conversions to integers and the sign of NaN are the same on all CPUs",
        &[
            Once("luaconf.h", "(pow(a,b))", "portablepow(L,a,b)"),
            Once("lcode.c", "static int constfolding (", "static int constfolding (lua_State *L, "),
            Once("lcode.c", "constfolding(op,", "constfolding(fs->L, op,"),
            Once("lapi.c", "lua_number2integer(res, num);", "res = portableinteger(L, num);"),
            Once("lvm.c", "lua_number2str(s, n);", "lua_number2str(s, portablenan(L, n));"),
            Once("lstrlib.c", "(int)luaL_checknumber(L, arg)", "formatchar(L, luaL_checknumber(L, arg))"),
            Once(
                "lstrlib.c",
                "(LUA_INTFRM_T)luaL_checknumber(L, arg)",
                "formatsigned(L, luaL_checknumber(L, arg))",
            ),
            Once(
                "lstrlib.c",
                "(unsigned LUA_INTFRM_T)luaL_checknumber(L, arg)",
                "formatunsigned(L, luaL_checknumber(L, arg))",
            ),
            Once("lstrlib.c", "(double)luaL_checknumber(L, arg)", "formatfloat(L, luaL_checknumber(L, arg))"),
        ],
    ),
    (
        "`unpack` counts its results, and their number does not overflow",
        &[
            Once("lbaselib.c", "#include \"lualib.h\"", "#include \"lualib.h\"\n#include \"lstate.h\""),
            Once(
                "lbaselib.c",
                "  n = e - i + 1;",
                "  n = ((long long)e - i < LUAI_MAXCSTACK) ? e - i + 1 : 0;\n  spend(L, n / 4);",
            ),
        ],
    ),
    (
        "the table library counts its work, and moves and sorts arrays in place",
        &[
            Once("ltablib.c", "#include \"lualib.h\"", "#include \"lualib.h\"\n#include \"c/arrays.h\""),
            Once(
                "ltablib.c",
                "for (i = e; i > pos; i--) {",
                "i = moveelements(L, pos, (ptrdiff_t)pos + 1, (ptrdiff_t)e - pos) ? pos : e;\n\
                 \x20     for (; i > pos; i--) {\n        spend(L, 1);",
            ),
            Once(
                "ltablib.c",
                "for ( ;pos<e; pos++) {",
                "if (moveelements(L, (ptrdiff_t)pos + 1, pos, e - pos)) pos = e;\n\
                 \x20 for ( ;pos<e; pos++) {\n    spend(L, 1);",
            ),
            Once("ltablib.c", "luaL_Buffer *b, int i) {\n", "luaL_Buffer *b, int i) {\n  spend(L, 2);\n"),
            Once("ltablib.c", "int a, int b) {\n", "int a, int b) {\n  spend(L, 1);\n"),
            Once("ltablib.c", "  auxsort(L, 1, n);", "  if (!sortelements(L, n)) auxsort(L, 1, n);"),
        ],
    ),
    (
        "so do the remaining loops whose length a script chooses",
        &[
            Once("ltablib.c", "/* remove value */", "\n    spend(L, 2);"),
            Once("lfunc.c", "    pp = &p->next;\n", "    pp = &p->next;\n    countv2(L, 1);\n"),
            Once(
                "lbaselib.c",
                "    n = (lua_objlen(L, 1)",
                "    spend(L, lua_objlen(L, 1) / 8);\n    n = (lua_objlen(L, 1)",
            ),
            Once("lmathlib.c", "#include \"lualib.h\"", "#include \"lualib.h\"\n#include \"lstate.h\""),
            // Some C libraries take one iteration for each bit between the two exponents.
            Once(
                "lmathlib.c",
                "static int math_fmod (lua_State *L) {\n",
                "static int math_fmod (lua_State *L) {\n\
                 \x20 if (isv2(L) && fabs(lua_tonumber(L, 1)) > 0x1p64 * fabs(lua_tonumber(L, 2))) spend(L, 500);\n",
            ),
        ],
    ),
    (
        "the pattern matcher counts its work, and its recursion is bounded",
        &[
            Once("lstrlib.c", "} MatchState;", "  int depth;\n} MatchState;\n#include \"c/patterns.h\""),
            Each("lstrlib.c", 3, "ms.L = L;", "ms.L = L; ms.depth = 0;"),
            Once(
                "lstrlib.c",
                "static const char *match (MatchState *ms, const char *s, const char *p) {",
                "static const char *matchitems (MatchState *ms, const char *s, const char *p) {",
            ),
            Once(
                "lstrlib.c",
                "  switch (*p) {\n    case '(': {",
                "  spend(ms->L, 1);\n  switch (*p) {\n    case '(': {",
            ),
            Each("lstrlib.c", 2, "/* points to what is next */", "\n      countwork(ms->L, (ep - p) / 8);"),
            Once(
                "lstrlib.c",
                "p, ep))\n    i++;",
                "p, ep)) {\n    i++;\n    spend(ms->L, (i & 1) + (ep - p) / 8);\n  }",
            ),
            Once(
                "lstrlib.c",
                "    const char *res = match(ms, s, ep+1);",
                "    countwork(ms->L, (ep - p) / 8);\n    const char *res = match(ms, s, ep+1);",
            ),
            Once(
                "lstrlib.c",
                "    while (++s < ms->src_end) {",
                "    while (++s < ms->src_end) {\n      countwork(ms->L, 1);",
            ),
            Once(
                "lstrlib.c",
                "  len = ms->capture[l].len;\n",
                "  len = ms->capture[l].len;\n  if ((ptrdiff_t)len > 0) spend(ms->L, len / 32);\n",
            ),
            Once("lstrlib.c", "      add_value(&ms, &b, src, e);", "      addreplacement(&ms, &b, src, e);"),
            Once(
                "lstrlib.c",
                "  for (i = 0; i < l; i++) {\n    if (news",
                "  spend(ms->L, l / 4);\n  for (i = 0; i < l; i++) {\n    if (news",
            ),
        ],
    ),
    (
        "so do the search for plain text, `string.byte` and `string.format`",
        &[
            Once("lstrlib.c", "lmemfind (", "lmemfind (lua_State *L, "),
            Once("lstrlib.c", "lmemfind(s+init", "lmemfind(L, s+init"),
            Once(
                "lstrlib.c",
                "      init++;   /*",
                "      spend(L, 1 + (init - s1 + l2) / 64);\n      init++;   /*",
            ),
            Once(
                "lstrlib.c",
                "    return NULL;  /* not found */",
                "    spend(L, l1 / 64);\n    return NULL;",
            ),
            Once("lstrlib.c", "  if (init < 0) init = 0;", "  spend(L, l2 / 16);\n  if (init < 0) init = 0;"),
            Once(
                "lstrlib.c",
                "  luaL_checkstack(L, n, \"string slice too long\");",
                "  luaL_checkstack(L, n, \"string slice too long\");\n  spend(L, n / 4);",
            ),
            Once(
                "lstrlib.c",
                "      strfrmt = scanformat(",
                "      spend(L, 8);\n      strfrmt = scanformat(",
            ),
        ],
    ),
];
