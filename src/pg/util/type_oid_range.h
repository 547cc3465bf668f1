/*
 * type_oid_range.h: the OIDs that the cluster gives to types (../ddl/type_oids.h).
 *
 * A type that a replicated command has created has such an OID, and the same one on every node.
 */
#ifndef NODEDB_TYPE_OID_RANGE_H
#define NODEDB_TYPE_OID_RANGE_H

/* They fit a signed integer, which some drivers need. */
#define TYPE_OIDS_FIRST 0x40000000U
#define TYPE_OIDS_LAST 0x7FFFFFFFU

#endif
