/*
 * callbacks.c: wraps the callbacks of an output plugin (callbacks.h).
 *
 * Invariant: a transaction holds positions only while a callback runs, because PostgreSQL needs its
 * LSNs to remove its spill files, also after an error.
 */
#include "callbacks.h"

#include "entries.h"

#include "replication/slot.h"

static OutputPluginCallbacks plugin; /* the original ones */
static bool hides_empty;
static bool has_begun; /* the plugin knows of the current transaction */

static void begin_or_commit(LogicalDecodingContext *ctx, ReorderBufferTXN *txn, bool commits)
{
	XLogRecPtr final_lsn = txn->final_lsn;
	XLogRecPtr end_lsn = txn->end_lsn;

	txn->final_lsn = entries_commit();
	txn->end_lsn = entries_end_of_commit();
	PG_TRY();
	{
		if (commits)
			plugin.commit_cb(ctx, txn, txn->final_lsn);
		else
			plugin.begin_cb(ctx, txn);
	}
	PG_FINALLY();
	{
		txn->final_lsn = final_lsn;
		txn->end_lsn = end_lsn;
	}
	PG_END_TRY();
	has_begun = !commits;
}

static void on_begin(LogicalDecodingContext *ctx, ReorderBufferTXN *txn)
{
	has_begun = false;
	if (!hides_empty)
		begin_or_commit(ctx, txn, false);
}

static void on_commit(LogicalDecodingContext *ctx, ReorderBufferTXN *txn, XLogRecPtr lsn)
{
	if (has_begun)
		begin_or_commit(ctx, txn, true);
}

/* Returns the position of the change with this LSN. */
static XLogRecPtr prepare_change(LogicalDecodingContext *ctx, ReorderBufferTXN *txn, XLogRecPtr lsn)
{
	if (!has_begun)
		begin_or_commit(ctx, txn, false);
	entries_note_change();
	return entries_next_position(lsn);
}

static void on_change(LogicalDecodingContext *ctx, ReorderBufferTXN *txn, Relation rel,
					  ReorderBufferChange *change)
{
	ReorderBufferChange shown = *change;

	shown.lsn = prepare_change(ctx, txn, change->lsn);
	plugin.change_cb(ctx, txn, rel, &shown);
}

static void on_truncate(LogicalDecodingContext *ctx, ReorderBufferTXN *txn, int count,
						Relation rels[], ReorderBufferChange *change)
{
	ReorderBufferChange shown = *change;

	shown.lsn = prepare_change(ctx, txn, change->lsn);
	plugin.truncate_cb(ctx, txn, count, rels, &shown);
}

/* Only transactional messages get here (entries.c). */
static void on_message(LogicalDecodingContext *ctx, ReorderBufferTXN *txn, XLogRecPtr lsn,
					   bool is_transactional, const char *prefix, Size size, const char *message)
{
	plugin.message_cb(ctx, txn, prepare_change(ctx, txn, lsn), is_transactional, prefix, size,
					  message);
}

void callbacks_wrap(LogicalDecodingContext *ctx, bool is_sql)
{
	if (ctx->fast_forward || ctx->callbacks.begin_cb == on_begin)
		return;
	/* A walsender rewrites the messages of pgoutput instead, also those of running transactions. */
	if (!is_sql && strcmp(NameStr(ctx->slot->data.plugin), "pgoutput") == 0)
		return;
	plugin = ctx->callbacks;
	hides_empty = is_sql;
	ctx->callbacks.begin_cb = on_begin;
	ctx->callbacks.commit_cb = on_commit;
	ctx->callbacks.change_cb = on_change;
	if (plugin.truncate_cb != NULL)
		ctx->callbacks.truncate_cb = on_truncate;
	if (plugin.message_cb != NULL)
		ctx->callbacks.message_cb = on_message;
}
