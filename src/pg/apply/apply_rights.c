/*
 * apply_rights.c: as whom an applier evaluates expressions and predicates of indexes.
 *
 * PostgreSQL evaluates them as whoever writes the row, under his search path; they may call
 * functions that look others up by unqualified names. So the write set tells both, and a replica
 * does the same, restricted: the value is that of the origin, and a function that the writer put
 * into his path gets no right that he has not. Exceptions, all with fewer rights than at the origin
 * or the same:
 *   a superuser wrote        the table's owner: he has written the expression
 *   the role is not here     as after DROP ROLE in PostgreSQL: with the rights of PUBLIC
 *   it has lost a right      (42501) since it wrote: the next attempt evaluates as the table's
 *                            owner, under a path in which the writer has no say. When that cannot
 *                            do it either, the applier waits until somebody grants the right.
 *   no word of a writer      the origin has no such index: the table's owner, likewise
 *
 * A node of version 0.1 tells the path alone. Its rows are evaluated as the table's owner under that
 * path, as version 0.1 does: a writer there can make the owner call his functions. So the rule holds
 * when all nodes have been updated.
 */
#include "apply_internal.h"

#include "catalog/pg_authid.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/guc.h"

const ApplyWriter *apply_writer = NULL;

static bool evaluating = false; /* now */
static bool denied = false;		/* the last attempt failed by the writer's rights */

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
		writer->role = ROLE_PG_STAT_SCAN_TABLES; /* has no rights but to functions of extensions */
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
	bool again = denied;
	ErrorData *error;

	if (!evaluating)
		return;
	evaluating = false;
	denied = !again && geterrcode() == ERRCODE_INSUFFICIENT_PRIVILEGE;
	if (!again || geterrcode() == ERRCODE_INSUFFICIENT_PRIVILEGE)
		return;
	/* A function that needs the writer's path: what is in the way is still the right. */
	error = CopyErrorData();
	FlushErrorState();
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("could not evaluate an index as the role that wrote the row, which "
						   "has since lost a privilege, or as the table's owner: %s",
						   error->message)));
}
