/*
** String hashes: a deterministic one for table keys, and a secret one for interning. Included by lstring.c.
*/

#include <time.h>
#if defined(__linux__)
#include <unistd.h>
#endif

/*
** Interning compares a new string with its whole hash chain, and a script that knew the hash could make that chain
** arbitrarily long. The comparisons cannot be charged, because the chain also holds strings of earlier runs. The hash
** therefore has a random key, on which nothing else depends.
*/
void luaS_newsecret (Counts *counts) {
  unsigned long long *secret = counts->secret;
  secret[0] = cast(size_t, counts) ^ (cast(unsigned long long, time(NULL)) << 32);
  secret[1] = cast(size_t, &luaS_newsecret) ^ cast(unsigned long long, clock());
#if defined(__linux__)
  if (getentropy(secret, sizeof(counts->secret)) != 0) return;  /* fall back to the values above */
#endif
}


#define rotate(x,n)	((x) = ((x) << (n)) | ((x) >> (64 - (n))))

#define sipround(a,b,c,d) \
	{ a += b; rotate(b, 13); b ^= a; rotate(a, 32); \
	  c += d; rotate(d, 16); d ^= c; \
	  a += d; rotate(d, 21); d ^= a; \
	  c += b; rotate(b, 17); b ^= c; rotate(c, 32); }


/* SipHash-1-3 */
static unsigned int secretlist (const global_State *g, const char *str, size_t l) {
  unsigned long long a = g->counts.secret[0] ^ 0x736f6d6570736575ULL;
  unsigned long long b = g->counts.secret[1] ^ 0x646f72616e646f6dULL;
  unsigned long long c = g->counts.secret[0] ^ 0x6c7967656e657261ULL;
  unsigned long long d = g->counts.secret[1] ^ 0x7465646279746573ULL;
  unsigned long long word;
  size_t left;
  for (left = l; left >= sizeof(word); left -= sizeof(word)) {
    memcpy(&word, str, sizeof(word));
    d ^= word; sipround(a, b, c, d); a ^= word;
    str += sizeof(word);
  }
  word = 0;
  memcpy(&word, str, left);
  word ^= cast(unsigned long long, l) << 56;
  d ^= word; sipround(a, b, c, d); a ^= word;
  c ^= 0xff;
  sipround(a, b, c, d); sipround(a, b, c, d); sipround(a, b, c, d);
  return cast(unsigned int, a ^ b ^ c ^ d);
}


/* Hashes every byte. Lua samples long strings, so those that differ only in skipped bytes collide. */
static unsigned int spreadstring (const char *str, size_t l) {
  unsigned long long h = l;
  while (l > 0) {
    unsigned long long word = 0;
    size_t part = (l < sizeof(word)) ? l : sizeof(word);
    memcpy(&word, str, part);
    h = (h ^ word) * SPREADING;
    h ^= h >> 32;
    str += part; l -= part;
  }
  return cast(unsigned int, h);
}
