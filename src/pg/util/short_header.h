/*
 * short_header.h: keeps a received row from being larger than it was on the node that sent it.
 *
 * In a column with STORAGE PLAIN, heap keeps a value's short header but never creates one.
 */
#ifndef NODEDB_SHORT_HEADER_H
#define NODEDB_SHORT_HEADER_H

#include "compat.h"

#include "catalog/pg_attribute.h"
#include "catalog/pg_type.h"
#include "utils/lsyscache.h"

static inline Datum short_header_restore(Form_pg_attribute column, Datum value)
{
	Pointer wide = DatumGetPointer(value);
	Pointer packed;

	if (column->attlen != -1 || column->attstorage != TYPSTORAGE_PLAIN ||
		!VARATT_CAN_MAKE_SHORT(wide) || !TypeIsToastable(column->atttypid))
		return value;
	packed = palloc(VARATT_CONVERTED_SHORT_SIZE(wide));
	SET_VARSIZE_SHORT(packed, VARATT_CONVERTED_SHORT_SIZE(wide));
	memcpy(VARDATA_SHORT(packed), VARDATA(wide), VARSIZE(wide) - VARHDRSZ);
	return PointerGetDatum(packed);
}

#endif
