/*
** Budget, heap accounting and garbage collection of runtime V2. Included by lstate.h.
**
** A state of runtime V1 has `enabled' = 0, and nothing here changes its behaviour.
**
** What a script can observe is a function of the current script and its inputs. Earlier runs leave three traces in a state,
** and none of them is counted: interned strings, the sizes of shared buffers, and the cache of compiled scripts.
*/

#include <stdint.h>

#if defined(__BYTE_ORDER__) && __BYTE_ORDER__ != __ORDER_LITTLE_ENDIAN__
#error "string hashes decide the order of pairs() and must be the same on all nodes: little-endian CPUs only"
#endif

/* Mirrored by `Limit' in src/state.rs. */
enum { ABORT_STEPS = 1, ABORT_MEMORY, ABORT_DEPTH, ABORT_REQUESTED };

/* Mirrored by `KeyOrder' in src/state.rs. */
enum { KEYS_HASHED, KEYS_SORTED, KEYS_SORTED_APPENDED };

/* The value of a limit outside a run. Adding to it cannot overflow. */
#define UNLIMITED	(PTRDIFF_MAX / 4)

typedef int (*Dispatch) (void *context, lua_State *L, unsigned int id, unsigned int instance);

/* A traversal in progress: its table, its sorted keys (nil if there is none), and the key that it has returned last. */
enum { WALK_TABLE, WALK_CHAIN, WALK_KEY, WALK_FIELDS };

typedef struct Run {
  int enabled;
  int keyorder;
  int aborted;  /* 0 or the reason */
  int collections;  /* requested by the script so far */
  ptrdiff_t budget;  /* steps at the start; `counts.left' has the rest */
  ptrdiff_t reserve;  /* steps that pay for surcharges before the budget does; 0 in V2 */
  ptrdiff_t bytes;  /* `live' plus the allocations since the last collection */
  ptrdiff_t bytesmax;
  ptrdiff_t threshold;  /* value of `bytes' that triggers a collection */
  ptrdiff_t live;  /* reachable at the last collection, without `base' */
  ptrdiff_t base;  /* reachable before any run: the libraries */
  ptrdiff_t leaves;  /* during a collection: marked strings, upvalues and userdata */
  size_t idle;  /* true size of the heap after the last collection between runs; never affects a run */
  ptrdiff_t exempt;  /* the size of the largest list of sorted keys, which is left out of `bytes' and `live' */
  struct Table *orders;  /* sorted keys by table, or NULL; see traversal.c */
  TValue walk[WALK_FIELDS];  /* the traversal of `next' */
  struct Table *cache;  /* compiled scripts */
  double (*power) (double, double);
  Dispatch dispatch;
  void *context;
} Run;

#define isv2(L)		(G(L)->run.enabled)

/* Counts steps and aborts at once, for loops in C. */
#define spend(L,n)	{ if (isv2(L) && countwork(L, n) <= 0) luaR_abort(L, ABORT_STEPS); }

/* Counts steps that V1 does not charge for. The interpreter notices an exhausted budget at the next instruction. */
#define countextra(L,n) \
	{ if (isv2(L) && (G(L)->run.reserve -= cast(ptrdiff_t, (n))) < 0) \
	    { countwork(L, -G(L)->run.reserve); G(L)->run.reserve = 0; } }

/* The same, and aborts at once. */
#define surcharge(L,n)	{ countextra(L, n); spend(L, 0); }

/* The size of a string, with its share of the string table. */
#define stringbytes(l)	(sizeof(TString) + (l) + 1 + 2 * sizeof(void *))

#define checkwritable(L,t)	{ if ((t)->readonly) luaG_runerror(L, "Attempt to modify a readonly table"); }

/* Before `t[key] = value'; see traversal.c. */
#define notechange(L,t,key,value)	{ if ((t)->ordered) luaR_changing(L, t, key, value); }
#define noteindexchange(L,t,i,value)	notechange(L, t, (&(TValue){{.n = cast_num(i)}, LUA_TNUMBER}), value)

/* In addition to portable.h, V2 computes powers in portable code, and has only one NaN. */
#define portablepow(L,a,b)	(isv2(L) ? G(L)->run.power(a, b) : librarypow(a, b))
#define portablenan(L,n)	(isv2(L) && (n) != (n) ? -__builtin_nan("") : (n))

void luaR_abort (lua_State *L, int reason);
void luaR_reserve (lua_State *L, size_t bytes);
void luaR_count (lua_State *L, size_t oldbytes, size_t newbytes);
void luaR_countstring (lua_State *L, size_t length);
void luaR_setlimit (lua_State *L, ptrdiff_t bytesmax);
void luaR_collect (lua_State *L);
ptrdiff_t luaC_measuredgc (lua_State *L, ptrdiff_t *traversed);
void *luaM_uncounted (lua_State *L, void *block, size_t osize, size_t nsize);
void luaR_openlibs (lua_State *L);
void luaR_opensorted (lua_State *L);
void luaR_changing (lua_State *L, struct Table *t, const TValue *key, const TValue *value);
void luaR_forgetorders (lua_State *L);
