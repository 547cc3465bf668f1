/*
 * voided_parts.c: skips one voided part of a ticket whose other parts are applied (voided_parts.h).
 *
 * Invariants:
 * 1. The skip is recorded in the home database's ledger, because another database can be dropped.
 * 2. The record commits with the ticket or before it. A record without the ticket is harmless,
 *    because the decision is final and this node will never apply the part.
 */
#include "voided_parts.h"

#include "state/member/databases.h"
#include "ddl/ddl_internal.h"
#include "ddl/schema_keys.h"
#include "ddl/truncate.h"
#include "state/commit/ledger.h"
#include "lost_changes.h"
#include "placement.h"
#include "util/process_mode.h"
#include "state/commit/voided.h"

typedef struct SkippedPart
{
	DisputePart part;
	uint32 honoured;
} SkippedPart;

static void record_in_ledger(void *arg)
{
	const SkippedPart *skipped = arg;

	if (!ledger_has_passed(skipped->part.group, skipped->part.index))
		ledger_insert_passed_part(skipped->part.group, skipped->part.index, skipped->honoured);
}

bool voided_parts_is_schema_change(const NodedbPart *part, const EntryHeader *header)
{
	uint64 global_key;

	if (part->group != PLACEMENT_DEFAULT || header->kind != ENTRY_MARKER)
		return false;
	if (truncate_was_prepared(header))
		return true;
	global_key = ddl_global_key();
	for (uint32 i = 0; i < header->n_keys; i++)
		if (entry_key(header, i).hash == global_key &&
			schema_keys_is_global_mode(entry_key(header, i).mode))
			return true;
	return false;
}

void voided_parts_skip(const NodedbPart *part, const EntryHeader *header)
{
	SkippedPart skipped = {.part = {part->group, part->index}};

	/* An earlier ticket that is still open could be a voided one (voided.h, invariant 3). */
	if (!apply_alone)
		apply_ask_alone();
	skipped.honoured = voided_begin_skipping();
	lost_changes_before_skip(pg_atomic_read_u64(&nodedb_shared->turn));
	if (databases_current_is_home())
		record_in_ledger(&skipped);
	else
		databases_run(databases_home_oid(), record_in_ledger, &skipped, sizeof(skipped));
	voided_pass_part(skipped.part, skipped.honoured);
	/* Nothing is half applied if this part has no changes, or has all of them. */
	if ((header->body_len > 0 || header->n_chunks > 0) &&
		!voided_parts_is_schema_change(part, header))
		voided_report_part(header->txn, part->group);
}
