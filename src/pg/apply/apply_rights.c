/*
 * apply_rights.c: chooses the role under which an applier evaluates index expressions and
 * predicates.
 *
 * The origin sends their values (apply_index.c), so this concerns only origins before version 0.7,
 * indexes that the origin lacks, and rows that an exclusion constraint finds. Moves and repairs
 * evaluate them as a rebuild does (index_notes.h).
 *
 * PostgreSQL evaluates them as the role that writes the row, with that session's search path, and
 * they may call functions that use unqualified names. The write set therefore contains the role and
 * the path, and the applier uses both in a security-restricted context. The result is the same as
 * on the origin, and a function in the writer's path gains no privilege that the writer lacks.
 *
 * The exceptions never use more privileges than the origin did:
 * - If a superuser wrote the row, the table's owner is used, because it defined the expression.
 * - If the role does not exist on this node, only the privileges of PUBLIC apply.
 * - If the role has since lost a privilege (42501), the next attempt uses the table's owner and a
 *   search path that the writer does not control. If that fails too, the index is set aside.
 * - If the write set names no writer, because the origin has no such index, the table's owner and
 *   that same path are used.
 *
 * A node on version 0.1 sends only the path. Its rows are evaluated as the table's owner with that
 * path, so a writer on that node can make the owner call the writer's functions. The guarantee
 * above holds only once all nodes are upgraded.
 */
#include "apply_internal.h"

#include "catalog/pg_authid.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/guc.h"

const ApplyWriter *apply_writer = NULL;

static bool evaluating = false; /* an expression is being evaluated */
static bool denied = false;		/* the writer lacked a privilege in the last attempt */

void apply_writer_read(ApplyWriter *writer, const char *bytes, Size len)
{
	const char *role;

	writer->path = pnstrdup(bytes, len); /* ends at the first zero byte */
	writer->role = InvalidOid;
	if (strlen(writer->path) == len)
		return;
	role = pnstrdup(bytes + strlen(writer->path) + 1, len - strlen(writer->path) - 1);
	writer->role = get_role_oid(role, true);
	if (!OidIsValid(writer->role))
		writer->role = ROLE_PG_STAT_SCAN_TABLES; /* has privileges only on extension functions */
	else if (superuser_arg(writer->role))
		writer->role = InvalidOid;
}

Rights apply_as_writer(Relation rel)
{
	Oid owner = rel->rd_rel->relowner;

	evaluating = true;
	if (apply_writer == NULL || apply_writer->path == NULL || denied)
		return rights_of_role(owner, RIGHTS_OWN_PATH);
	return rights_of_role(OidIsValid(apply_writer->role) ? apply_writer->role : owner,
						  apply_writer->path);
}

void apply_as_end(const Rights *before)
{
	rights_back(before);
	evaluating = false;
}

int apply_path_begin(void)
{
	int level = NewGUCNestLevel();

	if (apply_writer->path != NULL)
		(void) set_config_option("search_path", apply_writer->path, PGC_USERSET, PGC_S_SESSION,
								 GUC_ACTION_SAVE, true, 0, false);
	return level;
}

void apply_path_end(int level)
{
	AtEOXact_GUC(false, level);
}

void apply_writer_done(void)
{
	denied = false;
}

void apply_writer_failed(void)
{
	denied |= evaluating && geterrcode() == ERRCODE_INSUFFICIENT_PRIVILEGE;
	evaluating = false;
}

void apply_writer_was_caught(void)
{
	evaluating = false;
}
