/*
 * variables.c: what a session leaves in its process (variables.h).
 *
 * An application tells its audit trigger who is at work by a function that fills GD of PL/Python,
 * %_SHARED of PL/Perl, or a variable of a library in C. On another node the trigger would find
 * nothing. Nobody can see such variables. So once a session has called a volatile function of such a
 * language here, all functions of that language run here; of a library in C, its triggers. Other
 * functions in C go: most make random values.
 */
#include "branch/variables.h"

#include "nodedb.h"
#include "role.h"

#include "access/table.h"
#include "access/transam.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "commands/trigger.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/syscache.h"

static object_access_hook_type prev_object_access = NULL;
static List *called = NIL; /* of owner_of(); process life */

static char *library_of(HeapTuple function)
{
	bool null;
	Datum path = SysCacheGetAttr(PROCOID, function, Anum_pg_proc_probin, &null);

	return null ? NULL : TextDatumGetCString(path);
}

/* Whose are its variables: the name of a library or of a language. NULL: it has none. */
static char *owner_of(Oid function, bool in_c_too)
{
	HeapTuple tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Form_pg_proc form;
	char *name = NULL;

	if (!HeapTupleIsValid(tuple))
		return NULL;
	form = (Form_pg_proc) GETSTRUCT(tuple);
	if (form->prolang == ClanguageId)
		name = in_c_too && form->pronamespace != nodedb_schema_oid() ? library_of(tuple) : NULL;
	else if (form->prolang != INTERNALlanguageId && form->prolang != SQLlanguageId)
		name = get_language_name(form->prolang, true);
	ReleaseSysCache(tuple);
	return name != NULL && strcmp(name, "plpgsql") != 0 ? name : NULL;
}

static bool was_called(const char *owner)
{
	ListCell *lc;

	foreach (lc, called)
		if (owner != NULL && strcmp(lfirst(lc), owner) == 0)
			return true;
	return false;
}

static void object_access(ObjectAccessType access, Oid class_id, Oid object, int sub, void *arg)
{
	const char *owner;
	MemoryContext old;

	if (prev_object_access != NULL)
		prev_object_access(access, class_id, object, sub, arg);
	if (access != OAT_FUNCTION_EXECUTE || object < FirstNormalObjectId || runs_elsewhere ||
		func_volatile(object) != PROVOLATILE_VOLATILE)
		return;
	owner = owner_of(object, true);
	if (owner == NULL || was_called(owner))
		return;
	old = MemoryContextSwitchTo(TopMemoryContext);
	called = lappend(called, pstrdup(owner));
	MemoryContextSwitchTo(old);
}

void variables_init(void)
{
	prev_object_access = object_access_hook;
	object_access_hook = object_access;
}

bool variables_are_set(void)
{
	return called != NIL;
}

bool variables_matter_to_function(Oid function)
{
	return called != NIL && function >= FirstNormalObjectId &&
		   was_called(owner_of(function, false));
}

bool variables_matter_to_table(Oid relid)
{
	Relation rel = table_open(relid, NoLock);
	bool matter = false;

	for (int i = 0; rel->trigdesc != NULL && i < rel->trigdesc->numtriggers; i++)
		matter |= was_called(owner_of(rel->trigdesc->triggers[i].tgfoid, true));
	table_close(rel, NoLock);
	return matter;
}
