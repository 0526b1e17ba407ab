/*
** The part of jemalloc's interface that the fuzz tests use, implemented with malloc.
**
** Those tests need jemalloc's count of allocated bytes, but AddressSanitizer cannot see the blocks inside its arenas.
*/

#include <errno.h>
#include <malloc.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

/* The flags of mallocx. */
#define LOG_ALIGNMENT	0x3f
#define ZERO	0x40

static _Thread_local uint64_t allocated;

void *_rjem_malloc (size_t size) { allocated += size; return malloc(size); }
void *_rjem_calloc (size_t count, size_t size) { allocated += count * size; return calloc(count, size); }
void *_rjem_realloc (void *block, size_t size) { allocated += size; return realloc(block, size); }
void _rjem_sdallocx (void *block, size_t size, int flags) { free(block); }

void *_rjem_mallocx (size_t size, int flags) {
  void *block = memalign((size_t)1 << (flags & LOG_ALIGNMENT), size);
  allocated += size;
  return (block && (flags & ZERO)) ? memset(block, 0, size) : block;
}

void *_rjem_rallocx (void *block, size_t size, int flags) {
  size_t old = malloc_usable_size(block);
  void *moved = _rjem_mallocx(size, flags);
  if (!moved) return NULL;
  memcpy(moved, block, old < size ? old : size);
  free(block);
  return moved;
}

int _rjem_mallctl (const char *name, void *value, size_t *length, void *newvalue, size_t newlength) {
  if (strcmp(name, "thread.allocatedp") != 0) return ENOENT;
  *(uint64_t **)value = &allocated;
  return 0;
}
