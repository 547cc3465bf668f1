/*
 * discard_entry.c: nodedb.preview_discard() and nodedb.discard_transaction(), with which an
 * administrator gives up the transaction at which most nodes are stuck (stuck.h).
 *
 * Invariants:
 * 1. The lost changes are durable in a file before the request is sent to group 0's log.
 * 2. The applier does not retry from the listing until the call ends, so the list is about the
 *    transaction that the caller has named, and this node's tables never contain it.
 *
 * Failures:
 * - After an error, a crash or a full disk before the request, nothing is discarded.
 * - A lost request is repeated, also to a new leader. After a timeout, a cancellation or a crash,
 *   the request may still take effect, unless by then enough nodes report that they have applied
 *   the entry.
 * - Of two concurrent calls on different nodes, the log ignores the second. Both succeed.
 */
#include "apply/lost_changes.h"
#include "state/member/serving.h"
#include "state/worker/background.h"

#include "access/xact.h"
#include "fmgr.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "tcop/utility.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#define POLL_MS 50

PG_FUNCTION_INFO_V1(nodedb_preview_discard);
PG_FUNCTION_INFO_V1(nodedb_discard_transaction);

static char *transaction_name(TxnId txn)
{
	return psprintf("%u.%u." UINT64_FORMAT, txn.node, txn.incarnation, txn.counter);
}

/* Takes the stuck lock. */
static void find_subject(StuckSubject *subject)
{
	/* A GRANT is not enough, because the result shows the rows of all tables. */
	if (!superuser())
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("must be superuser to list or discard committed transactions")));
	if (stuck_now())
	{
		stuck_lock();
		if (stuck_get_subject(subject))
			return;
	}
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("this node has no transaction that could be discarded"),
			 errdetail("Only a transaction that this node has read and keeps failing to apply can "
					   "be discarded."),
			 errhint("See nodedb.status() on each node.")));
}

pg_noreturn static void refuse_discard(const char *name, NodeDiscard answer)
{
	static const struct
	{
		const char *detail;
		const char *hint;
	} texts[] = {
		[NODE_DISCARD_UNCONFIRMED] = {"No majority of the nodes has reported that it cannot apply "
									  "the transaction.",
									  "Start the nodes that are down, or remove them with "
									  "nodedb.remove_node(). Then try again."},
		[NODE_DISCARD_APPLIED] = {"At least half of the nodes have applied the transaction.",
								  "Repair this node, or run nodedb.rebuild() on it. If those nodes "
								  "are lost, remove them with nodedb.remove_node()."},
		[NODE_DISCARD_NO_ROOM] = {"The cluster has reached its limit on discarded transactions.",
								  "Repair this node, or run nodedb.rebuild() on it."},
		[NODE_DISCARD_OLD_RULE] = {"Not all members run nodedb 0.7 or later.",
								   "Upgrade the other nodes, and try again."}};

	ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					errmsg("could not discard transaction %s", name),
					errdetail("%s Nothing was discarded.", texts[answer].detail),
					errhint("%s", texts[answer].hint)));
}

/* The nodes need a few election timeouts to report an entry, so a call can come too early. */
static NodeDiscard request_while(StuckRequestKind kind, NodeDiscard unfinished)
{
	uint64 end_ms = serving_clock_ms() + nodedb_commit_timeout + serving_patience_ms();
	NodeDiscard answer;

	while ((answer = stuck_request_discard(kind)) == unfinished && serving_clock_ms() < end_ms)
		background_sleep(POLL_MS);
	return answer;
}

static void return_parts(FunctionCallInfo fcinfo, List *parts, const char *path)
{
	ReturnSetInfo *result = (ReturnSetInfo *) fcinfo->resultinfo;

	for (int i = 0; i < list_length(parts); i++)
	{
		const LostPart *lost = list_nth(parts, i);
		Datum values[] = {CStringGetTextDatum(transaction_name(lost->txn)),
						  Int32GetDatum(lost->part.group),
						  Int64GetDatum(lost->part.index),
						  BoolGetDatum(lost->is_dependent),
						  BoolGetDatum(lost->ticket != 0),
						  CStringGetTextDatum(pchomp(lost->excerpt)),
						  CStringGetTextDatum(path)};
		bool nulls[lengthof(values)] = {0};

		/* The preview's result lacks the last column. */
		tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
	}
}

/* preview_discard() */
Datum nodedb_preview_discard(PG_FUNCTION_ARGS)
{
	StuckSubject subject;

	InitMaterializedSRF(fcinfo, 0);
	find_subject(&subject);
	return_parts(fcinfo, lost_changes_list(&subject, NULL), "");
	stuck_unlock();
	return (Datum) 0;
}

/* discard_transaction(transaction text) */
Datum nodedb_discard_transaction(PG_FUNCTION_ARGS)
{
	const char *name = text_to_cstring(PG_GETARG_TEXT_PP(0));
	StuckSubject subject;
	NodeDiscard answer;
	List *parts;
	char *path;

	InitMaterializedSRF(fcinfo, 0);
	PreventCommandIfReadOnly("nodedb.discard_transaction()");
	/* ROLLBACK could not undo it. */
	PreventInTransactionBlock(true, "nodedb.discard_transaction()");
	find_subject(&subject);
	if (strcmp(name, transaction_name(subject.entry.txn)) != 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("cannot discard transaction \"%s\"", name),
						errdetail("The transaction that this node cannot apply is %s.",
								  transaction_name(subject.entry.txn)),
						errhint("See nodedb.preview_discard().")));
	answer = request_while(STUCK_CHECK_DISCARD, NODE_DISCARD_UNCONFIRMED);
	if (answer != NODE_DISCARD_POSSIBLE && answer != NODE_DISCARD_DONE)
		refuse_discard(name, answer);
	parts = lost_changes_list(&subject, &path);
	ereport(NOTICE, (errmsg("saved the changes of transaction %s and its dependent transactions in "
							"file \"%s\"",
							name, path)));
	ereport(LOG, (errmsg("nodedb: role \"%s\" discards transaction %s; the changes are saved in "
						 "file \"%s\"",
						 GetUserNameFromId(GetUserId(), false), name, path)));
	if (request_while(STUCK_DISCARD, NODE_DISCARD_POSSIBLE) != NODE_DISCARD_DONE)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN),
				 errmsg("the cluster has not confirmed that transaction %s is discarded", name),
				 errdetail("No majority is available, or other nodes have applied the "
						   "transaction meanwhile. The request may still take effect."),
				 errhint("See nodedb.status().")));
	return_parts(fcinfo, parts, path);
	stuck_unlock();
	return (Datum) 0;
}
