/*
** The garbage collector of runtime V2: Lua's mark and sweep, run as one step. Included by lgc.c.
*/

/* As cleartable, but a collected key leaves no address behind: see markemptyentry. */
static void clearweakkeys (GCObject *list) {
  for (; list; list = gco2h(list)->gclist) {
    Table *h = gco2h(list);
    int i;
    for (i = 0; i < sizenode(h); i++) {
      Node *n = gnode(h, i);
      if (iscleared(gval(n), 0)) setnilvalue(gval(n));
      if (ttype(gkey(n)) != LUA_TDEADKEY && iscleared(key2tval(n), 1)) {
        setnilvalue(gval(n));
        setttype(gkey(n), LUA_TDEADKEY);
        gkey(n)->value.gc = NULL;
      }
    }
  }
}


/* The traversal of `next' survives a collection, but keeps neither its table nor the keys of a weak table alive. */
static ptrdiff_t markwalk (global_State *g) {
  TValue *walk = g->run.walk;
  if (ttisnil(&walk[WALK_CHAIN])) return 0;
  if (iswhite(gcvalue(&walk[WALK_TABLE])) || (hvalue(&walk[WALK_TABLE])->marked & (KEYWEAK | VALUEWEAK))) {
    setnilvalue(&walk[WALK_CHAIN]);
    return 0;
  }
  markvalue(g, &walk[WALK_CHAIN]);
  return propagateall(g);
}


/*
** Returns the bytes that the libraries and the running script reach; `traversed' gets the part that is not strings.
** The cache of compiled scripts differs between nodes, so it is marked after the measurement. It reaches no object that
** a run has created, except for strings, which are never weak.
*/
ptrdiff_t luaC_measuredgc (lua_State *L, ptrdiff_t *traversed) {
  global_State *g = G(L);
  ptrdiff_t live;
  g->run.leaves = 0;
  markroot(L);
  markobject(g, L);
  *traversed = propagateall(g);
  *traversed += markwalk(g);
  live = *traversed + g->run.leaves;
  clearweakkeys(g->weak);
  markobject(g, g->run.cache);
  while (g->gcstate != GCSpause) singlestep(L);
  luaZ_freebuffer(L, &g->buff);
  return live;
}
