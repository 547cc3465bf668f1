/*
 * changed_pages.h: finds the pages that have changed recently, by reading this server's WAL.
 */
#ifndef NODEDB_SHARDS_CHANGED_PAGES_H
#define NODEDB_SHARDS_CHANGED_PAGES_H

#include "compat.h"

#include "access/xlogreader.h"

typedef void (*ChangedPage)(const RelFileLocator *file, BlockNumber block, void *arg);

/*
 * Report each page of a main fork that a record has changed between `since`, which is a result of
 * GetXLogInsertRecPtr(), and now. Returns false if that WAL is no longer complete.
 */
extern bool changed_pages_find(XLogRecPtr since, ChangedPage report, void *arg);

#endif
