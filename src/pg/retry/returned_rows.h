/*
 * returned_rows.h: makes sure that a portal's rows can still be sent after its transaction's commit.
 */
#ifndef NODEDB_RETURNED_ROWS_H
#define NODEDB_RETURNED_ROWS_H

#include "compat.h"

#include "utils/portal.h"

/* Whether their text may depend on a setting or a type that ends with the transaction. */
extern bool returned_rows_need_transaction(Portal portal);
/* Raise the errors that sending them would, as for a character that the client's encoding lacks. */
extern void returned_rows_check(Portal portal);

#endif
