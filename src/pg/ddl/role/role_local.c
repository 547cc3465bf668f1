/*
 * role_local.c: remembers which roles may exist on this node only (role_local.h).
 *
 * A role command outside the home database cannot update nodedb.node_roles in its transaction, so
 * that table may lack a new replicated role for a moment. With several replicated databases,
 * roles.c therefore looks up only the marked roles there.
 *
 * A mark is a shared security label on the role's OID in a catalog other than pg_authid, so that
 * no dump contains it. It outlives its role, which costs at most an unnecessary lookup.
 */
#include "role_local.h"
#include "ddl/ddl_internal.h"

#include "hooks.h"
#include "util/process_mode.h"

#include "catalog/pg_auth_members.h"
#include "catalog/pg_authid.h"
#include "commands/seclabel.h"

#define MARK_PROVIDER "nodedb"

void role_local_mark(Oid role)
{
	SetSecurityLabel(&(ObjectAddress){AuthMemRelationId, role, 0}, MARK_PROVIDER, "local");
}

bool role_local_is_marked(Oid role)
{
	return GetSecurityLabel(&(ObjectAddress){AuthMemRelationId, role, 0}, MARK_PROVIDER) != NULL;
}

void role_local_object_access(ObjectAccessType access, Oid classid, Oid objid, int subid, void *arg)
{
	if (access == OAT_POST_CREATE && classid == AuthIdRelationId && !nodedb_replicate_ddl &&
		!apply_active && ddl_is_member())
		role_local_mark(objid);
}
