/*
 * sizes.c: gives a coordinator the size of a table, an index or a TOAST relation (remote/sizes.h).
 *
 * Invariant: no lock outlasts the request, as with PostgreSQL's size functions. Monitoring asks for
 * all tables in one transaction, which must not block the applier.
 */
#include "request.h"

#include "scale/remote/sizes.h"

#include "access/relation.h"
#include "libpq/pqformat.h"
#include "utils/lsyscache.h"

static Oid index_of_toast(Oid toast)
{
	Relation rel = relation_open(toast, AccessShareLock);
	List *indexes = RelationGetIndexList(rel);

	relation_close(rel, AccessShareLock);
	return indexes != NIL ? linitial_oid(indexes) : InvalidOid;
}

/* Returns InvalidOid if this node's table lacks the part. */
static Oid find_part(Relation table, SizePart part, const char *index)
{
	Oid toast = table->rd_rel->reltoastrelid;

	if (part == SIZE_PART_TABLE)
		return RelationGetRelid(table);
	if (part == SIZE_PART_INDEX)
		return get_relname_relid(index, RelationGetNamespace(table));
	if (part == SIZE_PART_TOAST || !OidIsValid(toast))
		return toast;
	return index_of_toast(toast);
}

void sizes_serve(StringInfo request, StringInfo reply)
{
	Oid relid = protocol_get_table(request, AccessShareLock);
	const char *index = pq_getmsgrawstring(request);
	SizePart part = (SizePart) pq_getmsgbyte(request);
	SizeQuestion question;
	Relation table;

	question.function = (SizeFunction) pq_getmsgbyte(request);
	question.fork = (ForkNumber) pq_getmsgbyte(request);
	if (part > SIZE_PART_TOAST_INDEX || question.function > SIZE_IN_TOTAL ||
		question.fork > MAX_FORKNUM)
		elog(ERROR, "unknown size in a request to a branch");
	table = OidIsValid(relid) ? relation_open(relid, NoLock) : NULL;
	if (branch_can_serve(table))
	{
		Oid measured = table != NULL ? find_part(table, part, index) : InvalidOid;

		pq_sendint64(reply,
					 OidIsValid(measured) ? sizes_measure_here(measured, question) : SIZE_MISSING);
	}
	if (table != NULL)
		relation_close(table, AccessShareLock);
}
