/*
** Hashing of number keys, charges for long chains, and the load factor of tables. Included by ltable.c.
*/

/* Mixes all bits. Lua adds the two halves of a number, which is the same sum for simple series. */
static Node *hashnum (const Table *t, lua_Number n) {
  unsigned long long bits = 0;
  if (luai_numeq(n, 0)) return gnode(t, 0);  /* 0 and -0 are one key */
  memcpy(&bits, &n, sizeof(n));
  bits = (bits ^ (bits >> 32)) * SPREADING;
  return hashpow2(t, cast(unsigned int, bits >> 32));
}

/*
** Accidental collisions give short chains, but chosen keys give chains of any length. A lookup is charged for each
** node beyond this many.
*/
#define NODESFREE	16

#define passnode(L,n,passed) \
	{ n = gnext(n); if (++passed > NODESFREE) countwork(L, 1); }

/* The hash size after a rehash. Without free slots, replacing keys in a full table would rehash it each time. */
#define withroom(keys,arraysize)	((keys) > 0 ? (keys) + (keys)/8 + (arraysize)/64 : 0)
