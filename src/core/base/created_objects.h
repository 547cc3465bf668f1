/*
 * created_objects.h: the query for users' objects in postgres and template1, which a copy would
 * destroy. It is here because both the server (src/pg/operate/copy/own.c) and the nodedb program run it.
 */
#ifndef NODEDB_CREATED_OBJECTS_H
#define NODEDB_CREATED_OBJECTS_H

/*
 * In a standard database: everything that initdb did not create, without temporary objects and
 * parts of other objects. The kinds after pg_depend may have no dependency.
 */
#define CREATED_OBJECTS_QUERY                                                                      \
	"SELECT pg_catalog.pg_describe_object(classid, objid, 0) FROM ("                               \
	"SELECT classid, objid FROM pg_catalog.pg_depend "                                             \
	"UNION SELECT tableoid, oid FROM pg_catalog.pg_class "                                         \
	"UNION SELECT tableoid, oid FROM pg_catalog.pg_proc "                                          \
	"UNION SELECT tableoid, oid FROM pg_catalog.pg_extension "                                     \
	"UNION SELECT tableoid, oid FROM pg_catalog.pg_publication "                                   \
	"UNION SELECT tableoid, oid FROM pg_catalog.pg_default_acl "                                   \
	"UNION SELECT tableoid, oid FROM pg_catalog.pg_cast "                                          \
	"UNION SELECT tableoid, oid FROM pg_catalog.pg_foreign_data_wrapper "                          \
	"UNION SELECT tableoid, oid FROM pg_catalog.pg_namespace "                                     \
	"WHERE NOT pg_catalog.starts_with(nspname, 'pg_') AND nspname <> 'public' "                    \
	"UNION SELECT 'pg_catalog.pg_largeobject'::pg_catalog.regclass, oid "                          \
	"FROM pg_catalog.pg_largeobject_metadata) o "                                                  \
	"WHERE (objid >= 16384::pg_catalog.oid "                                                       \
	"OR classid = 'pg_catalog.pg_largeobject'::pg_catalog.regclass) "                              \
	"AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.classid = o.classid "              \
	"AND d.objid = o.objid AND (d.deptype IN ('a', 'e', 'i') AND d.objsubid = 0 "                  \
	"AND d.refobjid <> o.objid "                                                                   \
	"OR d.refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass AND d.refobjid IN "          \
	"(SELECT oid FROM pg_catalog.pg_namespace WHERE pg_catalog.starts_with(nspname, "              \
	"'pg_temp_'))))"

#endif
