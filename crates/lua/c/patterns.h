/*
** Limits of the string library in runtime V2. Included by lstrlib.c, after MatchState.
** Runtime V1 does not use this pattern matcher.
*/

/* Each level takes about 100 bytes of the thread's stack. */
#define MATCH_DEPTH_MAX	2000
/* A frame of gsub holds a buffer of 8 KiB, so it counts as this many more nested C calls. */
#define GSUB_CALLS	3

static const char *matchitems (MatchState *ms, const char *s, const char *p);

static const char *match (MatchState *ms, const char *s, const char *p) {
  if (++ms->depth > MATCH_DEPTH_MAX) luaR_abort(ms->L, ABORT_DEPTH);
  s = matchitems(ms, s, p);
  ms->depth--;
  return s;
}


static void add_value (MatchState *ms, luaL_Buffer *b, const char *s, const char *e);

static void addreplacement (MatchState *ms, luaL_Buffer *b, const char *s, const char *e) {
  lua_State *L = ms->L;
  if (L->nCcalls + GSUB_CALLS >= LUAI_MAXCCALLS) luaL_error(L, "C stack overflow");
  L->nCcalls += GSUB_CALLS;  /* an error restores the count */
  add_value(ms, b, s, e);
  L->nCcalls -= GSUB_CALLS;
}


/* The arguments of `%c', `%x' and `%f', converted as on x86-64. */

static int formatchar (lua_Number n) {
  return (n > -0x1p31 && n < 0x1p31) ? (int)n : 0;
}

static unsigned LUA_INTFRM_T formatunsigned (lua_Number n) {
  if (n >= 0 && n < 0x1p64) return (unsigned LUA_INTFRM_T)n;
  return (n > 0) ? 0 : (unsigned LUA_INTFRM_T)portableinteger(n);
}

static double formatfloat (lua_State *L, lua_Number n) {
  return portablenan(L, n);
}
