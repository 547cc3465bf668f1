/*
 * value_version.c: refuses the values that an older major version lacks (value_version.h).
 *
 * value_codec.c passes each part of a container, except for the arrays that travel as stored bytes.
 * pg_upgrade refuses columns of the reg* types that are not listed here.
 */
#include "value_version.h"

#include "state/member/major_upgrade.h"

#include "access/transam.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_type.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

StaticAssertDecl(PG_BINARY_UPGRADE_IS_REVIEWED, "add the new major version's values to this file");

static bool is_infinite(const Interval *span)
{
	return (span->month == PG_INT32_MAX && span->day == PG_INT32_MAX &&
			span->time == PG_INT64_MAX) ||
		   (span->month == PG_INT32_MIN && span->day == PG_INT32_MIN && span->time == PG_INT64_MIN);
}

static bool has_method_of_17(Datum path)
{
	static const char *const methods[] = {".bigint(",  ".boolean(",	  ".date(",		   ".decimal(",
										  ".integer(", ".number(",	  ".string(",	   ".time(",
										  ".time_tz(", ".timestamp(", ".timestamp_tz("};
	const char *text = DatumGetCString(DirectFunctionCall1(jsonpath_out, path));

	for (int i = 0; i < (int) lengthof(methods); i++)
		if (strstr(text, methods[i]) != NULL)
			return true;
	return false;
}

/* Every version adds system views and predefined roles, and the catalogs do not say which. */
static bool is_system_object(Oid object)
{
	return OidIsValid(object) && object < FirstNormalObjectId;
}

static bool is_predefined_role(Oid role)
{
	return is_system_object(role) && role != BOOTSTRAP_SUPERUSERID;
}

static bool may_be_missing(Oid type, Datum value, int major)
{
	AclItem item;

	switch (type)
	{
		case INTERVALOID:
			return major < 17 && is_infinite(DatumGetIntervalP(value));
		case JSONPATHOID:
			return major < 17 && has_method_of_17(value);
		case ACLITEMOID:
			memcpy(&item, DatumGetPointer(value), sizeof(item));
			return (major < 17 && (ACLITEM_GET_PRIVS(item) & ACL_MAINTAIN) != 0) ||
				   is_predefined_role(item.ai_grantee) || is_predefined_role(item.ai_grantor);
		case REGCLASSOID:
			return is_system_object(DatumGetObjectId(value));
		case REGTYPEOID:
			return is_system_object(DatumGetObjectId(value)) &&
				   DatumGetObjectId(value) >= FirstGenbkiObjectId;
		case REGROLEOID:
			return is_predefined_role(DatumGetObjectId(value));
		default:
			return false;
	}
}

static void check_elements(ArrayType *array)
{
	ArrayIterator elements = array_create_iterator(array, 0, NULL);
	Datum element;
	bool is_null;

	while (array_iterate(elements, &element, &is_null))
		if (!is_null)
			value_version_check(ARR_ELEMTYPE(array), element);
	array_free_iterator(elements);
}

void value_version_check(Oid type, Datum value)
{
	int major = major_upgrade_cluster_version();

	if (major >= OWN_MAJOR)
		return;
	if (type == INTERVALARRAYOID || type == JSONPATHARRAYOID)
		check_elements(DatumGetArrayTypeP(value));
	else if (may_be_missing(type, value, major))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot store this value of type %s during a PostgreSQL major upgrade",
						format_type_be(type)),
				 errdetail("Some nodes run PostgreSQL %d, which may lack the value.", major),
				 errhint("Run \"nodedb upgrade\" on the remaining nodes.")));
}
