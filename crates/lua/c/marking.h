/*
** Changes to the mark phase in runtime V2. Included by lgc.c.
*/

/* Objects that propagatemark does not report. */
static size_t leafbytes (const GCObject *o) {
  switch (o->gch.tt) {
    case LUA_TSTRING: return stringbytes(o->ts.tsv.len);
    case LUA_TUSERDATA: return sizeudata(&o->u.uv);
    case LUA_TUPVAL: return sizeof(UpVal);
    default: return 0;
  }
}


static void reallymarkobject (global_State *g, GCObject *o);


/*
** Lua keeps the address of a freed key in its node, and `next' compares it with live keys. Whether an address is reused
** differs between nodes, so V2 keeps the key alive until the node is reused.
*/
static void markemptyentry (global_State *g, Node *n, int weakkey) {
  if (!g->run.enabled) removeentry(n);
  else if (!weakkey && ttype(gkey(n)) != LUA_TDEADKEY) markvalue(g, key2tval(n));
}


/* Strings are never weak. Lua marks them only after the heap has been measured. */
static void markweakstrings (global_State *g, Table *h) {
  int i;
  for (i = 0; i < h->sizearray; i++)
    if (ttisstring(&h->array[i])) markvalue(g, &h->array[i]);
  for (i = 0; i < sizenode(h); i++) {
    Node *n = gnode(h, i);
    if (ttisstring(gkey(n))) markvalue(g, key2tval(n));
    if (ttisstring(gval(n))) markvalue(g, gval(n));
  }
}


/* A mode may be a long string, and the collector is not charged for reading it. */
#define hasmode(mode,c)	(memchr(svalue(mode), c, tsvalue(mode)->len < 16 ? tsvalue(mode)->len : 16) != NULL)
