/*
** The life cycle of a run in runtime V2: limits, aborts, and when to collect garbage. See run.h.
*/

#define LUA_CORE

#include "lua.h"

#include "lauxlib.h"
#include "ldo.h"
#include "lgc.h"
#include "lstate.h"
#include "ltable.h"

/* The least amount of allocation between two collections, unless the limit is near. */
#define GARBAGE_BYTES	(2 * 1024 * 1024)
#define BYTES_PER_STEP	64
#define COLLECTION_STEPS	5000
/* Enough for the error message with which an abort unwinds. */
#define UNWINDING_BYTES	256
#define STACK_SLOTS	256
#define CALL_FRAMES	32
/* Objects of the libraries have lower numbers. */
#define FIRST_OBJECT	(1u << 20)


/*
** A pcall may catch the error, but the budget is gone, so the next instruction raises it again. Outside a protected call
** there is nothing to unwind, and the caller reads the flag.
*/
void luaR_abort (lua_State *L, int reason) {
  global_State *g = G(L);
  if (!g->run.aborted) g->run.aborted = reason;
  g->counts.left = 0;
  if (L->errorJmp) luaD_throw(L, LUA_ERRMEM);  /* this status calls no error handler */
}


/* Aborts unless the heap can grow by `bytes'. */
void luaR_reserve (lua_State *L, size_t bytes) {
  Run *run = &G(L)->run;
  if (!run->enabled || (run->aborted && bytes <= UNWINDING_BYTES)) return;
  if (bytes > UNLIMITED || run->bytes + cast(ptrdiff_t, bytes) > run->bytesmax)
    luaR_abort(L, ABORT_MEMORY);
}


void luaR_count (lua_State *L, size_t oldbytes, size_t newbytes) {
  if (newbytes > oldbytes) {
    luaR_reserve(L, newbytes - oldbytes);
    countextra(L, newbytes / BYTES_PER_STEP);
  }
  G(L)->run.bytes += cast(ptrdiff_t, newbytes - oldbytes);
}


/* As an allocation, but V1 charges for the text too, so only the rest is a surcharge. */
void luaR_countstring (lua_State *L, size_t length) {
  luaR_reserve(L, stringbytes(length));
  countwork(L, length / BYTES_PER_STEP);
  countextra(L, stringbytes(length) / BYTES_PER_STEP - length / BYTES_PER_STEP);
  G(L)->run.bytes += stringbytes(length);
}


/* The heap may double between collections, but garbage takes at most half of what the limit leaves. */
void luaR_setlimit (lua_State *L, ptrdiff_t bytesmax) {
  Run *run = &G(L)->run;
  ptrdiff_t growth = (run->live > GARBAGE_BYTES) ? run->live : GARBAGE_BYTES;
  ptrdiff_t half = (bytesmax - run->live) / 2;
  run->bytesmax = bytesmax;
  run->threshold = run->live + (growth < half ? growth : half);
}


/* A full collection. A heap that stays above 15/16 of the limit is full: collections would follow each other closely. */
void luaR_collect (lua_State *L) {
  Run *run = &G(L)->run;
  ptrdiff_t bytesmax = run->bytesmax;
  ptrdiff_t traversed, live;
  run->bytesmax = UNLIMITED;
  luaR_forgetorders(L);
  live = luaC_measuredgc(L, &traversed) - run->base - run->exempt;
  run->bytes = run->live = (live > 0) ? live : 0;
  countextra(L, COLLECTION_STEPS + traversed / BYTES_PER_STEP);
  luaR_setlimit(L, bytesmax);
  if (run->live > bytesmax - bytesmax / 16) luaR_abort(L, ABORT_MEMORY);
}


static void removelimits (lua_State *L) {
  global_State *g = G(L);
  g->counts.left = g->run.budget = UNLIMITED;
  g->run.bytesmax = g->run.threshold = UNLIMITED;
  g->run.bytes = g->run.live = g->run.exempt = g->run.reserve = 0;
}


/* Both stacks count when they grow, so every run starts with the same sizes. */
static void resetstacks (lua_State *L) {
  if (L->stacksize != STACK_SLOTS + 1 + EXTRA_STACK) luaD_reallocstack(L, STACK_SLOTS);
  if (L->size_ci != CALL_FRAMES) luaD_reallocCI(L, CALL_FRAMES);
}


/* The allocator must not fail. */
lua_State *quorate_open (lua_Alloc allocate, double (*power) (double, double), int keyorder) {
  lua_State *L = lua_newstate(allocate, NULL);
  global_State *g = G(L);
  g->GCthreshold = MAX_LUMEM;  /* the incremental collector never runs, so write barriers are not needed */
  g->run.enabled = 1;
  g->run.power = power;
  g->run.keyorder = keyorder;
  removelimits(L);
  g->run.cache = luaH_new(L, 0, 0);
  L->hookmask = LUA_MASKCOUNT;
  luaR_openlibs(L);
  if (keyorder != KEYS_HASHED) luaR_opensorted(L);
  return L;
}


/* Declares everything that is reachable now to be the libraries. */
void quorate_seal (lua_State *L) {
  global_State *g = G(L);
  ptrdiff_t traversed;
  lua_settop(L, 0);
  g->run.base = luaC_measuredgc(L, &traversed);
  g->run.idle = g->totalbytes;
}


/* The stack must be far below STACK_SLOTS. */
void quorate_begin (lua_State *L, ptrdiff_t steps, ptrdiff_t reserve, ptrdiff_t bytesmax) {
  global_State *g = G(L);
  resetstacks(L);
  g->counts.left = g->run.budget = steps;
  g->run.reserve = reserve;
  g->counts.objects = FIRST_OBJECT;
  g->run.bytes = g->run.live = 0;
  g->run.collections = 0;
  luaR_setlimit(L, bytesmax);
}


/* An abort has unwound like any error of Lua, so the state can run code again. */
void quorate_end (lua_State *L) {
  G(L)->run.aborted = 0;
  removelimits(L);
  luaR_forgetorders(L);
  setnilvalue(&G(L)->run.walk[WALK_CHAIN]);
  lua_settop(L, 0);
}


/* Frees the garbage of past runs once there is enough of it. No script can observe this collection. */
void quorate_tidy (lua_State *L) {
  global_State *g = G(L);
  if (g->totalbytes > g->run.idle + GARBAGE_BYTES) {
    ptrdiff_t traversed;
    resetstacks(L);
    luaC_measuredgc(L, &traversed);
    g->run.idle = g->totalbytes;
  }
}


int quorate_compile (lua_State *L, const char *code, size_t length, const char *name) {
  return luaL_loadbuffer(L, code, length, name) == 0;
}


/* Calls the function in slot 2 with the slots above it. Slot 1 is the error handler. */
int quorate_call (lua_State *L, Dispatch dispatch, void *context) {
  Run *run = &G(L)->run;
  int status;
  run->dispatch = dispatch;
  run->context = context;
  status = lua_pcall(L, lua_gettop(L) - 2, 1, 1);
  run->dispatch = NULL;
  run->context = NULL;
  return status == 0;
}


int quorate_aborted (lua_State *L) {
  return G(L)->run.aborted;
}


size_t quorate_allocated (lua_State *L) {
  return G(L)->totalbytes;
}
