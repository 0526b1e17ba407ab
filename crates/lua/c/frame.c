/*
** The operations that Rust performs on the heap of runtime V2. See src/frame.rs.
**
** No function here that Rust calls runs Lua code, collects garbage or unwinds: whatever allocates is protected, and
** reports an abort by its result.
*/

#include <stddef.h>
#include <string.h>

#define LUA_CORE

#include "lua.h"

#include "lauxlib.h"
#include "ldo.h"
#include "lfunc.h"
#include "lgc.h"
#include "lopcodes.h"
#include "lstate.h"
#include "lstring.h"
#include "ltable.h"
#include "lvm.h"

/* src/sys.rs asserts the same of `RawValue'. */
_Static_assert(sizeof(Value) == 8, "the size of the payload");
_Static_assert(_Generic(((Value *)0)->n, double: 1, default: 0), "the type of a number");
_Static_assert(_Generic(((TValue *)0)->tt, int: 1, default: 0), "the type of the tag");
_Static_assert(offsetof(TValue, value) == 0, "the offset of the payload");
_Static_assert(offsetof(TValue, tt) == 8, "the offset of the tag");
_Static_assert(_Alignof(TValue) == _Alignof(double), "the alignment of a value");
_Static_assert(sizeof(TValue) == 8 + _Alignof(double), "the size of a value");

/* Results of a Dispatch other than a number of values. Mirrored in src/state.rs. */
enum { RAISE_VALUE = -1, RAISE_MESSAGE = -2, RAISE_ABORT = -3 };

/* The operands and the result of a protected operation. */
typedef struct Operation {
  const char *bytes;
  size_t first, second;
  Table *table;
  const TValue *value;
  void *result;
} Operation;


/* Returns NULL if the run is aborted. */
static void *protect (lua_State *L, Pfunc f, Operation *operation) {
  ptrdiff_t handler = L->errfunc;
  int status;
  L->errfunc = 0;
  status = luaD_rawrunprotected(L, f, operation);
  L->errfunc = handler;
  if (status == 0) return operation->result;
  if (!G(L)->run.aborted) G(L)->run.aborted = ABORT_MEMORY;  /* "table overflow" */
  G(L)->counts.left = 0;
  return NULL;
}


/* Calls a function of Rust. Errors are raised here, after Rust's frames have returned. */
static int native (lua_State *L) {
  Run *run = &G(L)->run;
  const TValue *upvalues;
  int results;
  surcharge(L, 2 + (L->top - L->base) / 2);
  luaC_checkGC(L);
  upvalues = curr_func(L)->c.upvalue;
  results = run->dispatch(run->context, L, cast(unsigned int, nvalue(&upvalues[0])),
                          cast(unsigned int, nvalue(&upvalues[1])));
  if (results == RAISE_ABORT || run->aborted) luaR_abort(L, ABORT_REQUESTED);
  if (results >= 0) return results;
  if (results == RAISE_MESSAGE) {
    luaL_where(L, 1);
    lua_insert(L, -2);
    lua_concat(L, 2);
  }
  return lua_error(L);
}


static void newnative (lua_State *L, void *data) {
  Operation *operation = data;
  Closure *closure = luaF_newCclosure(L, 2, hvalue(gt(L)));
  closure->c.f = native;
  setnvalue(&closure->c.upvalue[0], cast_num(operation->first));
  setnvalue(&closure->c.upvalue[1], cast_num(operation->second));
  operation->result = closure;
}

void *quorate_native (lua_State *L, unsigned int id, unsigned int instance) {
  Operation operation = {.first = id, .second = instance};
  return protect(L, newnative, &operation);
}


static void newinstance (lua_State *L, void *data) {
  Operation *operation = data;
  Closure *closure = luaF_newLclosure(L, 0, operation->table);
  closure->l.p = clvalue(operation->value)->l.p;
  operation->result = closure;
}

/* Returns NULL also if the value is not a compiled chunk. */
void *quorate_instantiate (lua_State *L, const TValue *chunk, Table *globals) {
  Operation operation = {.table = globals, .value = chunk};
  if (!isLfunction(chunk) || clvalue(chunk)->l.nupvalues != 0) return NULL;
  return protect(L, newinstance, &operation);
}


static void newstring (lua_State *L, void *data) {
  Operation *operation = data;
  operation->result = luaS_newlstr(L, operation->bytes, operation->first);
}

void *quorate_string (lua_State *L, const char *bytes, size_t length) {
  Operation operation = {.bytes = bytes, .first = length};
  return protect(L, newstring, &operation);
}

const char *quorate_bytes (const TString *s, size_t *length) {
  *length = s->tsv.len;
  return getstr(s);
}

int quorate_tonumber (lua_State *L, const TValue *value, double *number) {
  TValue converted;
  value = luaV_tonumber(L, value, &converted);
  if (value) *number = nvalue(value);
  return value != NULL;
}


static void newtable (lua_State *L, void *data) {
  Operation *operation = data;
  operation->result = luaH_new(L, cast_int(operation->first), cast_int(operation->second));
}

void *quorate_table (lua_State *L, int elements, int fields) {
  Operation operation = {.first = elements, .second = fields};
  return protect(L, newtable, &operation);
}

const TValue *quorate_get (lua_State *L, Table *t, const TValue *key) {
  return luaH_get(L, t, key);
}

static void newslot (lua_State *L, void *data) {
  Operation *operation = data;
  operation->result = luaH_set(L, operation->table, operation->value);
}

/* The key is neither nil nor NaN. */
int quorate_set (lua_State *L, Table *t, const TValue *key, const TValue *value) {
  TValue *slot = cast(TValue *, luaH_get(L, t, key));
  if (slot == luaO_nilobject) {
    Operation operation = {.table = t, .value = key};
    slot = protect(L, newslot, &operation);
    if (!slot) return 0;
  }
  setobj2t(L, slot, value);
  t->flags = t->ordered = 0;
  return 1;
}

/* Finds the first entry at or after `position'. Returns the position after it, or 0 at the end. */
size_t quorate_entry (lua_State *L, Table *t, size_t position, TValue *key, TValue *value) {
  size_t elements = t->sizearray;
  size_t slots = elements + sizenode(t);
  for (; position < slots; position++) {
    const TValue *slot = (position < elements) ? &t->array[position] : gval(gnode(t, position - elements));
    if (position % 8 == 7) countwork(L, 1);
    if (ttisnil(slot)) continue;
    if (position < elements) { setnvalue(key, cast_num(position + 1)); }
    else { setobj(L, key, key2tval(gnode(t, position - elements))); }
    setobj(L, value, slot);
    return position + 1;
  }
  return 0;
}

Table *quorate_metatable (Table *t) { return t->metatable; }
void quorate_setmetatable (Table *t, Table *metatable) { t->metatable = metatable; }
void quorate_freeze (Table *t) { t->readonly = 1; }
void quorate_tag (Table *t) { t->tagged = 1; }
int quorate_istagged (Table *t) { return t->tagged; }

Table *quorate_globals (lua_State *L) { return hvalue(gt(L)); }
void quorate_setglobals (lua_State *L, Table *t) { sethvalue(L, gt(L), t); }
Table *quorate_registry (lua_State *L) { return hvalue(registry(L)); }
Table *quorate_stringmetatable (lua_State *L) { return G(L)->mt[LUA_TSTRING]; }
Table *quorate_cache (lua_State *L) { return G(L)->run.cache; }


const TValue *quorate_slots (lua_State *L) {
  return L->base;
}

static void growstack (lua_State *L, void *data) {
  luaD_growstack(L, 4);
  cast(Operation *, data)->result = L;
}

/* Leaves free slots for raising an error. */
int quorate_push (lua_State *L, const TValue *value) {
  if (L->stack_last - L->top <= 4) {
    Operation operation = {0};
    if (!protect(L, growstack, &operation)) return 0;
  }
  setobj2s(L, L->top, value);
  L->top++;
  if (L->ci->top < L->top + 2) L->ci->top = L->top + 2;
  return 1;
}


/* Returns 0 if the run is aborted. */
int quorate_charge (lua_State *L, ptrdiff_t steps) {
  global_State *g = G(L);
  if (!g->run.aborted && countwork(L, steps) <= 0) g->run.aborted = ABORT_STEPS;
  return !g->run.aborted;
}

int quorate_surcharge (lua_State *L, ptrdiff_t steps) {
  if (!G(L)->run.aborted) countextra(L, steps);
  return quorate_charge(L, 0);
}

/* Moves up to `steps' from the reserve to the budget. */
void quorate_extend (lua_State *L, ptrdiff_t steps) {
  global_State *g = G(L);
  if (g->run.aborted) return;
  if (steps > g->run.reserve) steps = g->run.reserve;
  g->run.reserve -= steps;
  g->run.budget += steps;
  g->counts.left += steps;
}

ptrdiff_t quorate_steps (lua_State *L) { return G(L)->run.budget - G(L)->counts.left; }
ptrdiff_t quorate_heapbytes (lua_State *L) { return G(L)->run.bytes; }
void quorate_setlimit (lua_State *L, ptrdiff_t bytesmax) { luaR_setlimit(L, bytesmax); }


/* Whether the instructions after a call only put values into the function's result: no branch, and no other call. */
static int isreturning (const Instruction *pc) {
  if (GET_OPCODE(pc[-1]) != OP_CALL && GET_OPCODE(pc[-1]) != OP_TAILCALL) return 0;
  for (;; pc++) {
    switch (GET_OPCODE(*pc)) {
      case OP_RETURN: return 1;
      case OP_MOVE: case OP_LOADK: case OP_LOADNIL: case OP_NEWTABLE: break;
      case OP_LOADBOOL: if (GETARG_C(*pc) != 0) return 0; break;  /* it skips an instruction */
      case OP_SETLIST: if (GETARG_C(*pc) == 0) return 0; break;  /* an operand follows */
      default: return 0;
    }
  }
}


/* Whether all callers of the running native function return as soon as it does. Counts no steps. */
int quorate_onlyreturns (lua_State *L) {
  CallInfo *ci;
  if (L != G(L)->mainthread) return 0;
  for (ci = L->ci - 1; ci > L->base_ci; ci--)
    if (!isLua(ci) || !isreturning(ci->savedpc)) return 0;
  return 1;
}


/* Returns the current line of the innermost function whose source starts with `prefix', or 0. */
int quorate_location (lua_State *L, const char *prefix, const char **source) {
  CallInfo *ci;
  for (ci = L->ci; ci > L->base_ci; ci--) {
    lua_Debug frame;
    frame.i_ci = cast_int(ci - L->base_ci);
    countwork(L, 4);
    lua_getinfo(L, "Sl", &frame);
    if (frame.currentline > 0 && strncmp(frame.source, prefix, strlen(prefix)) == 0) {
      *source = frame.source;
      return frame.currentline;
    }
  }
  return 0;
}
