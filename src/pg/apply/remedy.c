/*
 * remedy.c: tells an administrator which command removes the cause of an applier's error.
 *
 * Invariant: every command that is named here works on a stuck node (stuck.h) and changes only that
 * node. A replicated command would wait behind the entry that fails.
 */
#include "remedy.h"

#include "utils/builtins.h"

#define LOCALLY "run SET nodedb.replicate_ddl = off on this node, and then "

static const char *table_of(const ErrorData *error)
{
	return error->table_name == NULL
			   ? "..."
			   : quote_qualified_identifier(error->schema_name, error->table_name);
}

/* Returns NULL if the error names no constraint. The name of a unique index counts as one. */
static const char *remedy_for_constraint(const ErrorData *error)
{
	const char *name;

	if (error->constraint_name == NULL)
		return NULL;
	name = quote_identifier(error->constraint_name);
	if (error->datatype_name != NULL)
		return psprintf("If only this node has the constraint, " LOCALLY
						"ALTER DOMAIN %s DROP CONSTRAINT %s.",
						quote_qualified_identifier(error->schema_name, error->datatype_name), name);
	if (error->sqlerrcode == ERRCODE_PROGRAM_LIMIT_EXCEEDED)
		return psprintf("If this node can do without the index, " LOCALLY "DROP INDEX %s.",
						quote_qualified_identifier(error->schema_name, error->constraint_name));
	return psprintf("If only this node has the constraint, " LOCALLY
					"ALTER TABLE %s DROP CONSTRAINT %s, or DROP INDEX if it is an index.",
					table_of(error), name);
}

const char *remedy_for_error(const ErrorData *error)
{
	const char *for_constraint = remedy_for_constraint(error);

	if (for_constraint != NULL)
		return for_constraint;
	switch (error->sqlerrcode)
	{
		case ERRCODE_DISK_FULL:
			return "Free space on this node's disk, or enlarge the disk. A DROP or TRUNCATE on "
				   "another node helps too, because this node rebuilds itself once the remaining "
				   "data fits on its disks.";
		case ERRCODE_CONFIGURATION_LIMIT_EXCEEDED:
			return "Raise the limit that the error names on this node, for example with ALTER "
				   "SYSTEM SET temp_file_limit = -1, and run SELECT pg_reload_conf().";
		case ERRCODE_OUT_OF_MEMORY:
			if (error->hint != NULL && strstr(error->hint, "max_") != NULL)
				return psprintf("%s Use ALTER SYSTEM on this node, and restart it.", error->hint);
			return "Free memory on this server, or lower maintenance_work_mem with ALTER SYSTEM "
				   "and run SELECT pg_reload_conf().";
		case ERRCODE_UNDEFINED_FILE:
			return "Install the package that provides the missing file on this server.";
		case ERRCODE_INSUFFICIENT_PRIVILEGE:
			return "To give the role its privilege, " LOCALLY "GRANT it.";
		case ERRCODE_NOT_NULL_VIOLATION:
			return psprintf("If only this node has the constraint, " LOCALLY
							"ALTER TABLE %s ALTER COLUMN %s DROP NOT NULL.",
							table_of(error),
							error->column_name != NULL ? quote_identifier(error->column_name)
													   : "...");
		case ERRCODE_PROGRAM_LIMIT_EXCEEDED:
			if (error->hint != NULL)
				return error->hint;
			return "If a row is too big, " LOCALLY
				   "ALTER TABLE ... ALTER COLUMN ... SET STORAGE EXTENDED.";
		case ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE:
			if (error->hint != NULL)
				return error->hint;
			break;
	}
	if (ERRCODE_TO_CATEGORY(error->sqlerrcode) == ERRCODE_SYSTEM_ERROR)
		return "Fix the operating system's error on this server.";
	return "If an object is missing on this node or differs from the other nodes, " LOCALLY
		   "CREATE, ALTER or DROP it in that database.";
}
