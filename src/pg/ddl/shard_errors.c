/*
 * shard_errors.c: makes the violation of a shard's constraint name the application's table and
 * constraint, in the message and in the error's fields.
 *
 * An error is renamed when it leaves its statement, so that PL/pgSQL handlers see the new names. A
 * deferred constraint fails outside any statement, so that error is renamed when it is reported.
 *
 * Invariants:
 * 1. Only errors of class 23 are examined. They leave the catalogs readable until the abort.
 * 2. The values in an error's detail are never changed.
 * 3. A replay keeps the shard's names, which an administrator needs for a repair.
 */
#include "shard_errors.h"

#include "shard_tree.h"
#include "util/process_mode.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_constraint.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/resowner.h"
#include "utils/syscache.h"

static bool is_name_character(char c)
{
	return !IS_HIGHBIT_SET(c) && (isalnum((unsigned char) c) || c == '_');
}

/* Translations use other quotation marks. An earlier occurrence can be the name of a column. */
static char *replace_last_name(char *text, const char *old, const char *new)
{
	const char *last = NULL;

	for (const char *at = strstr(text, old); at != NULL; at = strstr(at + 1, old))
		if (at > text && !is_name_character(at[-1]) && !is_name_character(at[strlen(old)]))
			last = at;
	if (last == NULL)
		return text;
	return psprintf("%.*s%s%s", (int) (last - text), text, new, last + strlen(old));
}

void shard_errors_rename(ErrorData *error, char **field, const char *name)
{
	if (*field == NULL || name == NULL)
		return;
	error->message = replace_last_name(error->message, *field, name);
	*field = pstrdup(name);
}

static void rename_foreign_key(ErrorData *error, Oid relid)
{
	Oid constraint = get_relation_constraint_oid(relid, error->constraint_name, true);
	HeapTuple row = SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(constraint));
	const FormData_pg_constraint *key;
	char *referenced;

	if (row == NULL)
		return;
	key = (Form_pg_constraint) GETSTRUCT(row);
	if (!OidIsValid(key->conparentid))
		return;
	if (shard_tree_is_shard(key->confrelid))
	{
		referenced = get_rel_name(key->confrelid);
		shard_errors_rename(error, &referenced, get_rel_name(shard_tree_parent(key->confrelid)));
	}
	else if (!shard_tree_is_shard(relid))
		return;
	shard_errors_rename(error, &error->constraint_name, get_constraint_name(key->conparentid));
}

static void rename_objects(ErrorData *error)
{
	Oid schema;
	Oid relid;
	Oid table;

	if (error->schema_name == NULL || error->table_name == NULL || error->message == NULL)
		return;
	schema = get_namespace_oid(error->schema_name, true);
	relid = get_relname_relid(error->table_name, schema);
	if (error->sqlerrcode == ERRCODE_FOREIGN_KEY_VIOLATION ||
		error->sqlerrcode == ERRCODE_RESTRICT_VIOLATION)
	{
		if (error->constraint_name != NULL)
			rename_foreign_key(error, relid);
	}
	table = shard_tree_parent(relid);
	if (!shard_tree_is_sharded(table))
		return;
	if (error->constraint_name != NULL && (error->sqlerrcode == ERRCODE_UNIQUE_VIOLATION ||
										   error->sqlerrcode == ERRCODE_EXCLUSION_VIOLATION))
		shard_errors_rename(
			error, &error->constraint_name,
			get_rel_name(shard_tree_parent(get_relname_relid(error->constraint_name, schema))));
	shard_errors_rename(error, &error->table_name, get_rel_name(table));
	error->schema_name = get_namespace_name(get_rel_namespace(table));
}

static bool may_name_shard(int code)
{
	return ERRCODE_TO_CATEGORY(code) == ERRCODE_INTEGRITY_CONSTRAINT_VIOLATION && !apply_active &&
		   IsTransactionState() && CurrentResourceOwner != NULL && !nodedb_show_shards;
}

pg_noreturn static void rethrow_renamed(void)
{
	ErrorData *error;

	if (!may_name_shard(geterrcode()))
		PG_RE_THROW();
	/* A command that commits may have deleted the caller's context. */
	MemoryContextSwitchTo(CurTransactionContext);
	error = CopyErrorData();
	FlushErrorState();
	rename_objects(error);
	ReThrowError(error);
}

void shard_errors_utility(UtilityCall *call)
{
	PG_TRY();
	{
		utility_next(call);
	}
	PG_CATCH();
	{
		rethrow_renamed();
	}
	PG_END_TRY();
}

void shard_errors_executor(QueryDesc *query, const ExecutorCall *call)
{
	PG_TRY();
	{
		executor_next(query, call);
	}
	PG_CATCH();
	{
		rethrow_renamed();
	}
	PG_END_TRY();
}

void shard_errors_emit_log(ErrorData *error)
{
	if (error->elevel == ERROR && MyBackendType == B_BACKEND && may_name_shard(error->sqlerrcode))
		rename_objects(error);
}
