/*
** Conversions between numbers and text that depend on neither the C library nor the process's locale. See portable.h.
*/

#include <locale.h>
#include <math.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#if defined(__APPLE__)
#include <xlocale.h>
#endif

#include "lua.h"

static locale_t clocale;

static void createlocale (void) {
  clocale = newlocale(LC_ALL_MASK, "C", (locale_t)0);
  if (clocale == (locale_t)0) abort();  /* out of memory */
}


/* Switches this thread to the locale "C", and returns its previous one. */
static locale_t enterlocale (void) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, createlocale);
  return uselocale(clocale);
}


/* The length of a conversion's `%' and flags. */
static size_t flagsend (const char *form) {
  return strspn(form, "%-+ #0");
}


static int hasflag (const char *form, char flag) {
  return memchr(form, flag, flagsend(form)) != NULL;
}


/* macOS prints no sign for NaN. */
static void formatnan (char *buffer, const char *form, double n) {
  char text[sizeof("-nan")];
  int width = atoi(form + flagsend(form));
  strcpy(text, signbit(n) ? "-" : hasflag(form, '+') ? "+" : hasflag(form, ' ') ? " " : "");
  strcat(text, strpbrk(form, "EG") ? "NAN" : "nan");
  sprintf(buffer, "%*s", hasflag(form, '-') ? -width : width, text);
}


/* glibc drops the zeros of a `%#g' that needs an exponent only after rounding: 999999.5 gives "1.e+06". */
static void dropcarriedzeros (char *buffer, const char *form, double n) {
  const char *point = strchr(form, '.');
  char text[32];
  double limit;
  sprintf(text, "1e%d", point ? atoi(point + 1) : 6);
  limit = strtod(text, NULL);
  if (fabs(n) < limit && fabs(strtod(buffer, NULL)) == limit && strpbrk(buffer, "eE")) {
    sprintf(text, "%.*s.0%c", (int)strcspn(form, ".gG"), form, strchr(form, 'G') ? 'E' : 'e');
    sprintf(buffer, text, n);
  }
}


void luaR_formatfloat (char *buffer, const char *form, double n) {
  if (isnan(n)) formatnan(buffer, form, n);
  else {
    locale_t previous = enterlocale();
    sprintf(buffer, form, n);
    if (strchr(form, '#') && strpbrk(form, "gG")) dropcarriedzeros(buffer, form, n);
    uselocale(previous);
  }
}


double luaR_parsefloat (const char *text, char **end) {
  locale_t previous = enterlocale();
  double n = strtod(text, end);
  uselocale(previous);
  /* musl drops the sign of "-nan". */
  return isnan(n) ? copysign(n, memchr(text, '-', *end - text) ? -1 : 1) : n;
}


/* Disables the flag `0' of a `%s' or `%c': glibc ignores it there, and macOS does not. Both ignore the flag ` '. */
const char *luaR_padwithspaces (char *form) {
  char *zero;
  while ((zero = memchr(form, '0', flagsend(form))) != NULL) *zero = ' ';
  return form;
}
