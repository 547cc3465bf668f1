/*
 * renamed.h: keeps the rows of nodedb.differences, which name their table, valid across a rename.
 * Otherwise the table would count as dropped, and its difference as closed.
 */
#ifndef NODEDB_COMPARE_RENAMED_H
#define NODEDB_COMPARE_RENAMED_H

#include "nodedb.h"

#include "nodes/pg_list.h"

/* Call this before a command. Returns the tables with differences, if it may rename them. */
extern List *renamed_note_tables(const Node *command);
/* Call this after the command, in its transaction. */
extern void renamed_move_differences(List *noted);

#endif
