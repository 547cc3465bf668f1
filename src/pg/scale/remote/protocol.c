/*
 * protocol.c: encodes headers, errors and names for branches (protocol.h).
 */
#include "protocol.h"

#include "catalog/namespace.h"
#include "libpq/pqformat.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"

#define SESSION_FOLLOWS 0x80 /* in the byte of the service */
#define QUEUE_FOLLOWS 0x20
#define BUNDLE_FOLLOWS 0x40

/* The text fields of an error that a client can see. */
static const size_t error_fields[] = {
	offsetof(ErrorData, message),
	offsetof(ErrorData, detail),
	offsetof(ErrorData, hint),
	offsetof(ErrorData, context),
	offsetof(ErrorData, schema_name),
	offsetof(ErrorData, table_name),
	offsetof(ErrorData, column_name),
	offsetof(ErrorData, datatype_name),
	offsetof(ErrorData, constraint_name),
};

void protocol_put_string(StringInfo out, const char *text)
{
	appendBinaryStringInfo(out, text, (int) strlen(text) + 1);
}

void protocol_put_header(StringInfo out, const RemoteHeader *header)
{
	ListCell *cell;

	pq_sendint32(out, header->number);
	pq_sendint32(out, header->kept);
	pq_sendint32(out, header->level);
	if (header->number == 0)
		return;
	pq_sendbyte(out, header->service | (header->session != NULL ? SESSION_FOLLOWS : 0) |
						 (header->has_queue ? QUEUE_FOLLOWS : 0) |
						 (header->is_bundle ? BUNDLE_FOLLOWS : 0));
	if (header->session != NULL)
		protocol_put_string(out, header->session);
	pq_sendint32(out, header->group);
	pq_sendint64(out, header->required);
	pq_sendint64(out, header->required_default);
	pq_sendint64(out, header->schema.changed);
	pq_sendint64(out, header->schema.applied);
	pq_sendint32(out, header->command);
	pq_sendint32(out, header->lock_timeout_ms);
	pq_sendint32(out, header->deadlock_timeout_ms);
	protocol_put_string(out, header->role);
	pq_sendint32(out, list_length(header->closed));
	foreach (cell, header->closed)
		pq_sendint32(out, lfirst_int(cell));
}

void protocol_get_header(StringInfo in, RemoteHeader *header)
{
	int service;

	*header = (RemoteHeader){0};
	header->number = pq_getmsgint(in, 4);
	header->kept = pq_getmsgint(in, 4);
	header->level = pq_getmsgint(in, 4);
	if (header->number == 0)
		return;
	service = pq_getmsgbyte(in);
	header->service =
		(RemoteService) (service & ~(SESSION_FOLLOWS | QUEUE_FOLLOWS | BUNDLE_FOLLOWS));
	header->has_queue = (service & QUEUE_FOLLOWS) != 0;
	header->is_bundle = (service & BUNDLE_FOLLOWS) != 0;
	if ((service & SESSION_FOLLOWS) != 0)
		header->session = pq_getmsgrawstring(in);
	header->group = pq_getmsgint(in, 4);
	header->required = pq_getmsgint64(in);
	header->required_default = pq_getmsgint64(in);
	header->schema.changed = pq_getmsgint64(in);
	header->schema.applied = pq_getmsgint64(in);
	header->command = pq_getmsgint(in, 4);
	header->lock_timeout_ms = (int) pq_getmsgint(in, 4);
	header->deadlock_timeout_ms = (int) pq_getmsgint(in, 4);
	header->role = pq_getmsgrawstring(in);
	for (uint32 count = pq_getmsgint(in, 4); count > 0; count--)
		header->closed = lappend_int(header->closed, (int) pq_getmsgint(in, 4));
}

void protocol_put_error(StringInfo out, const ErrorData *error)
{
	pq_sendint32(out, error->sqlerrcode);
	for (size_t i = 0; i < lengthof(error_fields); i++)
	{
		const char *text = *(char *const *) ((const char *) error + error_fields[i]);

		pq_sendbyte(out, text != NULL);
		if (text != NULL)
			protocol_put_string(out, text);
	}
}

ErrorData *protocol_get_error(StringInfo in)
{
	ErrorData *error = palloc0(sizeof(ErrorData));

	error->elevel = ERROR;
	error->filename = __FILE__;
	error->lineno = __LINE__;
	error->funcname = __func__;
	error->sqlerrcode = (int) pq_getmsgint(in, 4);
	for (size_t i = 0; i < lengthof(error_fields); i++)
		if (pq_getmsgbyte(in))
			*(char **) ((char *) error + error_fields[i]) = pstrdup(pq_getmsgrawstring(in));
	return error;
}

bool protocol_is_received_error(const ErrorData *error)
{
	return error->funcname != NULL && strcmp(error->funcname, "protocol_get_error") == 0;
}

void protocol_put_tid(StringInfo out, const ItemPointerData *tid)
{
	pq_sendint32(out, ItemPointerGetBlockNumberNoCheck(tid));
	pq_sendint16(out, ItemPointerGetOffsetNumberNoCheck(tid));
}

ItemPointerData protocol_get_tid(StringInfo in)
{
	BlockNumber block = pq_getmsgint(in, 4);
	OffsetNumber offset = pq_getmsgint(in, 2);
	ItemPointerData tid;

	ItemPointerSet(&tid, block, offset);
	return tid;
}

void protocol_put_table(StringInfo out, Relation rel)
{
	char *schema = get_namespace_name(RelationGetNamespace(rel));

	protocol_put_string(out, schema);
	protocol_put_string(out, RelationGetRelationName(rel));
	pfree(schema);
}

Oid protocol_get_table(StringInfo in, LOCKMODE mode)
{
	const char *schema = pq_getmsgrawstring(in);
	const char *name = pq_getmsgrawstring(in);
	Oid locked = InvalidOid;

	/* The name may mean another table once the lock is granted. */
	for (;;)
	{
		Oid relid = get_relname_relid(name, get_namespace_oid(schema, true));

		if (relid == locked || !OidIsValid(relid))
			return relid;
		LockRelationOid(relid, mode);
		locked = relid;
	}
}
