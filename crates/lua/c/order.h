/*
** Bytewise string comparison. Lua's strcoll depends on the process's locale. Included by lvm.c.
*/

/* Compares in chunks, so that only the bytes actually compared are charged. */
static int l_strcmp (lua_State *L, const TString *ls, const TString *rs) {
  const char *l = getstr(ls);
  const char *r = getstr(rs);
  size_t ll = ls->tsv.len;
  size_t lr = rs->tsv.len;
  size_t both = (ll < lr) ? ll : lr;
  while (both > 0) {
    size_t part = (both < 1024) ? both : 1024;
    int order = memcmp(l, r, part);
    if (order != 0) return order;
    countwork(L, part / 32);
    l += part; r += part; both -= part;
  }
  return (ll > lr) - (ll < lr);
}
