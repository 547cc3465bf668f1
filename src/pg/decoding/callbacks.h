/*
 * callbacks.h: shows a stream's positions to the output plugin, in the place of LSNs. A plugin can
 * print them, and its consumer then confirms what was printed.
 */
#ifndef NODEDB_DECODING_CALLBACKS_H
#define NODEDB_DECODING_CALLBACKS_H

#include "nodedb.h"

#include "replication/logical.h"

/*
 * Wrap the plugin's callbacks, unless that has been done. For an SQL function, the plugin also does
 * not see empty transactions, so that reading a slot does not return the traces of the last read.
 */
extern void callbacks_wrap(LogicalDecodingContext *ctx, bool is_sql);

#endif
