/*
** Sorted table traversal of runtimes V3 and V4: `next', `pairs' and `table.foreach'.
**
** The order is that of runtime V1: numbers, strings by their bytes, booleans, then objects. A traversal visits the keys
** that the table had at its start and still has. In V4 it also visits the items that are appended to the table's list.
**
** A table's keys are cached as a chain of sorted lists, each less than half as long as the next older one. The keys of a
** list never change, so a traversal only keeps the head of the chain. Added keys become a new list when the next
** traversal starts, and removed keys are skipped. `next(t)' thus takes amortized logarithmic time on a changing table.
**
** Invariant: if `t->ordered' is set, `run.orders[t]' is a chain that has all keys of `t', in its lists or in ADDED.
** The cache is emptied by every collection and at the end of a run, so its costs depend only on the script.
*/

#include <string.h>

#define LUA_CORE

#include "lua.h"

#include "lauxlib.h"
#include "ldebug.h"
#include "lgc.h"
#include "lmem.h"
#include "lstate.h"
#include "ltable.h"

/* A list is a Lua table, so that the collector sees its keys. They follow this header. Without any, they are 1 to COUNT. */
enum {
  OLDER,  /* the next list of the chain, or nil */
  COUNT,
  FIRST,  /* the keys before this position have been removed */
  CURSOR,  /* the result of the last search */
  CHANGES,  /* in the head: how many more keys may be added or removed before the chain is discarded */
  ADDED,  /* in the head: an unsorted array of the keys that were added since it was made, or nil */
  HEADER
};

/* A table with at most this many slots is sorted again after any change. */
#define SMALL_SLOTS	16
#define CHUNK_BYTES	256

#define field(list,name)	cast_int(nvalue(&(list)->array[name]))
#define setfield(list,name,n)	setnvalue(&(list)->array[name], cast_num(n))
#define keysof(list)		((list)->array + HEADER)
#define tableornull(o)		(ttistable(o) ? hvalue(o) : NULL)
#define older(list)		tableornull(&(list)->array[OLDER])
#define slotsof(t)		((t)->sizearray + sizenode(t))
#define haskey(L,t,key)		(!ttisnil(luaH_get(L, t, key)))
#define sign(a,b)		(((a) > (b)) - ((a) < (b)))


static int comparestrings (lua_State *L, const TString *a, const TString *b) {
  size_t both = (a->tsv.len < b->tsv.len) ? a->tsv.len : b->tsv.len;
  size_t done;
  for (done = 0; done < both; done += CHUNK_BYTES) {
    int order = memcmp(getstr(a) + done, getstr(b) + done, (both - done < CHUNK_BYTES) ? both - done : CHUNK_BYTES);
    if (order != 0) return order;
    if (done > 0) countextra(L, 2);
  }
  return sign(a->tsv.len, b->tsv.len);
}


static int rank (const TValue *key) {
  switch (ttype(key)) {
    case LUA_TNUMBER: return 0;
    case LUA_TSTRING: return 1;
    case LUA_TBOOLEAN: return 2;
    case LUA_TLIGHTUSERDATA: return 3;  /* only cjson.null */
    default: return ttype(key);
  }
}


/* Never aborts. Objects are ordered by their hashes, which follow from the order of creation. */
static int compare (lua_State *L, const TValue *a, const TValue *b) {
  if (ttype(a) != ttype(b)) return rank(a) - rank(b);
  switch (ttype(a)) {
    case LUA_TNUMBER: return sign(nvalue(a), nvalue(b));
    case LUA_TSTRING: return (rawtsvalue(a) == rawtsvalue(b)) ? 0 : comparestrings(L, rawtsvalue(a), rawtsvalue(b));
    case LUA_TBOOLEAN: return bvalue(a) - bvalue(b);
    case LUA_TLIGHTUSERDATA: return 0;
    default: return sign(gcvalue(a)->gch.spread, gcvalue(b)->gch.spread);
  }
}


/* Merge sort. `spare' has room for half of the keys. */
static void sortrange (lua_State *L, TValue *keys, int count, TValue *spare) {
  int half = count / 2;
  int left = 0, right = half, to = 0;
  if (count < 2) return;
  sortrange(L, keys, half, spare);
  sortrange(L, keys + half, count - half, spare);
  if (compare(L, &keys[half - 1], &keys[half]) <= 0) return;
  memcpy(spare, keys, half * sizeof(TValue));
  while (left < half)
    keys[to++] = (right < count && compare(L, &keys[right], &spare[left]) < 0) ? keys[right++] : spare[left++];
}


/* Sorts the keys of a new list, and removes duplicates. */
static void sortlist (lua_State *L, Table *list) {
  TValue *keys = keysof(list);
  int count = field(list, COUNT);
  int i, kept = 1;
  TValue small[SMALL_SLOTS / 2];
  size_t bytes = count / 2 * sizeof(TValue);
  TValue *spare;
  surcharge(L, cast(ptrdiff_t, count) * luaO_log2(count) / 2);
  spare = (count <= SMALL_SLOTS) ? small : luaM_uncounted(L, NULL, 0, bytes);
  sortrange(L, keys, count, spare);
  if (spare != small) luaM_uncounted(L, spare, bytes, 0);
  for (i = 1; i < count; i++)
    if (!luaO_rawequalObj(&keys[i], &keys[kept - 1])) keys[kept++] = keys[i];
  setfield(list, COUNT, kept);
}


/* The largest list does not count against the memory limit, so a table that fits the limit can also be traversed. */
static Table *newlist (lua_State *L, int count, int stored, Table *next) {
  Run *run = &G(L)->run;
  ptrdiff_t bytes = cast(ptrdiff_t, stored) * sizeof(TValue);
  Table *list;
  if (bytes > run->exempt) {
    run->bytes -= bytes - run->exempt;
    run->exempt = bytes;
  }
  list = luaH_new(L, HEADER + stored, 0);
  if (next) sethvalue(L, &list->array[OLDER], next);
  setfield(list, COUNT, count);
  setfield(list, FIRST, 0);
  setfield(list, CURSOR, 0);
  return list;
}


static TValue keyat (const Table *list, int position) {
  TValue key;
  if (list->sizearray > HEADER) return keysof(list)[position];
  setnvalue(&key, cast_num(position + 1));
  return key;
}


/* Returns a chain of all keys, or NULL if there are none. */
static Table *newchain (lua_State *L, Table *t) {
  int sequence = 0, others = 0, changes, i;
  Table *head = NULL;
  surcharge(L, slotsof(t) / 16);
  while (sequence < t->sizearray && !ttisnil(&t->array[sequence])) sequence++;
  for (i = sequence; i < t->sizearray; i++) others += !ttisnil(&t->array[i]);
  for (i = 0; i < sizenode(t); i++) others += !ttisnil(gval(gnode(t, i)));
  if (sequence > 0) head = newlist(L, sequence, 0, NULL);
  if (others > 0) {
    TValue *key;
    head = newlist(L, others, others, head);
    key = keysof(head);
    for (i = sequence; i < t->sizearray; i++)
      if (!ttisnil(&t->array[i])) setnvalue(key++, cast_num(i + 1));
    for (i = 0; i < sizenode(t); i++)
      if (!ttisnil(gval(gnode(t, i)))) *key++ = *key2tval(gnode(t, i));
    sortlist(L, head);
  }
  /* Enough changes to pay for the next scan, and few enough that skipping removed keys stays cheap. */
  changes = (slotsof(t) <= SMALL_SLOTS) ? 0 : (sequence + others) / 2 + slotsof(t) / 64;
  if (head) setfield(head, CHANGES, changes);
  return head;
}


/* Returns a new list in place of `a' and the next older one. */
static Table *merge (lua_State *L, const Table *a) {
  const Table *b = older(a);
  int i = field(a, FIRST), j = field(b, FIRST), count = 0;
  int acount = field(a, COUNT), bcount = field(b, COUNT);
  int total = acount - i + bcount - j;
  Table *list = newlist(L, total, total, older(b));
  surcharge(L, total / 2);
  while (i < acount && j < bcount) {
    TValue akey = keyat(a, i), bkey = keyat(b, j);
    int order = compare(L, &akey, &bkey);
    keysof(list)[count++] = (order <= 0) ? akey : bkey;
    i += order <= 0;
    j += order >= 0;
  }
  while (i < acount) keysof(list)[count++] = keyat(a, i++);
  while (j < bcount) keysof(list)[count++] = keyat(b, j++);
  setfield(list, COUNT, count);
  return list;
}


/* Returns the chain with its added keys as a list. */
static Table *addlist (lua_State *L, Table *head) {
  Table *added = hvalue(&head->array[ADDED]);
  int count = luaH_getn(L, added), i;
  Table *list = newlist(L, count, count, head);
  for (i = 0; i < count; i++) keysof(list)[i] = *luaH_getnum(L, added, i + 1);
  sortlist(L, list);
  while (older(list) && field(list, COUNT) >= field(older(list), COUNT) / 2) list = merge(L, list);
  list->array[CHANGES] = head->array[CHANGES];
  setnilvalue(&head->array[ADDED]);
  return list;
}


/* Returns the chain of the table's current keys, or NULL if it is known to be empty. */
static Table *currentchain (lua_State *L, const TValue *table) {
  Run *run = &G(L)->run;
  Table *t = hvalue(table);
  Table *head;
  if (t->ordered) {
    head = hvalue(luaH_get(L, run->orders, table));
    if (ttisnil(&head->array[ADDED])) return head;
    head = addlist(L, head);
  }
  else if ((head = newchain(L, t)) == NULL) return NULL;
  if (!run->orders) run->orders = luaH_new(L, 0, 0);
  sethvalue(L, luaH_set(L, run->orders, table), head);
  t->ordered = 1;
  return head;
}


/* Called before `t[key] = value' if `t->ordered' is set. */
void luaR_changing (lua_State *L, Table *t, const TValue *key, const TValue *value) {
  TValue table;
  Table *head, *added;
  if (ttisnil(key) || (ttisnumber(key) && luai_numisnan(nvalue(key)))) return;  /* the assignment will fail */
  if (haskey(L, t, key) != ttisnil(value)) return;
  sethvalue(L, &table, t);
  head = hvalue(luaH_get(L, G(L)->run.orders, &table));
  if (field(head, CHANGES) == 0) {
    t->ordered = 0;
    return;
  }
  setfield(head, CHANGES, field(head, CHANGES) - 1);
  if (ttisnil(value)) return;
  if (ttisnil(&head->array[ADDED])) sethvalue(L, &head->array[ADDED], luaH_new(L, 1, 0));
  added = hvalue(&head->array[ADDED]);
  *luaH_setnum(L, added, luaH_getn(L, added) + 1) = *key;
}


void luaR_forgetorders (lua_State *L) {
  Table *orders = G(L)->run.orders;
  int i;
  if (!orders) return;
  for (i = 0; i < sizenode(orders); i++)
    if (!ttisnil(gval(gnode(orders, i)))) hvalue(key2tval(gnode(orders, i)))->ordered = 0;
  G(L)->run.orders = NULL;
}


static int isabove (lua_State *L, const Table *list, int position, const TValue *key) {
  TValue other;
  if (position == field(list, COUNT)) return 1;
  other = keyat(list, position);
  return compare(L, &other, key) > 0;
}


/* Returns the position of the first key above `key', or COUNT. In a traversal, that is the cursor or the next one. */
static int search (lua_State *L, Table *list, const TValue *key) {
  int low = 0, high = field(list, COUNT), cursor = field(list, CURSOR);
  if (!isabove(L, list, cursor, key)) {
    low = cursor + 1;
    if (isabove(L, list, low, key)) high = low;
  }
  else {
    high = cursor;
    if (cursor > 0 && !isabove(L, list, cursor - 1, key)) low = cursor;
  }
  if (low < high) countextra(L, luaO_log2(high - low) / 2);
  while (low < high) {
    int middle = low + (high - low) / 2;
    if (isabove(L, list, middle, key)) high = middle;
    else low = middle + 1;
  }
  setfield(list, CURSOR, low);
  return low;
}


/* Returns the position of the first key that `t' still has, or COUNT. */
static int skipremoved (lua_State *L, Table *list, Table *t) {
  int first;
  for (first = field(list, FIRST); first < field(list, COUNT); first++) {
    TValue key = keyat(list, first);
    if (haskey(L, t, &key)) break;
    countextra(L, 1);
  }
  setfield(list, FIRST, first);
  return first;
}


/* Whether `t' may have keys that the chain lacks. */
static int mayhavegrown (lua_State *L, const Table *head, Table *t) {
  TValue table;
  if (!t->ordered || !ttisnil(&head->array[ADDED])) return 1;
  sethvalue(L, &table, t);
  return hvalue(luaH_get(L, G(L)->run.orders, &table)) != head;
}


/* Whether the chain has `key', other than as one of the leading items 1 to COUNT. */
static int ismapkey (lua_State *L, Table *head, const TValue *key) {
  Table *list;
  for (list = head; list; list = older(list)) {
    int position = (list->sizearray > HEADER) ? search(L, list, key) : 0;
    if (position > 0 && luaO_rawequalObj(&keysof(list)[position - 1], key)) return 1;
  }
  return 0;
}


/*
** Returns the first index of the table's list between `key' and `bound', the chain's next key or nil, or 0 if there is
** none. The list is the array part, which Lua's own `next' reads as it changes, the items up to `#t', and the successor of
** an item: a queue may clear its visited items. Other new keys are skipped, so a loop that adds an entry to a map for each
** of its entries ends.
*/
static int appendedindex (lua_State *L, Table *head, Table *t, const TValue *key, const TValue *bound) {
  int index, last = MAX_INT - 1;
  if (!ttisnumber(key) || nvalue(key) < 1 || nvalue(key) >= last) return 0;
  index = cast_int(nvalue(key)) + 1;
  if (ttisnumber(bound) && nvalue(bound) <= last) {
    last = cast_int(nvalue(bound));
    if (last == nvalue(bound)) last--;
  }
  if (index > last || !mayhavegrown(L, head, t)) return 0;
  for (; index <= t->sizearray && index <= last; index++) {
    if (!ttisnil(&t->array[index - 1])) return index;
    if (index % 16 == 0) countextra(L, 1);
  }
  if (index > last || ttisnil(luaH_getnum(L, t, index))) return 0;
  return (!ismapkey(L, head, key) || index <= luaH_getn(L, t)) ? index : 0;
}


/* Replaces `key' by the next key that the traversal visits, and returns its value, or NULL at the end. */
static const TValue *advance (lua_State *L, Table *head, Table *t, TValue *key) {
  ptrdiff_t searches = 0;
  for (;;) {
    TValue least;
    const TValue *value;
    Table *list;
    setnilvalue(&least);
    for (list = head; list; list = older(list)) {
      int position = ttisnil(key) ? skipremoved(L, list, t) : search(L, list, key);
      if (position < field(list, COUNT)) {
        TValue candidate = keyat(list, position);
        if (ttisnil(&least) || compare(L, &candidate, &least) < 0) least = candidate;
      }
      surcharge(L, ++searches % 2);
    }
    if (head && G(L)->run.keyorder == KEYS_SORTED_APPENDED) {
      int index = appendedindex(L, head, t, key, &least);
      if (index > 0) setnvalue(&least, cast_num(index));
    }
    if (ttisnil(&least)) return NULL;
    *key = least;
    value = luaH_get(L, t, key);
    if (!ttisnil(value)) return value;
  }
}


/* A collection empties the cache, so it must come before a chain is looked up. */
static void collectifneeded (lua_State *L, const Table *t) {
  Run *run = &G(L)->run;
  ptrdiff_t needed = t->ordered ? 0 : cast(ptrdiff_t, sizenode(t)) * sizeof(TValue);
  if (run->bytes >= run->threshold || (run->bytes + needed > run->bytesmax && run->bytes > run->live)) luaR_collect(L);
}


/*
** Pushes the entry after `key', or nil, and returns the number of values. The traversal in `walk' continues if it has
** returned `key' last. Otherwise a new one starts. `walk' is not on the stack.
*/
static int step (lua_State *L, TValue *walk, TValue table, TValue key) {
  Table *t = hvalue(&table);
  const TValue *value;
  Table *head;
  if (!ttisnil(&walk[WALK_CHAIN]) && hvalue(&walk[WALK_TABLE]) == t && luaO_rawequalObj(&walk[WALK_KEY], &key))
    head = hvalue(&walk[WALK_CHAIN]);
  else {
    if (!ttisnil(&key) && luaH_get(L, t, &key) == luaO_nilobject) luaG_runerror(L, "invalid key to " LUA_QL("next"));
    setnilvalue(&walk[WALK_CHAIN]);
    collectifneeded(L, t);
    head = currentchain(L, &table);
  }
  if ((value = advance(L, head, t, &key)) == NULL) {
    setnilvalue(&walk[WALK_CHAIN]);
    lua_pushnil(L);
    return 1;
  }
  walk[WALK_TABLE] = table;
  sethvalue(L, &walk[WALK_CHAIN], head);
  walk[WALK_KEY] = key;
  *L->top++ = key;
  *L->top++ = *value;
  return 2;
}


static int stepwitharguments (lua_State *L, TValue *walk) {
  luaL_checktype(L, 1, LUA_TTABLE);
  lua_settop(L, 2);
  return step(L, walk, L->base[0], L->base[1]);
}


static int next (lua_State *L) {
  return stepwitharguments(L, G(L)->run.walk);
}


/* Like `next', with a traversal of its own. As in runtime V1, it needs no arguments. */
static int iterator (lua_State *L) {
  TValue *walk = curr_func(L)->c.upvalue;
  if (lua_gettop(L) == 0) return step(L, walk, walk[WALK_TABLE], walk[WALK_KEY]);
  return stepwitharguments(L, walk);
}


static void pushiterator (lua_State *L) {
  lua_pushvalue(L, 1);
  lua_pushnil(L);
  lua_pushnil(L);
  lua_pushcclosure(L, iterator, WALK_FIELDS);
}


static int pairs (lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  pushiterator(L);
  lua_pushvalue(L, 1);
  lua_pushnil(L);
  return 3;
}


static int foreach (lua_State *L) {
  TValue *walk;
  luaL_checktype(L, 1, LUA_TTABLE);
  luaL_checktype(L, 2, LUA_TFUNCTION);
  pushiterator(L);
  walk = clvalue(L->top - 1)->c.upvalue;
  for (;;) {
    lua_pushvalue(L, 2);
    if (step(L, walk, walk[WALK_TABLE], walk[WALK_KEY]) == 1) return 0;
    lua_call(L, 2, 1);
    if (!lua_isnil(L, -1)) return 1;
    lua_pop(L, 1);
  }
}


void luaR_opensorted (lua_State *L) {
  lua_register(L, "next", next);
  lua_register(L, "pairs", pairs);
  lua_getglobal(L, "table");
  lua_pushcfunction(L, foreach);
  lua_setfield(L, -2, "foreach");
  lua_pop(L, 1);
}
