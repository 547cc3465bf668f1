/*
 * owner.c: replicates the owner, privileges and comment of a large object.
 *
 * ALTER LARGE OBJECT, GRANT and COMMENT run as in PostgreSQL, and then their result is captured.
 * Roles are identified by name. These commands are not replicated as schema changes, because a dump
 * can contain too many of them.
 */
#include "largeobject.h"

#include "capture/value_names.h"
#include "hooks.h"
#include "state/member/cluster_version.h"
#include "session/read_function.h"
#include "nodedb.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_largeobject_metadata.h"
#include "commands/comment.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/syscache.h"

static HeapTuple fetch_metadata(Relation rel, Oid object)
{
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple tuple;

	ScanKeyInit(&key, Anum_pg_largeobject_metadata_oid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(object));
	scan = systable_beginscan(rel, LargeObjectMetadataOidIndexId, true, NULL, 1, &key);
	tuple = systable_getnext(scan);
	if (HeapTupleIsValid(tuple))
		tuple = heap_copytuple(tuple);
	systable_endscan(scan);
	return tuple;
}

static Acl *acl_of(Relation rel, HeapTuple tuple)
{
	bool isnull;
	Datum acl =
		heap_getattr(tuple, Anum_pg_largeobject_metadata_lomacl, RelationGetDescr(rel), &isnull);

	return isnull ? NULL : DatumGetAclPCopy(acl);
}

/*
 * The encoding is a sequence of zero-terminated strings. The owner comes first. Unless the object
 * has the default privileges, a grantee, a grantor and the privilege bits follow for each ACL item.
 * A role is 's' for the bootstrap superuser, whatever its name, 'p' for PUBLIC, or 'r' followed by
 * its name.
 */

static void put_string(StringInfo buf, char kind, const char *text)
{
	appendStringInfoCharMacro(buf, kind);
	appendBinaryStringInfo(buf, text, (int) strlen(text) + 1);
}

const char *largeobject_role_name(Oid role)
{
	HeapTuple row = SearchSysCacheCopy1(AUTHOID, ObjectIdGetDatum(role));

	if (row == NULL || !cluster_runs_0_7())
		return GetUserNameFromId(role, false);
	value_names_use_object(value_objects_catalog(AuthIdRelationId), role, row, false);
	return NameStr(((Form_pg_authid) GETSTRUCT(row))->rolname);
}

static void put_role(StringInfo buf, Oid role)
{
	if (role == BOOTSTRAP_SUPERUSERID)
		put_string(buf, 's', "");
	else if (role == ACL_ID_PUBLIC)
		put_string(buf, 'p', "");
	else
		put_string(buf, 'r', largeobject_role_name(role));
}

static void capture_rights(Oid object)
{
	Relation rel = table_open(LargeObjectMetadataRelationId, AccessShareLock);
	HeapTuple tuple = fetch_metadata(rel, object);
	StringInfoData buf;
	Acl *acl;

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "large object %u vanished", object);
	initStringInfo(&buf);
	put_role(&buf, ((Form_pg_largeobject_metadata) GETSTRUCT(tuple))->lomowner);
	acl = acl_of(rel, tuple);
	table_close(rel, AccessShareLock);
	for (int i = 0; acl != NULL && i < ACL_NUM(acl); i++)
	{
		put_role(&buf, ACL_DAT(acl)[i].ai_grantee);
		put_role(&buf, ACL_DAT(acl)[i].ai_grantor);
		put_string(&buf, 'b', psprintf("%lu", (unsigned long) ACL_DAT(acl)[i].ai_privs));
	}
	largeobject_capture(LO_RIGHTS, object, acl != NULL, buf.data, buf.len, NULL);
}

/*
 * Returns false if the role does not exist on this node. The callers then skip its privileges, or
 * make the bootstrap superuser the owner.
 */
static bool read_role(char **at, Oid *role)
{
	char *text = *at;

	*at += strlen(text) + 1;
	*role = text[0] == 's'	 ? BOOTSTRAP_SUPERUSERID
			: text[0] == 'p' ? ACL_ID_PUBLIC
							 : get_role_oid(text + 1, true);
	return text[0] == 'p' || OidIsValid(*role);
}

static Acl *read_acl(char *at, const char *end)
{
	Acl *acl = make_empty_acl();

	while (at < end)
	{
		AclItem item;
		bool known = read_role(&at, &item.ai_grantee);

		known &= read_role(&at, &item.ai_grantor);
		item.ai_privs = (AclMode) strtoul(at + 1, NULL, 10);
		at += strlen(at) + 1;
		if (known)
		{
			Acl *one = make_empty_acl();

			one = aclconcat(acl, one);
			one = (Acl *) repalloc(one, ACL_N_SIZE(ACL_NUM(acl) + 1));
			SET_VARSIZE(one, ACL_N_SIZE(ACL_NUM(acl) + 1));
			ARR_DIMS(one)[0] = ACL_NUM(acl) + 1;
			ACL_DAT(one)[ACL_NUM(acl)] = item;
			acl = one;
		}
	}
	return acl;
}

void largeobject_set_rights(Oid object, char *data, Size len, bool has_acl)
{
	Relation rel = table_open(LargeObjectMetadataRelationId, RowExclusiveLock);
	HeapTuple tuple = fetch_metadata(rel, object);
	Datum values[Natts_pg_largeobject_metadata] = {0};
	bool nulls[Natts_pg_largeobject_metadata] = {false};
	bool replaces[Natts_pg_largeobject_metadata] = {false};
	char *at = data;
	Oid owner;
	Acl *before;
	Acl *after;
	Oid *old_members = NULL;
	Oid *new_members = NULL;
	int n_old = 0;
	int n_new = 0;

	if (!HeapTupleIsValid(tuple))
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
						errmsg("replicated large object %u does not exist", object)));
	if (!read_role(&at, &owner))
		owner = BOOTSTRAP_SUPERUSERID;
	before = acl_of(rel, tuple);
	after = has_acl ? read_acl(at, data + len) : NULL;
	if (before != NULL)
		n_old = aclmembers(before, &old_members);
	if (after != NULL)
		n_new = aclmembers(after, &new_members);
	replaces[Anum_pg_largeobject_metadata_lomowner - 1] = true;
	values[Anum_pg_largeobject_metadata_lomowner - 1] = ObjectIdGetDatum(owner);
	replaces[Anum_pg_largeobject_metadata_lomacl - 1] = true;
	values[Anum_pg_largeobject_metadata_lomacl - 1] = PointerGetDatum(after);
	nulls[Anum_pg_largeobject_metadata_lomacl - 1] = after == NULL;
	tuple = heap_modify_tuple(tuple, RelationGetDescr(rel), values, nulls, replaces);
	CatalogTupleUpdate(rel, &tuple->t_self, tuple);
	changeDependencyOnOwner(LargeObjectRelationId, object, owner);
	updateAclDependencies(LargeObjectRelationId, object, 0, owner, n_old, old_members, n_new,
						  new_members);
	table_close(rel, RowExclusiveLock);
}

/* ---- the commands ---- */

static List *objects_of(Node *stmt)
{
	if (IsA(stmt, AlterOwnerStmt) && ((AlterOwnerStmt *) stmt)->objectType == OBJECT_LARGEOBJECT)
		return list_make1(((AlterOwnerStmt *) stmt)->object);
	if (IsA(stmt, CommentStmt) && ((CommentStmt *) stmt)->objtype == OBJECT_LARGEOBJECT)
		return list_make1(((CommentStmt *) stmt)->object);
	if (IsA(stmt, GrantStmt) && ((GrantStmt *) stmt)->objtype == OBJECT_LARGEOBJECT)
		return ((GrantStmt *) stmt)->objects;
	return NIL;
}

/* Whether the current role owns the object, or may grant a privilege on it. */
static bool may_administer(Oid object)
{
	Relation rel = table_open(LargeObjectMetadataRelationId, AccessShareLock);
	HeapTuple tuple = fetch_metadata(rel, object);
	bool allowed = superuser();

	if (!allowed && HeapTupleIsValid(tuple))
	{
		Oid owner = ((Form_pg_largeobject_metadata) GETSTRUCT(tuple))->lomowner;
		Acl *acl = acl_of(rel, tuple);

		allowed =
			aclmask(acl != NULL ? acl : acldefault(OBJECT_LARGEOBJECT, owner), GetUserId(), owner,
					ACL_GRANT_OPTION_FOR(ACL_ALL_RIGHTS_LARGEOBJECT), ACLMASK_ANY) != 0;
	}
	table_close(rel, AccessShareLock);
	return allowed;
}

/*
 * Lock the replicated objects that the command can change, and add them to the list. A role that
 * can change nothing must not block the object's writers with a GRANT that only warns.
 */
static List *lock_objects(List *names, List *objects)
{
	ListCell *lc;

	if (names == NIL || !largeobject_is_shared())
		return objects;
	read_function_await_latest();
	foreach (lc, names)
	{
		Oid object = oidparse(lfirst(lc));

		if (!list_member_oid(objects, object) && may_administer(object) && largeobject_lock(object))
			objects = lappend_oid(objects, object);
	}
	return objects;
}

void largeobject_utility(UtilityCall *call)
{
	PlannedStmt *pstmt = call->pstmt;
	List *names = objects_of(pstmt->utilityStmt);
	char *comment = names != NIL && IsA(pstmt->utilityStmt, CommentStmt)
						? ((CommentStmt *) pstmt->utilityStmt)->comment
						: NULL;
	bool is_comment = names != NIL && IsA(pstmt->utilityStmt, CommentStmt);
	List *objects = lock_objects(names, NIL);
	ListCell *lc;

	utility_next(call);
	objects = lock_objects(names, objects); /* the role may have gained the privilege meanwhile */
	foreach (lc, objects)
		if (is_comment)
			largeobject_capture(LO_COMMENTED, lfirst_oid(lc), 0, NULL, 0, comment);
		else
		{
			CommandCounterIncrement();
			capture_rights(lfirst_oid(lc));
		}
}
