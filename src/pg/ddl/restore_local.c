/*
 * restore_local.c: makes an object node-local that a restore has just created on every node.
 *
 * A dump reveals that a type, function, sequence or partitioned table is node-local only after it
 * has created the object: by a label, or by giving a sequence to a node-local table. The session
 * therefore remembers the last CREATE command, and those that have given the object its owner and
 * other properties. It drops the still unused object on all nodes, and repeats them on this node.
 *
 * Invariant: only an object that the remembered CREATE command has really created is dropped, even
 * if that command was edited to say IF NOT EXISTS.
 */
#include "restore_local.h"

#include "ddl_internal.h"

#include "util/setting_save.h"

#include "catalog/dependency.h"
#include "catalog/pg_namespace.h"
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/memutils.h"

/* Both are in TopMemoryContext. */
static List *commands = NIL;			/* their texts */
static ObjectAddresses *created = NULL; /* what the first one has created */

static bool is_creating = false; /* the first one is running, or has failed */

static void forget_commands(void)
{
	list_free_deep(commands);
	commands = NIL;
	if (created != NULL)
		free_object_addresses(created);
	created = NULL;
}

void restore_local_note_created(Oid classid, Oid objid)
{
	MemoryContext caller;

	if (!is_creating)
		return;
	caller = MemoryContextSwitchTo(TopMemoryContext);
	if (created == NULL)
		created = new_object_addresses();
	add_exact_object_address(&(ObjectAddress){classid, objid, 0}, created);
	MemoryContextSwitchTo(caller);
}

const char *restore_local_before(PlannedStmt *pstmt, const char *source)
{
	is_creating = false;
	switch (nodeTag(pstmt->utilityStmt))
	{
		case T_VariableSetStmt:
		case T_TransactionStmt:
			return NULL;
		case T_AlterOwnerStmt:
		case T_AlterSeqStmt:
		case T_AlterTableStmt:
		case T_CommentStmt:
		case T_SecLabelStmt:
			return commands != NIL ? ddl_source_text(pstmt, source) : NULL;
		default:
			forget_commands();
			is_creating = strncmp(GetCommandTagName(CreateCommandTag(pstmt->utilityStmt)),
								  "CREATE ", strlen("CREATE ")) == 0;
			return is_creating ? ddl_source_text(pstmt, source) : NULL;
	}
}

void restore_local_after(const char *text)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

	is_creating = false;
	commands = lappend(commands, pstrdup(text));
	MemoryContextSwitchTo(caller);
}

bool restore_local_recreate(const ObjectAddress *object)
{
	int level;
	ListCell *cell;

	/* Some schemas precede the dump's declaration, so all of them stay replicated. */
	if (commands == NIL || created == NULL || !object_address_present(object, created) ||
		object->classId == NamespaceRelationId || !superuser())
		return false;
	ddl_run(psprintf("DROP %s %s", getObjectTypeDescription(object, false),
					 getObjectIdentity(object, false)));
	level = NewGUCNestLevel();
	setting_save("nodedb.replicate_ddl", "off");
	setting_save("default_table_access_method", "heap");
	foreach (cell, commands)
		ddl_run(lfirst(cell));
	AtEOXact_GUC(true, level);
	return true;
}
