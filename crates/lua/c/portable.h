/*
** What C leaves to the CPU, the C library or the process's locale. All runtimes get the results of x86-64 with glibc in
** the locale "C". Included by luaconf.h, so it applies to every file.
*/

#include <ctype.h>
#include <math.h>
#include <stdint.h>

/* Lua uses BUFSIZ. The size decides how many intermediate strings are charged. */
#undef LUAL_BUFFERSIZE
#define LUAL_BUFFERSIZE	8192


/* arm64 would saturate, and convert NaN to 0. */
static inline int64_t portableinteger (double n) {
  return (n >= -0x1p63 && n < 0x1p63) ? (int64_t)n : INT64_MIN;
}

#undef lua_number2integer
#define lua_number2integer(i,n)	((i) = portableinteger(n))


/* The result of an operation on `a' and `b'. A new NaN is negative on x86-64 and positive on arm64, which V1 shows. */
static inline double portableresult (double result, double a, double b) {
#if !defined(__x86_64__)
  if (__builtin_expect(result != result, 0) && a == a && b == b) return -__builtin_nan("");
#endif
  return result;
}

/* The `^' of V1. On x86-64, an odd power of a negative NaN is positive. */
static inline double librarypow (double a, double b) {
#if !defined(__x86_64__)
  if (a != a && fabs(fmod(b, 2)) == 1) return fabs(a);
#endif
  return pow(a, b);
}


/* In portable.c. `form' is one conversion of printf. */
double luaR_parsefloat (const char *text, char **end);
void luaR_formatfloat (char *buffer, const char *form, double n);
const char *luaR_padwithspaces (char *form);

#undef lua_str2number
#define lua_str2number(s,p)	luaR_parsefloat(s, p)
#undef lua_number2str
#define lua_number2str(s,n)	luaR_formatfloat(s, LUA_NUMBER_FMT, n)


/* The character classes of ASCII: an application that embeds a node may have called setlocale. */
static inline int ascii_between (int c, int first, int last) { return first <= c && c <= last; }
static inline int ascii_isdigit (int c) { return ascii_between(c, '0', '9'); }
static inline int ascii_islower (int c) { return ascii_between(c, 'a', 'z'); }
static inline int ascii_isupper (int c) { return ascii_between(c, 'A', 'Z'); }
static inline int ascii_isalpha (int c) { return ascii_islower(c) || ascii_isupper(c); }
static inline int ascii_isalnum (int c) { return ascii_isalpha(c) || ascii_isdigit(c); }
static inline int ascii_iscntrl (int c) { return ascii_between(c, 0, 31) || c == 127; }
static inline int ascii_ispunct (int c) { return ascii_between(c, '!', '~') && !ascii_isalnum(c); }
static inline int ascii_isspace (int c) { return ascii_between(c, '\t', '\r') || c == ' '; }
static inline int ascii_tolower (int c) { return ascii_isupper(c) ? c - 'A' + 'a' : c; }
static inline int ascii_toupper (int c) { return ascii_islower(c) ? c - 'a' + 'A' : c; }
static inline int ascii_isxdigit (int c) { return ascii_isdigit(c) || ascii_between(ascii_tolower(c), 'a', 'f'); }

#undef isalnum
#define isalnum	ascii_isalnum
#undef isalpha
#define isalpha	ascii_isalpha
#undef iscntrl
#define iscntrl	ascii_iscntrl
#undef isdigit
#define isdigit	ascii_isdigit
#undef islower
#define islower	ascii_islower
#undef ispunct
#define ispunct	ascii_ispunct
#undef isspace
#define isspace	ascii_isspace
#undef isupper
#define isupper	ascii_isupper
#undef isxdigit
#define isxdigit	ascii_isxdigit
#undef tolower
#define tolower	ascii_tolower
#undef toupper
#define toupper	ascii_toupper
