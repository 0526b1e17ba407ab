/*
** Concatenation of two jump lists with the same target. Included by lcode.c.
*/

/* Appends to the shorter list. Lua always walks the first one, which is quadratic for `a or a or ...'. */
void luaK_concat (FuncState *fs, int *l1, int l2) {
  int end1 = *l1;
  int end2 = l2;
  if (l2 == NO_JUMP) return;
  while (end1 != NO_JUMP) {
    int next1 = getjump(fs, end1);
    int next2 = getjump(fs, end2);
    if (next1 == NO_JUMP) {
      fixjump(fs, end1, l2);
      return;
    }
    if (next2 == NO_JUMP) {
      fixjump(fs, end2, *l1);
      break;
    }
    end1 = next1;
    end2 = next2;
  }
  *l1 = l2;
}
