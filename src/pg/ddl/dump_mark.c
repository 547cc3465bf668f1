/*
 * dump_mark.c: the security label with which a dump declares its heap tables node-local.
 *
 * A dump says "heap" both for a node-local table of a cluster and for any table of a server that
 * has the extension but is not adopted yet. A restore must tell them apart before CREATE TABLE,
 * whereas pg_dump writes a table's own labels after that command. So the label is on schema nodedb,
 * which precedes all tables in a dump. restore.c reads it.
 *
 * Invariants:
 * 1. A database has the label only while every heap table in it is meant to be node-local. It gets
 *    the label when it is completely replicated, and loses it before leave_cluster() converts the
 *    first table.
 * 2. A restore never copies the label.
 * 3. The label requires version 0.7 of the extension, so that all nodes get it with the same
 *    ALTER EXTENSION, and their dumps stay equal during a rolling upgrade.
 */
#include "dump_mark.h"

#include "ddl/database/database_setup.h"

#include "placement.h"
#include "session/session.h"
#include "util/process_mode.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_namespace.h"
#include "commands/seclabel.h"

static void store_label(const char *label)
{
	ObjectAddress schema = {NamespaceRelationId, get_namespace_oid("nodedb", true), 0};

	if (!OidIsValid(schema.objectId))
		return;
	SetSecurityLabel(&schema, PLACEMENT_PROVIDER, label);
	if (!apply_active)
		session_note_local_write();
	CommandCounterIncrement();
}

void dump_mark_set(void *unused)
{
	const char *version = database_extension_version();

	if (version != NULL && strverscmp(version, "0.7") >= 0)
		store_label(DUMP_MARK_LABEL);
}

void dump_mark_remove(void *unused)
{
	store_label(NULL);
}
