/*
 * libraries.h: keeps a running server on the libraries with which it started.
 *
 * The postmaster preloads nodedb.so, but workers load the other libraries whenever they start,
 * which can be long after a new package has replaced the files. The libraries share symbols and
 * structures, so they must come from one build. The postmaster therefore opens them at its start,
 * and its children inherit the descriptors. It does not load them, because backends must not
 * inherit their dependencies.
 *
 * Invariant: a library that existed at the server's start is loaded from that file, even if the file
 * has been replaced or removed. This needs /proc, and otherwise the installed file is used.
 */
#ifndef NODEDB_LIBRARIES_H
#define NODEDB_LIBRARIES_H

#include "compat.h"

/* For _PG_init(). */
extern void libraries_init(void);

/* The path from which to load a library, such as "nodedb_worker", now. */
extern const char *libraries_path(const char *name);

/* The same for a later time. The result is valid for the life of the process. */
extern const char *libraries_lasting_path(const char *name);

#endif
