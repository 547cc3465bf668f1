/*
 * memcheck.h: report the state of PostgreSQL's memory to AddressSanitizer.
 *
 * AddressSanitizer sees only the large blocks that memory contexts take from malloc(), so it
 * cannot detect a read of a freed chunk or past the end of one. A server built with USE_VALGRIND
 * describes each chunk, and each buffer pin, through the macros of this header. The server for
 * "make test-assert" includes this file instead of Valgrind's.
 *
 * AddressSanitizer does not track initialization, so undefined memory counts as accessible.
 */
#ifndef TEST_ASSERT_MEMCHECK_H
#define TEST_ASSERT_MEMCHECK_H

#include <sanitizer/asan_interface.h>

#define VALGRIND_MAKE_MEM_NOACCESS(start, size) __asan_poison_memory_region(start, size)
#define VALGRIND_MAKE_MEM_DEFINED(start, size) __asan_unpoison_memory_region(start, size)
#define VALGRIND_MAKE_MEM_UNDEFINED(start, size) __asan_unpoison_memory_region(start, size)
#define VALGRIND_MEMPOOL_ALLOC(pool, start, size) __asan_unpoison_memory_region(start, size)
#define VALGRIND_MEMPOOL_CHANGE(pool, old, start, size) __asan_unpoison_memory_region(start, size)

/* With assertions enabled, the server also marks every chunk that it frees as inaccessible. */
#define VALGRIND_MEMPOOL_FREE(pool, start) ((void) 0)
#define VALGRIND_CREATE_MEMPOOL(pool, redzone, zeroed) ((void) 0)
#define VALGRIND_DESTROY_MEMPOOL(pool) ((void) 0)
#define VALGRIND_CHECK_MEM_IS_DEFINED(start, size) ((void) 0)

#endif
