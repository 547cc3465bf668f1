/*
 * keys.c: the columns of nodedb.nodes that describe node keys and TLS.
 */
#include "nodedb.h"

#include "state/member/node_keys.h"
#include "views.h"

#include "fmgr.h"
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/tuplestore.h"

PG_FUNCTION_INFO_V1(nodedb_show_node_keys);

typedef struct KeyRow
{
	NdNodeId node;
	WireKey key;
	bool tls;
	bool tls_is_known;
} KeyRow;

static uint32 copy_rows(KeyRow rows[RAFT_MEMBERS_MAX])
{
	const NodedbShared *s = nodedb_shared;
	uint32 n;

	LWLockAcquire(s->status_lock, LW_SHARED);
	n = s->n_members;
	for (uint32 i = 0; i < n; i++)
	{
		TransportProtection protection = node_keys->links[i].protection;
		bool is_self = s->members[i].node == s->self;

		rows[i].node = s->members[i].node;
		rows[i].key = s->members[i].key;
		rows[i].tls_is_known = is_self || protection != TRANSPORT_NOT_CONNECTED;
		rows[i].tls = is_self
						  ? node_keys->tls_required || nodedb_tls_cert_file[0] != '\0'
						  : protection == TRANSPORT_NODE_KEY || protection == TRANSPORT_CERTIFICATE;
	}
	LWLockRelease(s->status_lock);
	return n;
}

/* show_node_keys(OUT node_id int, OUT tls boolean, OUT key_fingerprint text) */
Datum nodedb_show_node_keys(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	KeyRow rows[RAFT_MEMBERS_MAX];
	uint32 n;

	require_loaded();
	InitMaterializedSRF(fcinfo, 0);
	n = copy_rows(rows);
	for (uint32 i = 0; i < n; i++)
	{
		Datum values[3] = {Int32GetDatum((int32) rows[i].node), BoolGetDatum(rows[i].tls),
						   CStringGetTextDatum(node_keys_fingerprint_text(&rows[i].key))};
		bool nulls[3] = {false, !rows[i].tls_is_known, !wire_key_is_set(&rows[i].key)};

		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	return (Datum) 0;
}
