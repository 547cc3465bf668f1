/*
 * transaction_end.c: calls the modules at the end of a transaction or subtransaction, in order.
 *
 * PostgreSQL goes through the list once before a commit, when an error still aborts the transaction,
 * and once when the transaction has ended. Each module picks its events, and returns at once if it
 * has nothing to do.
 *
 * Invariants:
 * 1. Whatever can refuse a commit or add to its write set precedes session_at_xact(), which proposes
 *    the transaction. That includes the callbacks of libraries that are loaded after nodedb, because
 *    PostgreSQL calls the newest callback first. Those of earlier libraries cannot add to it.
 * 2. Whatever the next transaction in log order must see is published before the turnstile moves,
 *    which happens in an applier's row or in session_at_xact().
 * 3. Only session/foreign.c registers another callback, because it must precede that of a foreign
 *    data wrapper, which can be registered at any time.
 * 4. No function before session_at_xact() keeps a lock that an earlier ticket may need.
 * 5. An exiting process commits only node-local changes, such as the drop of its temporary tables,
 *    and calls no module for that. A FATAL error skips PG_FINALLY, so their state may be that of the
 *    interrupted command. For the same reason, they see neither the drops (hooks.c) nor the
 *    invalidations (util/relcache_callbacks.c).
 */
#include "transaction_end.h"

#include "capture/writeset.h"
#include "scale/keys/keys.h"
#include "util/process_mode.h"

#include "storage/ipc.h"

/* Invariant 5. */
static bool is_commit_at_exit(XactEvent event)
{
	if (!proc_exit_inprogress || (event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_COMMIT))
		return false;
	if (event == XACT_EVENT_PRE_COMMIT && writeset_has_ops())
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot change replicated tables while the process exits")));
	return true;
}

static void at_xact(XactEvent event, void *arg)
{
	if (is_commit_at_exit(event))
		return;
	if (proc_exit_inprogress)
		apply_mode_at_exit();

	/* These are first, because they run other transactions when a worker starts (jobs/standby.c). */
	cron_at_xact(event);		 /* lets only the runner start pg_cron's jobs */
	subscription_at_xact(event); /* records a subscription's progress and catalog changes */

	/* These only act when the transaction has ended, and do not depend on each other. */
	token_sweep_at_xact(event); /* starts a sweep after enough drops */
	slots_at_xact(event);		/* has the slot sync worker started for a new slot */
	consumers_at_xact(event);	/* confirms or restores the changes that were read from a slot */
	aside_list_at_xact(event);	/* announces indexes that were set aside */
	locality_at_xact(event);	/* ends a move's claim on table locks */
	settings_at_xact(event);	/* has changed settings written to the files */

	/* Capturing rows runs the code of types and indexes, which may choose stand-in OIDs. */
	origins_at_xact(event);			   /* records the progress of the session's origin */
	direct_heap_at_xact(event);		   /* captures changes that bypassed the access method */
	claims_at_xact(event);			   /* has the new values of global keys certified */
	conflicts_at_xact(event);		   /* refuses a remote duplicate that was never reported */
	value_tokens_check_at_xact(event); /* refuses stand-in OIDs that have become ambiguous */

	/* A process is at most one kind of applier. Each moves the turnstile after its commit. */
	applier_at_xact(event);
	bulk_applier_at_xact(event);
	parallel_applier_at_xact(event);

	walsender_at_xact(event);		  /* learns at login whether the database is replicated */
	retry_at_xact(event);			  /* discards a cancel request that came too late */
	catalog_guard_at_xact(event);	  /* refuses direct changes of catalogs */
	largeobject_at_xact(event);		  /* refuses changes of large objects that were not captured */
	truncate_at_xact(event);		  /* decides whether the other nodes prepare a TRUNCATE */
	moves_at_xact(event);			  /* checks a schema change against tables that are moving */
	move_state_at_xact(event);		  /* publishes a data group's new phase */
	drain_exit_at_xact(event);		  /* notes that the session is between two transactions */
	role_relay_at_xact(event);		  /* commits changes of roles through the home database */
	database_cleanup_at_xact(event);  /* starts the worker that drops hidden databases */
	confined_at_xact(event);		  /* adds the keys of the names that were created */
	gather_at_xact(event);			  /* drops the remote rows that a schema change has gathered */
	index_concurrent_at_xact(event);  /* has a concurrent index build started */
	index_unshared_at_xact(event);	  /* keeps the leftover of a failed build invalid */
	shards_at_xact(event);			  /* lets the shard builder continue */
	notify_at_xact(event);			  /* completes UNLISTEN */
	advisory_at_xact(event);		  /* refuses advisory locks that C code has taken */
	sequence_direct_at_xact(event);	  /* refuses values that C code drew from a local sequence */
	ordered_at_xact(event);			  /* returns unused values of ordered sequences */
	sequence_names_at_xact(event);	  /* makes the holder forget names that have changed */
	staged_at_xact(event);			  /* publishes the transaction's sequence leases */
	maintenance_locks_at_xact(event); /* keeps the table lock of VACUUM FULL across a commit */

	/* This proposes the transaction and waits for its turn. After the commit, it ends the turn. */
	session_at_xact(event);

	value_tokens_at_xact(event);	 /* records the chosen stand-in OIDs, during the turn */
	read_view_at_xact(event);		 /* forgets the transaction's read views */
	read_at_xact(event);			 /* forgets what an aborted transaction has waited for */
	local_writers_at_xact(event);	 /* records a change of node-local tables, during the turn */
	redo_at_xact(event);			 /* forgets the requests that could have been repeated */
	remote_at_xact(event);			 /* releases the branches on other nodes */
	rights_at_xact(event);			 /* forgets the table owner that the process worked for */
	analyze_requests_at_xact(event); /* asks other nodes to repeat ANALYZE, after the turn */
	slow_commits_at_xact(event);	 /* is last, because it times all steps of the commit */
}

/* Each module keeps what a committed subtransaction did, and forgets what an aborted one did. */
static void at_subxact(SubXactEvent event, SubTransactionId mine, SubTransactionId parent,
					   void *arg)
{
	if (proc_exit_inprogress)
		apply_mode_at_exit();
	value_names_at_subxact(event, mine);		/* names of objects in written values */
	direct_heap_at_subxact(event);				/* counts of captured rows */
	claims_at_subxact(event, mine);				/* new values of global keys */
	conflicts_at_subxact(event, mine);			/* possible duplicates in remote tables */
	largeobject_at_subxact(event);				/* counts of captured large object rows */
	role_relay_at_subxact(event, mine, parent); /* commands on roles */
	gather_at_subxact(event, mine);				/* gathered tables */
	branches_at_subxact(event, mine);			/* commands that were sent to branches */
	advisory_at_subxact(event);					/* advisory locks */
	ordered_at_subxact(event);					/* batches of sequence values */
	staged_at_subxact(event);					/* sequence leases */
	session_at_subxact(event, mine);			/* the write set and the cluster locks */
	read_snapshot_at_subxact(event);			/* the level of the active snapshot */
	read_view_at_subxact(event, mine);			/* read views */
	redo_at_subxact(event);						/* requests that can be repeated */
	remote_at_subxact(event);					/* the branches' savepoints */
}

void transaction_end_install(void)
{
	RegisterXactCallback(at_xact, NULL);
	RegisterSubXactCallback(at_subxact, NULL);
	/* This lets later transactions begin while an applier still deletes files. */
	RegisterResourceReleaseCallback(turnstile_at_resource_release, NULL);
	/* This delays the commit's result, so it must run after the locks have been released. */
	RegisterResourceReleaseCallback(throttle_at_resource_release, NULL);
}
