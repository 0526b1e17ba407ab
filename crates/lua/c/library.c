/*
** The functions of Lua's standard library that runtime V2 replaces.
*/

#include <stdio.h>
#include <string.h>

#define LUA_CORE

#include "lua.h"

#include "lauxlib.h"
#include "lgc.h"
#include "lstate.h"
#include "lstring.h"
#include "lualib.h"

/* Later requests are ignored: a collection also marks the cache of compiled scripts, which cannot be charged. */
#define REQUESTED_COLLECTIONS_MAX	64


/* As in Redis: of an error reply, the caller gets the text. */
static int pcall (lua_State *L) {
  int status;
  luaL_checkany(L, 1);
  status = lua_pcall(L, lua_gettop(L) - 1, LUA_MULTRET, 0);
  if (status != 0 && lua_istable(L, -1)) {
    lua_pushliteral(L, "err");
    lua_rawget(L, -2);
    lua_remove(L, lua_isstring(L, -1) ? -2 : -1);
  }
  lua_pushboolean(L, status == 0);
  lua_insert(L, 1);
  return lua_gettop(L);
}


/* An object shows its hash, which follows from the order of creation, in place of its address. */
static int stringof (lua_State *L) {
  char text[32];
  luaL_checkany(L, 1);
  if (luaL_callmeta(L, 1, "__tostring")) return 1;
  lua_settop(L, 1);
  switch (lua_type(L, 1)) {
    case LUA_TNIL: lua_pushliteral(L, "nil"); break;
    case LUA_TBOOLEAN: lua_pushstring(L, lua_toboolean(L, 1) ? "true" : "false"); break;
    case LUA_TNUMBER: case LUA_TSTRING: lua_tostring(L, 1); break;
    case LUA_TLIGHTUSERDATA: lua_pushliteral(L, "userdata: (nil)"); break;
    default:
      spend(L, 10);
      sprintf(text, "%s: 0x%012x", luaL_typename(L, 1), gcvalue(L->base)->gch.spread);
      lua_pushstring(L, text);
  }
  return 1;
}


static lua_Number heapkilobytes (lua_State *L) {
  return cast_num(G(L)->run.base + G(L)->run.bytes) / 1024;
}


static int gcinfo (lua_State *L) {
  lua_pushinteger(L, (lua_Integer)heapkilobytes(L));
  return 1;
}


/* The collector cannot be stopped or tuned. */
static int collectgarbage (lua_State *L) {
  enum { COLLECT, STEP, COUNT, STOP, RESTART, SETPAUSE, SETSTEPMUL };
  static const char *const options[] = {"collect", "step", "count", "stop", "restart", "setpause", "setstepmul", NULL};
  int option = luaL_checkoption(L, 1, "collect", options);
  Run *run = &G(L)->run;
  if (option <= STEP && run->collections < REQUESTED_COLLECTIONS_MAX) {
    run->collections++;
    luaR_collect(L);
  }
  switch (option) {
    case STEP: lua_pushboolean(L, 1); break;
    case COUNT: lua_pushnumber(L, heapkilobytes(L)); break;
    case SETPAUSE: lua_pushnumber(L, LUAI_GCPAUSE); break;
    case SETSTEPMUL: lua_pushnumber(L, LUAI_GCMUL); break;
    default: lua_pushnumber(L, 0);
  }
  return 1;
}


/* Lua's version keeps a table of all proxies, which would outlive a run. `__gc' is never called. */
static int newproxy (lua_State *L) {
  lua_settop(L, 1);
  lua_newuserdata(L, 0);
  if (!lua_toboolean(L, 1)) return 1;
  if (lua_isboolean(L, 1)) lua_newtable(L);
  else luaL_argcheck(L, lua_type(L, 1) == LUA_TUSERDATA && lua_getmetatable(L, 1), 1, "boolean or proxy expected");
  lua_setmetatable(L, 2);
  return 1;
}


/*
** Reads all pieces before it compiles them. Lua's version calls the reader from inside the compiler, where a collection
** frees the chunk's name (CVE-2025-49844), and where the reader's errors reach the run's error handler.
*/
static int load (lua_State *L) {
  const char *name = luaL_optstring(L, 2, "=(load)");
  const char *code;
  size_t length;
  luaL_checktype(L, 1, LUA_TFUNCTION);
  lua_settop(L, 2);
  for (;;) {
    luaL_checkstack(L, 4, "too many pieces");
    lua_pushvalue(L, 1);
    if (lua_pcall(L, 0, 1, 0) != 0) goto failed;
    if (!lua_isnil(L, -1) && !lua_isstring(L, -1)) {
      lua_pushliteral(L, "reader function must return a string");
      goto failed;
    }
    if (lua_objlen(L, -1) == 0) break;  /* it converts a number to a string */
    /* Each piece stays more than twice as long as the next, so there are few, and a byte is copied only a few times. */
    while (lua_gettop(L) > 3 && lua_objlen(L, -2) <= 2 * lua_objlen(L, -1)) lua_concat(L, 2);
  }
  lua_pop(L, 1);
  lua_concat(L, lua_gettop(L) - 2);
  code = lua_tolstring(L, -1, &length);
  if (luaL_loadbuffer(L, code, length, name) == 0) return 1;
 failed:
  lua_pushnil(L);
  lua_insert(L, -2);
  return 2;
}


/* Checks the size first, and copies by doubling. */
static int rep (lua_State *L) {
  size_t length, total, done;
  const char *s = luaL_checklstring(L, 1, &length);
  int times = luaL_checkint(L, 2);
  char *buffer;
  if (times <= 0 || length == 0) {
    lua_pushliteral(L, "");
    return 1;
  }
  if (length > UNLIMITED / cast(size_t, times)) luaR_abort(L, ABORT_MEMORY);
  total = length * times;
  luaC_checkGC(L);
  buffer = luaZ_openspace(L, &G(L)->buff, total);
  memcpy(buffer, s, length);
  for (done = length; done < total; done *= 2)
    memcpy(buffer + done, buffer, (done < total - done) ? done : total - done);
  setsvalue2s(L, L->top, luaS_newlstr(L, buffer, total));  /* lua_pushlstring could collect, which frees the buffer */
  L->top++;
  return 1;
}


/* Opens the libraries in the table of globals. The caller chooses the ones that scripts see. */
void luaR_openlibs (lua_State *L) {
  static const lua_CFunction libraries[] = {luaopen_base, luaopen_table, luaopen_math, luaopen_string};
  size_t i;
  for (i = 0; i < sizeof(libraries) / sizeof(libraries[0]); i++) {
    lua_pushcfunction(L, libraries[i]);
    lua_call(L, 0, 1);
  }
  lua_pushcfunction(L, rep);
  lua_setfield(L, -2, "rep");
  lua_settop(L, 0);
  lua_register(L, "load", load);
  lua_register(L, "pcall", pcall);
  lua_register(L, "tostring", stringof);
  lua_register(L, "gcinfo", gcinfo);
  lua_register(L, "collectgarbage", collectgarbage);
  lua_register(L, "newproxy", newproxy);
}
