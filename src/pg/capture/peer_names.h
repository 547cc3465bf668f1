/*
 * peer_names.h: makes sure that a name in a request to a replica means there what it means here.
 *
 * A query refers to functions, collations, enum labels and other objects by OID, and PostgreSQL locks
 * none of them. Its requests carry their names. A replica serves a request only at the sender's schema
 * change, so it would resolve a name that has since passed to another object.
 *
 * Invariants:
 * 1. Every name that a running statement or an open cursor has encoded still holds at the schema
 *    change that a request states. Otherwise the request fails with 40001. value_names.h protects the
 *    names in changes that outlast their statement.
 * 2. Neither node resolves a name that has changed after that, and the replica sends none.
 */
#ifndef NODEDB_PEER_NAMES_H
#define NODEDB_PEER_NAMES_H

#include "value_objects.h"

#include "state/commit/schema_version.h"

/* The name of this catalog row is being encoded for another node. */
extern void peer_names_note(const NameCatalog *catalog, Oid object, HeapTuple row);
/* Bytes with names may be sent again only while this is what it was before they were encoded. */
extern uint64 peer_names_epoch(void);
/* A request with this version is about to be sent. */
extern void peer_names_check(const SchemaVersion *version);
/* The transaction changes the schema itself. */
extern void peer_names_forget(void);
pg_noreturn extern void peer_names_raise_changed(const NameCatalog *catalog);

/* This process is a branch, and begins to serve a request with this version. */
extern void peer_names_serve(const SchemaVersion *version);
/* A name has been resolved to this object, perhaps one in a request or a reply. */
extern void peer_names_check_object(const NameCatalog *catalog, Oid object);

#endif
