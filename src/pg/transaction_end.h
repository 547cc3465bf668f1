/*
 * transaction_end.h: the functions by which modules take part in the end of a transaction.
 *
 * To add one, define it in its module, declare it here, and call it in transaction_end.c, which says
 * what each function does and when it runs. All processes call all of them.
 */
#ifndef NODEDB_TRANSACTION_END_H
#define NODEDB_TRANSACTION_END_H

#include "compat.h"

#include "access/xact.h"
#include "utils/resowner.h"

/* For _PG_init(). */
extern void transaction_end_install(void);

extern void analyze_requests_at_xact(XactEvent event);
extern void applier_at_xact(XactEvent event);
extern void aside_list_at_xact(XactEvent event);
extern void bulk_applier_at_xact(XactEvent event);
extern void catalog_guard_at_xact(XactEvent event);
extern void consumers_at_xact(XactEvent event);
extern void database_cleanup_at_xact(XactEvent event);
extern void direct_heap_at_xact(XactEvent event);
extern void drain_exit_at_xact(XactEvent event);
extern void confined_at_xact(XactEvent event);
extern void conflicts_at_xact(XactEvent event);
extern void cron_at_xact(XactEvent event);
extern void gather_at_xact(XactEvent event);
extern void index_concurrent_at_xact(XactEvent event);
extern void index_unshared_at_xact(XactEvent event);
extern void largeobject_at_xact(XactEvent event);
extern void local_writers_at_xact(XactEvent event);
extern void locality_at_xact(XactEvent event);
extern void maintenance_locks_at_xact(XactEvent event);
extern void move_state_at_xact(XactEvent event);
extern void truncate_at_xact(XactEvent event);
extern void moves_at_xact(XactEvent event);
extern void notify_at_xact(XactEvent event);
extern void ordered_at_xact(XactEvent event);
extern void origins_at_xact(XactEvent event);
extern void parallel_applier_at_xact(XactEvent event);
extern void read_at_xact(XactEvent event);
extern void read_view_at_xact(XactEvent event);
extern void redo_at_xact(XactEvent event);
extern void remote_at_xact(XactEvent event);
extern void retry_at_xact(XactEvent event);
extern void rights_at_xact(XactEvent event);
extern void role_relay_at_xact(XactEvent event);
extern void advisory_at_xact(XactEvent event);
extern void sequence_direct_at_xact(XactEvent event);
extern void sequence_names_at_xact(XactEvent event);
extern void session_at_xact(XactEvent event);
extern void settings_at_xact(XactEvent event);
extern void shards_at_xact(XactEvent event);
extern void slots_at_xact(XactEvent event);
extern void slow_commits_at_xact(XactEvent event);
extern void staged_at_xact(XactEvent event);
extern void subscription_at_xact(XactEvent event);
extern void token_sweep_at_xact(XactEvent event);
extern void value_tokens_at_xact(XactEvent event);
extern void value_tokens_check_at_xact(XactEvent event);
extern void walsender_at_xact(XactEvent event);

extern void advisory_at_subxact(SubXactEvent event);
extern void branches_at_subxact(SubXactEvent event, SubTransactionId mine);
extern void conflicts_at_subxact(SubXactEvent event, SubTransactionId mine);
extern void direct_heap_at_subxact(SubXactEvent event);
extern void gather_at_subxact(SubXactEvent event, SubTransactionId mine);
extern void largeobject_at_subxact(SubXactEvent event);
extern void ordered_at_subxact(SubXactEvent event);
extern void read_snapshot_at_subxact(SubXactEvent event);
extern void read_view_at_subxact(SubXactEvent event, SubTransactionId mine);
extern void redo_at_subxact(SubXactEvent event);
extern void remote_at_subxact(SubXactEvent event);
extern void role_relay_at_subxact(SubXactEvent event, SubTransactionId mine,
								  SubTransactionId parent);
extern void session_at_subxact(SubXactEvent event, SubTransactionId mine);
extern void staged_at_subxact(SubXactEvent event);
extern void value_names_at_subxact(SubXactEvent event, SubTransactionId mine);

extern void throttle_at_resource_release(ResourceReleasePhase phase, bool is_commit,
										 bool is_top_level, void *arg);
extern void turnstile_at_resource_release(ResourceReleasePhase phase, bool is_commit,
										  bool is_top_level, void *arg);

#endif
