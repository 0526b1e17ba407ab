/*
** The fields that both runtimes add to global_State: the step count and the hash state. Included by lstate.h.
*/

typedef struct Counts {
  /* Steps until the next budget check, shared by all threads. */
  ptrdiff_t left;
  /* Objects created since the budget was set. */
  unsigned int objects;
  /* The SipHash key of the string table. */
  unsigned long long secret[2];
} Counts;

void luaS_newsecret (Counts *counts);

/*
** Charges for work beyond one instruction, as the number of instructions that would take as long. The budget is
** checked at the next instruction.
*/
#define countwork(L,n)	(G(L)->counts.left -= cast(ptrdiff_t, (n)))

/* 2^64 divided by the golden ratio: Fibonacci hashing spreads consecutive numbers evenly. */
#define SPREADING	0x9e3779b97f4a7c15ULL

/*
** The hash of a new object as a table key, derived from the number of objects created before it. Lua hashes the
** address, which differs between nodes, and so would the cost of a lookup.
*/
#define nextspread(g)	cast(unsigned int, ((g)->counts.objects++ * SPREADING) >> 32)
