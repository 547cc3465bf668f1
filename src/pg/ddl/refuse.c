/*
 * refuse.c: commands that are refused: what one node alone must not do to a distributed table, and what is not replicated.
 */
#include "ddl.h"
#include "convert.h"
#include "ddl_internal.h"
#include "unlogged.h"
#include "capture/readset.h"

#include "shmem.h"
#include "state/applier/stuck.h"

#include "access/htup_details.h"
#include "access/reloptions.h"
#include "access/tableam.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_index.h"
#include "nodes/makefuncs.h"
#include "utils/syscache.h"

void
ddl_refuse_mixed(const char *what)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 what == NULL ? errmsg("cannot mix node-local and replicated objects in one command") :
			 errmsg("cannot link replicated and node-local tables: \"%s\" is of the other kind", what),
			 errhint("A table is replicated if its access method is nodedb (see default_table_access_method), and node-local otherwise. Use separate commands, or tables of the same kind.")));
}

pg_noreturn static void
refuse(const char *what, const char *hint)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("%s is not supported on replicated tables", what),
			 errhint("%s", hint)));
}

/* ---- ALTER TABLE ---- */

/* New partitions inherit a partitioned table's access method, so it must match the table's scope. */
static void
check_parent_method(const FormData_pg_class *form, const char *method)
{
	bool		replicated = ddl_relation_scope(form->oid) == DDL_CLUSTER;

	if (method == NULL || form->relpersistence == RELPERSISTENCE_TEMP || (strcmp(method, "nodedb") == 0) == replicated)
		return;
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot change the access method of relation \"%s\"", NameStr(form->relname)),
			 replicated ? errdetail("The table is replicated, but its new partitions would be node-local.") :
			 errdetail("The table is node-local, but its new partitions would be replicated."),
			 errhint("Create the relation again with the access method that you want.")));
}

/* A command that gets here without convert.c must leave the relation as node-local or as replicated as it is. */
static void
check_access_method(const FormData_pg_class *form, const AlterTableCmd *cmd)
{
	bool		before = form->relam == nodedb_am_oid();
	bool		after = strcmp(cmd->name != NULL ? cmd->name : default_table_access_method, "nodedb") == 0;

	if (convert_is_running(form->oid) || (!before && !after))
		return;
	if (form->relkind != RELKIND_RELATION)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot change the access method of relation \"%s\"", NameStr(form->relname)),
				 errdetail("Only ordinary tables can be switched to or from the access method nodedb."),
				 errhint("Create the relation again with the access method that you want.")));
	if (form->relpersistence == RELPERSISTENCE_UNLOGGED && after)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot replicate unlogged table \"%s\"", NameStr(form->relname)),
				 errhint("Set nodedb.scope to \"server\", which replicates unlogged tables and sequences.")));
	if (form->relpersistence == RELPERSISTENCE_PERMANENT && before != after)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("table \"%s\" was changed concurrently", NameStr(form->relname)),
				 errhint("Retry the transaction.")));
}

/* PostgreSQL checks them only if there is a TOAST table, which release 0.6 could drop on one node alone. */
static void
check_toast_options(List *options)
{
	static char *namespaces[] = HEAP_RELOPT_NAMESPACES;
	Datum		array = transformRelOptions((Datum) 0, options, "toast", (void *) namespaces, false, false);

	(void) heap_reloptions(RELKIND_TOASTVALUE, array, true);
}

void
ddl_refuse_alter_table(DdlCommand *c, AlterTableStmt *stmt, Oid relid)
{
	FormData_pg_class form;
	bool		ours;
	ListCell   *lc;

	if (!nodedb_pg_class(relid, &form))
		return;
	/* temporary and unlogged ones too, and sequences: they must not become distributed by a local command */
	ours = form.relam == nodedb_am_oid() || form.relkind == RELKIND_SEQUENCE;
	foreach(lc, stmt->cmds)
	{
		AlterTableCmd *cmd = lfirst_node(AlterTableCmd, lc);

		switch (cmd->subtype)
		{
			case AT_SetAccessMethod:
				if (PG_PARTITIONED_TABLES_HAVE_METHODS && form.relkind == RELKIND_PARTITIONED_TABLE)
					check_parent_method(&form, cmd->name);
				else
					check_access_method(&form, cmd);
				break;
			case AT_SetLogged:
			case AT_SetUnLogged:
				/* With scope "server", unlogged.c and convert.c have dealt with the commands that would change the relation's scope. */
				if (ours && (!unlogged_is_replicated() || (cmd->subtype == AT_SetUnLogged && c->scope == DDL_CLUSTER)))
					refuse("SET LOGGED or UNLOGGED", "Set nodedb.scope to \"server\", which replicates unlogged tables and sequences.");
				break;
			case AT_SetRelOptions:
				if (c->scope == DDL_CLUSTER)
					check_toast_options((List *) cmd->def);
				break;
			case AT_SetTableSpace:
				if (c->scope == DDL_CLUSTER && list_length(stmt->cmds) > 1)
					refuse("SET TABLESPACE together with other changes", "Run SET TABLESPACE as a separate command. It moves the table on this node only.");
				break;
			case AT_DetachPartition:
				if (c->scope == DDL_CLUSTER && ((PartitionCmd *) cmd->def)->concurrent)
					refuse("DETACH PARTITION CONCURRENTLY", "Use DETACH PARTITION.");
				break;
			case AT_DetachPartitionFinalize:
				if (c->scope == DDL_CLUSTER)
					refuse("DETACH PARTITION FINALIZE", "Use DETACH PARTITION.");
				break;
			default:
				break;
		}
	}
}

/* ---- nodedb.replicate_ddl = off ---- */

/* One that is unique, or whose values all writers name: not this node's alone. */
static bool
drops_common_index(DropStmt *stmt)
{
	ListCell   *lc;

	foreach(lc, stmt->objects)
	{
		Oid			relid = RangeVarGetRelid(makeRangeVarFromNameList((List *) lfirst(lc)), NoLock, true);
		HeapTuple	tuple = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(relid));
		bool		common;

		if (!HeapTupleIsValid(tuple))
			continue;
		common = ((Form_pg_index) GETSTRUCT(tuple))->indisunique || ((Form_pg_index) GETSTRUCT(tuple))->indisexclusion || readset_index_is_named(relid);
		ReleaseSysCache(tuple);
		if (common)
			return true;
	}
	return false;
}

void
ddl_refuse_alone(DdlCommand *c)
{
	bool		unsafe = false;

	/* A node that cannot apply the log is repaired by hand. */
	if (c->scope != DDL_PASS && stuck_begin_repair())
		return;
	if (c->scope != DDL_CLUSTER || pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		return;
	switch (nodeTag(c->stmt))
	{
		case T_CreateForeignTableStmt:
		case T_CreateStmt:
		case T_TruncateStmt:
		case T_SecLabelStmt:
		case T_CallStmt:
			unsafe = true;
			break;
		case T_CreateTableAsStmt:
			unsafe = ((CreateTableAsStmt *) c->stmt)->objtype == OBJECT_TABLE;
			break;
		case T_AlterTableStmt:
			unsafe = ((AlterTableStmt *) c->stmt)->objtype == OBJECT_TABLE ||
				(((AlterTableStmt *) c->stmt)->objtype == OBJECT_FOREIGN_TABLE && list_length(c->relations) > 1);
			break;
		case T_RenameStmt:
		case T_AlterObjectSchemaStmt:
		case T_AlterEnumStmt:
		case T_AlterDomainStmt:
		case T_AlterTypeStmt:
		case T_DropOwnedStmt:
			unsafe = c->relations != NIL;
			break;
		case T_IndexStmt:
			unsafe = ((IndexStmt *) c->stmt)->unique || ((IndexStmt *) c->stmt)->excludeOpNames != NIL;
			break;
		case T_DropStmt:
			unsafe = ((DropStmt *) c->stmt)->removeType == OBJECT_INDEX ? drops_common_index((DropStmt *) c->stmt) : c->relations != NIL;
			break;
		default:
			break;
	}
	if (unsafe)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("this command would make replicated tables differ between nodes"),
				 errdetail("nodedb.replicate_ddl is off."),
				 errhint("Set nodedb.replicate_ddl = on.")));
}
