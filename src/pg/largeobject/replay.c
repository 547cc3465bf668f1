/*
 * replay.c: applies large object changes on a replica, by calling PostgreSQL's functions.
 *
 * The changes arrive as rows of nodedb.large_object_changes, which are not stored. The applier is a
 * superuser, so the privileges that the origin has checked are not checked again.
 */
#include "largeobject.h"

#include "nodedb.h"
#include "util/rights.h"

#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_largeobject.h"
#include "commands/comment.h"
#include "libpq/libpq-fs.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"

/* Never overwrite a node-local object with the same OID, because its owner may still need it. */
static void create_object(Oid object, const char *owner)
{
	Oid role = get_role_oid(owner, true);
	Rights before;

	if (LargeObjectExists(object))
		ereport(
			ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("replicated large object %u has the same OID as a node-local large object",
					object),
			 errhint("On this node, set nodedb.replicate_ddl to \"off\", copy the node-local "
					 "object if you need it, and call lo_unlink(%u). The applier keeps retrying.",
					 object)));
	before = rights_of_role(OidIsValid(role) ? role : BOOTSTRAP_SUPERUSERID, NULL);
	(void) DirectFunctionCall1(be_lo_create, ObjectIdGetDatum(object));
	rights_back(&before);
}

static void truncate_object(Oid object, int64 len)
{
	Datum fd = DirectFunctionCall2(be_lo_open, ObjectIdGetDatum(object), Int32GetDatum(INV_WRITE));

	(void) DirectFunctionCall2(be_lo_truncate64, fd, Int64GetDatum(len));
	(void) DirectFunctionCall1(be_lo_close, fd);
}

static void replay_change(const Datum *values, const bool *nulls)
{
	Oid object = DatumGetObjectId(values[0]);
	int64 position = DatumGetInt64(values[2]);
	bytea *data = nulls[3] ? NULL : DatumGetByteaPP(values[3]);
	char *note = nulls[4] ? NULL : TextDatumGetCString(values[4]);

	switch ((LargeObjectChange) DatumGetChar(values[1]))
	{
		case LO_CREATED:
			create_object(object, note);
			return;
		case LO_WRITTEN:
			(void) DirectFunctionCall3(be_lo_put, values[0], values[2], PointerGetDatum(data));
			return;
		case LO_TRUNCATED:
			truncate_object(object, position);
			return;
		case LO_DROPPED:
			if (LargeObjectExists(object))
				(void) DirectFunctionCall1(be_lo_unlink, values[0]);
			return;
		case LO_RIGHTS:
			largeobject_set_rights(object, VARDATA_ANY(data), VARSIZE_ANY_EXHDR(data),
								   position != 0);
			return;
		case LO_COMMENTED:
			CreateComments(object, LargeObjectRelationId, 0, note);
			return;
	}
	ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
					errmsg("unrecognized change to large object %u", object)));
}

bool largeobject_replay(Relation rel, TupleTableSlot **slots, int n)
{
	if (strcmp(RelationGetRelationName(rel), "large_object_changes") != 0 ||
		RelationGetNamespace(rel) != nodedb_schema_oid())
		return false;
	for (int i = 0; i < n; i++)
	{
		slot_getallattrs(slots[i]);
		replay_change(slots[i]->tts_values, slots[i]->tts_isnull);
		CommandCounterIncrement();
	}
	return true;
}
