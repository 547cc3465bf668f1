/*
 * script_values.h: gives an extension's script the same sequence values on every node.
 */
#ifndef NODEDB_SEQUENCE_SCRIPT_VALUES_H
#define NODEDB_SEQUENCE_SCRIPT_VALUES_H

#include "nodedb.h"

typedef struct ScriptValues ScriptValues;

/* Those of the running script, or NULL. ddl/extension_script.c sets this. */
extern ScriptValues *script_values;

/* Both live in the current memory context. A replica's begin with what the origin has listed. */
extern ScriptValues *script_values_create(void);
extern ScriptValues *script_values_parse(int count, char **keys, char **texts);
/* At the origin, after the script: its values as two lists of strings. */
extern void script_values_list(const ScriptValues *values, List **keys, List **texts);

/* ---- for the functions of draw.c; the sequence is InvalidOid for lastval() ---- */

/* At the origin: the function is about to return this value. Returns the value. */
extern int64 script_values_note(Oid function, Oid sequence, int64 value);
/* On a replica: returns false unless the origin has noted a value for this call. */
extern bool script_values_take(Oid function, Oid sequence, int64 *value);

#endif
