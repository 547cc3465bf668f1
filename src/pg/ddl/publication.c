/*
 * publication.c: replicates publications, and keeps nodedb's own tables out of them.
 *
 * A publication that names a node-local table or schema is node-local, and so is one that was
 * created before version 0.4 of the extension. It is renamed if a replicated publication needs its
 * name (local_rename.c).
 *
 * Subscribers list the tables with pg_get_publication_tables(). redirect/ sends those calls to a
 * replacement, which omits nodedb's own tables. Changes to these tables are not decoded either
 * (util/own_table.h).
 */
#include "ddl_internal.h"

#include "util/function_calls.h"

#include "catalog/namespace.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_proc.h"
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* Once the extension has this function, every node's library can replicate publications. */
static bool publications_are_replicated(void)
{
	Oid *names; /* text or text[], depending on the PostgreSQL version */
	int n;

	(void) get_func_signature(F_PG_GET_PUBLICATION_TABLES, &names, &n);
	return SearchSysCacheExists3(PROCNAMEARGSNSP, CStringGetDatum("pg_get_publication_tables"),
								 PointerGetDatum(buildoidvector(names, n)),
								 ObjectIdGetDatum(nodedb_schema_oid()));
}

static DdlScope scope_of_schema(Oid schema)
{
	ObjectAddress object;

	if (!OidIsValid(schema))
		return DDL_PASS;
	ObjectAddressSet(object, NamespaceRelationId, schema);
	return ddl_object_scope(&object);
}

static DdlScope scope_of(const PublicationObjSpec *object)
{
	List *path;
	Oid relid;

	switch (object->pubobjtype)
	{
		case PUBLICATIONOBJ_TABLE:
			relid = RangeVarGetRelid(object->pubtable->relation, NoLock, true);
			return OidIsValid(relid) ? ddl_relation_scope(relid) : DDL_PASS;
		case PUBLICATIONOBJ_TABLES_IN_SCHEMA:
			return scope_of_schema(get_namespace_oid(object->name, true));
		default:
			path = fetch_search_path(false);
			return scope_of_schema(path == NIL ? InvalidOid : linitial_oid(path));
	}
}

/* DDL_NODE if any object is node-local; otherwise DDL_PASS if any is missing on this node. */
static DdlScope scope_of_all(List *objects)
{
	DdlScope all = DDL_CLUSTER;
	ListCell *lc;

	foreach (lc, objects)
	{
		DdlScope scope = scope_of(lfirst(lc));

		if (scope == DDL_NODE)
			return DDL_NODE;
		if (scope == DDL_PASS)
			all = DDL_PASS;
	}
	return all;
}

void ddl_classify_publication(DdlCommand *c, DdlScope publication)
{
	bool creates = IsA(c->stmt, CreatePublicationStmt);
	DdlScope objects = scope_of_all(creates ? ((CreatePublicationStmt *) c->stmt)->pubobjects
											: ((AlterPublicationStmt *) c->stmt)->pubobjects);

	/* A missing object may only mean that this node's catalogs lag. */
	c->retry_fresh |= objects == DDL_PASS;
	if (creates)
		c->scope = publications_are_replicated() && objects != DDL_NODE ? DDL_CLUSTER : DDL_NODE;
	else
		c->scope = publication;
	if (c->scope == DDL_CLUSTER && objects == DDL_NODE)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("a replicated publication cannot contain node-local tables"),
						errhint("Create a separate publication for the node-local tables. It will "
								"exist on this node only.")));
}

PG_FUNCTION_INFO_V1(nodedb_publication_tables);

static bool is_own(Datum row)
{
	HeapTupleHeader tuple = DatumGetHeapTupleHeader(row);
	bool isnull;
	Oid relid = DatumGetObjectId(GetAttributeByName(tuple, "relid", &isnull));

	return get_rel_namespace(relid) == nodedb_schema_oid();
}

/* Returns one row per call, like PostgreSQL's function. */
Datum nodedb_publication_tables(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *result = (ReturnSetInfo *) fcinfo->resultinfo;
	Datum row;

	function_check_original(fcinfo, F_PG_GET_PUBLICATION_TABLES);
	do
		row = pg_get_publication_tables(fcinfo);
	while (result->isDone == ExprMultipleResult && !fcinfo->isnull && is_own(row));
	return row;
}
