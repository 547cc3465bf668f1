/*
 * value_read.h: parses a type's output text without checking domain constraints.
 */
#ifndef NODEDB_VALUE_READ_H
#define NODEDB_VALUE_READ_H

#include "nodedb.h"

typedef struct ValueReader ValueReader;

/* The reader lives in cx. */
extern ValueReader *value_reader(Oid typid, MemoryContext cx);
extern Datum value_read(ValueReader *reader, char *text);

#endif
