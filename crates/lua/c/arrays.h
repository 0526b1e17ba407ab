/*
** Fast paths of the table library in runtime V2, for elements in a table's array part. Included by ltablib.c.
** The table is the first argument.
*/

#include <string.h>

#include "lstate.h"
#include "lvm.h"

/* Moves `n' elements from index `from' to index `to'. Returns 0 if it cannot. */
static int moveelements (lua_State *L, ptrdiff_t from, ptrdiff_t to, ptrdiff_t n) {
  Table *t = hvalue(L->base);
  ptrdiff_t i;
  if (!isv2(L) || t->readonly || n <= 0 || from < 1 || to < 1) return 0;
  if (from + n - 1 > t->sizearray || to + n - 1 > t->sizearray) return 0;
  spend(L, n / 16);
  for (i = 0; i < n && t->ordered; i++) {
    if (ttisnil(&t->array[from - 1 + i]) != ttisnil(&t->array[to - 1 + i]))
      noteindexchange(L, t, to + i, &t->array[from - 1 + i]);
  }
  memmove(&t->array[to - 1], &t->array[from - 1], n * sizeof(TValue));
  return 1;
}


#define isless(L,a,b)	(ttisnumber(a) ? nvalue(a) < nvalue(b) : luaV_lessthan(L, a, b))

/* Places `value' in the max-heap a[0..n), whose slot `root' is vacant. Goes down to a leaf first (Floyd). */
static void siftdown (lua_State *L, TValue *a, size_t root, size_t n, TValue value) {
  size_t hole = root;
  size_t child;
  int levels = 1;
  while ((child = 2 * hole + 1) < n) {
    if (child + 1 < n) child += isless(L, &a[child], &a[child + 1]);
    a[hole] = a[child];
    hole = child;
    levels++;
  }
  while (hole > root && isless(L, &a[(hole - 1) / 2], &value)) {
    a[hole] = a[(hole - 1) / 2];
    hole = (hole - 1) / 2;
  }
  a[hole] = value;
  surcharge(L, levels);
}


/*
** Sorts `n' numbers or `n' strings with heapsort; Lua's quicksort is quadratic for some inputs. Equal elements cannot be
** told apart, so the result is Lua's. Returns 0 if it cannot.
*/
static int sortelements (lua_State *L, int n) {
  Table *t = hvalue(L->base);
  TValue *a = t->array;
  int i;
  if (!isv2(L) || t->readonly || !lua_isnil(L, 2) || n < 2 || n > t->sizearray) return 0;
  surcharge(L, n / 4);
  for (i = 0; i < n; i++) {
    int isordered = ttisstring(&a[i]) || (ttisnumber(&a[i]) && nvalue(&a[i]) == nvalue(&a[i]));
    if (!isordered || ttype(&a[i]) != ttype(&a[0])) return 0;
  }
  for (i = n / 2 - 1; i >= 0; i--) siftdown(L, a, i, n, a[i]);
  for (i = n - 1; i > 0; i--) {
    TValue last = a[i];
    a[i] = a[0];
    siftdown(L, a, 0, i, last);
  }
  return 1;
}
