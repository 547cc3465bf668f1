/*
 * extension_tables.c: an extension's tables are replicated on all nodes or on none.
 *
 * CREATE EXTENSION is replicated with the session's default access method, so the script creates
 * the same kind of table on every node. With heap, each node has its own rows and sequences, which
 * suits extensions whose C code bypasses the access method. A security label on the extension
 * records that choice for ALTER EXTENSION.
 *
 * An extension that was created with nodedb.replicate_ddl = off has node-local tables. When the
 * cluster later creates the same extension, this node drops and re-creates it.
 *
 * Invariant: rows that users added to node-local tables are never dropped. The command fails
 * instead. On a replica it keeps failing until an administrator drops the extension.
 */
#include "ddl_internal.h"

#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/pg_am_d.h"
#include "catalog/pg_class.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_extension.h"
#include "commands/extension.h"
#include "commands/seclabel.h"
#include "placement.h"
#include "sequence/sequence.h"
#include "state/member/runner.h"
#include "util/catalog_scan.h"
#include "util/process_mode.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#define LABEL_OWN_TABLES "tables of each node"

List *ddl_extension_relations(Oid extension, char relkind)
{
	List *found = NIL;
	SysScanDesc scan = catalog_scan_dependents(ExtensionRelationId, extension);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);

		if (form->classid == RelationRelationId && form->deptype == DEPENDENCY_EXTENSION &&
			get_rel_relkind(form->objid) == relkind &&
			get_rel_persistence(form->objid) == RELPERSISTENCE_PERMANENT)
			found = lappend_oid(found, form->objid);
	}
	catalog_scan_end(scan);
	return found;
}

static List *local_tables_of(Oid extension)
{
	List *tables = ddl_extension_relations(extension, RELKIND_RELATION);
	ListCell *lc;

	foreach (lc, tables)
		if (nodedb_relid_is_distributed(lfirst_oid(lc)))
			tables = foreach_delete_current(tables, lc);
	return tables;
}

static bool is_default_nodedb(void)
{
	return strcmp(default_table_access_method, "nodedb") == 0;
}

/* ---- extensions with node-local tables ---- */

/* Before release 0.7 (jobs/cron.c), every node's scheduler would run every replicated job. */
static bool needs_own_tables(const char *name)
{
	return strcmp(name, "pg_cron") == 0 && !runners_are_available();
}

static bool has_own_tables(const char *name)
{
	ObjectAddress extension;
	char *label;

	ObjectAddressSet(extension, ExtensionRelationId, get_extension_oid(name, true));
	if (!OidIsValid(extension.objectId))
		return false;
	label = GetSecurityLabel(&extension, PLACEMENT_PROVIDER);
	return label != NULL && strcmp(label, LABEL_OWN_TABLES) == 0;
}

void ddl_extension_made(Node *stmt)
{
	ObjectAddress extension;
	ListCell *lc;

	ObjectAddressSet(extension, ExtensionRelationId,
					 get_extension_oid(ddl_extension_name(stmt), true));
	if (!OidIsValid(extension.objectId) || is_default_nodedb() ||
		local_tables_of(extension.objectId) == NIL)
		return;
	SetSecurityLabel(&extension, PLACEMENT_PROVIDER, LABEL_OWN_TABLES);
	if (IsA(stmt, CreateExtensionStmt) && strcmp(ddl_extension_name(stmt), "pg_cron") == 0 &&
		!apply_active)
		ereport(WARNING,
				(errmsg("each node has its own pg_cron jobs"),
				 errdetail("A job is listed and runs only on the node where it was scheduled, and "
						   "does not run while that node is down."),
				 errhint("See docs/extensions.md for jobs that survive the loss of a node.")));
	foreach (lc, ddl_extension_relations(extension.objectId, RELKIND_SEQUENCE))
	{
		ObjectAddress sequence;

		ObjectAddressSet(sequence, RelationRelationId, lfirst_oid(lc));
		if (ddl_object_scope(&sequence) != DDL_CLUSTER)
			continue;
		if (!apply_active)
			sequence_make_local(sequence.objectId);
		ddl_mark_local(&sequence);
	}
	CommandCounterIncrement();
}

const char *ddl_extension_method(Node *stmt)
{
	if (IsA(stmt, CreateExtensionStmt) && strcmp(ddl_extension_name(stmt), "pg_cron") == 0)
		return needs_own_tables("pg_cron") ? "heap" : "nodedb";
	return IsA(stmt, AlterExtensionStmt) && has_own_tables(ddl_extension_name(stmt)) ? "heap"
																					 : NULL;
}

/* ---- extensions created on one node ---- */

/* Return the transaction that created the extension. */
static TransactionId creating_xid(Oid extension)
{
	SysScanDesc scan = catalog_scan_by_oid(ExtensionRelationId, ExtensionOidIndexId,
										   Anum_pg_extension_oid, extension);
	HeapTuple tuple;
	TransactionId xid = InvalidTransactionId;

	if (HeapTupleIsValid(tuple = systable_getnext(scan)))
		xid = HeapTupleHeaderGetRawXmin(tuple->t_data);
	catalog_scan_end(scan);
	return xid;
}

/* Does the table have a row version that the extension's script did not write? */
static bool was_used(Oid relid, TransactionId script)
{
	Relation rel = table_open(relid, AccessExclusiveLock);
	TupleTableSlot *slot = table_slot_create(rel, NULL);
	TableScanDesc scan = table_beginscan(rel, SnapshotAny, 0, NULL);
	bool used = false;

	while (!used && table_scan_getnextslot(scan, ForwardScanDirection, slot))
	{
		HeapTupleHeader row = ExecFetchSlotHeapTuple(slot, false, NULL)->t_data;

		used = HeapTupleHeaderGetRawXmin(row) != script;
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	table_close(rel, NoLock);
	return used;
}

void ddl_extension_make_room(const char *name)
{
	ObjectAddress extension;
	List *tables;
	ListCell *lc;
	TransactionId script;

	ObjectAddressSet(extension, ExtensionRelationId, get_extension_oid(name, true));
	if (!OidIsValid(extension.objectId) || !is_default_nodedb() || strcmp(name, "nodedb") == 0 ||
		has_own_tables(name) || needs_own_tables(name))
		return;
	tables = local_tables_of(extension.objectId);
	if (tables == NIL)
		return;
	script = creating_xid(extension.objectId);
	foreach (lc, tables)
		if (was_used(lfirst_oid(lc), script))
			ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
							errmsg("extension \"%s\" was created on this node only, and its table "
								   "\"%s\" contains node-local rows",
								   name, get_rel_name(lfirst_oid(lc))),
							errhint("Save the rows, then drop the extension on this node with "
									"nodedb.replicate_ddl = off.")));
	performDeletion(&extension, DROP_RESTRICT, 0);
	CommandCounterIncrement();
	ereport(LOG, (errmsg("nodedb: re-creating node-local extension \"%s\" because its tables are "
						 "replicated on the other nodes",
						 name)));
}
