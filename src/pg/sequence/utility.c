/*
 * utility.c: commands that make, change, restart, rename or drop sequences.
 *
 * Stands inside the hook of src/pg/ddl, which has reserved and recorded the command before it runs. What changes in nodedb.sequences is a row
 * change of the same transaction, so it reaches the other nodes with the command, and is undone with it.
 *
 * Invariants:
 * 1. Nothing is done on replicas (the rows travel by themselves), nor with nodedb.replicate_ddl off: an object that is made by hand on
 *    every node, one after the other, must not set back the others.
 * 2. What the object access hook notes is worked off when the innermost command around it has done its work, which is before any trigger that follows
 *    that work. A command that fails takes its notes with it.
 */
#include "sequence_internal.h"

#include "hooks.h"
#include "shmem.h"
#include "util/process_mode.h"

#include "access/parallel.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_database.h"
#include "catalog/pg_namespace.h"
#include "commands/event_trigger.h"
#include "commands/tablecmds.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "tcop/cmdtag.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

typedef enum NoteKind
{
	NOTE_DROPPED,
	NOTE_ALTERED,				/* a sequence: is its name another one? */
	NOTE_SCHEMA_ALTERED,
	NOTE_TRUNCATED				/* a table, RESTART IDENTITY */
} NoteKind;

typedef struct Note
{
	NoteKind	kind;
	Oid			oid;
	char		schema[NAMEDATALEN];
	char		name[NAMEDATALEN];
} Note;

/* Of the innermost command. */
static List *notes = NIL;		/* in TopTransactionContext */
static bool noting = false;
static bool restarting = false;
static Node *unfinished = NULL;	/* the statement, until finish() has seen it */

/* ---- what commands touch ---- */

static void
note(NoteKind kind, Oid oid, const char *schema, const char *name)
{
	MemoryContext old;
	Note	   *n;
	ListCell   *lc;

	foreach(lc, notes)
		if (((Note *) lfirst(lc))->kind == kind && ((Note *) lfirst(lc))->oid == oid)
			return;
	old = MemoryContextSwitchTo(TopTransactionContext);
	n = palloc0(sizeof(Note));
	n->kind = kind;
	n->oid = oid;
	strlcpy(n->schema, schema, NAMEDATALEN);
	strlcpy(n->name, name, NAMEDATALEN);
	notes = lappend(notes, n);
	MemoryContextSwitchTo(old);
}

static void
note_sequence(NoteKind kind, Oid oid)
{
	SequenceInfo *info = info_get(oid);

	/* The catalog's change is not visible yet: these are the names so far. */
	if (info == NULL || get_rel_persistence(oid) != RELPERSISTENCE_PERMANENT)
		return;
	names_note(oid, info->schema, info->name);
	if (noting && info->replicated)
		note(kind, oid, info->schema, info->name);
}

static void
note_schema(Oid oid)
{
	char	   *name = get_namespace_name(oid);

	if (name == NULL)
		return;
	names_note(oid, name, "");
	if (noting)
		note(NOTE_SCHEMA_ALTERED, oid, name, "");
}

void
sequence_object_access(ObjectAccessType access, Oid class, Oid object, int sub, void *arg)
{
	if (nodedb_shared == NULL || sub != 0)
		return;
	if (access == OAT_DROP && class == RelationRelationId && get_rel_relkind(object) == RELKIND_SEQUENCE)
	{
		note_sequence(NOTE_DROPPED, object);
		/* Also on replicas: another sequence may get this oid one day. */
		table_drop(object);
	}
	else if (access == OAT_DROP && class == DatabaseRelationId)
	{
		table_drop_database(object);
		holder_forget_all(object, NULL);
	}
	else if (access == OAT_POST_ALTER && class == RelationRelationId && get_rel_relkind(object) == RELKIND_SEQUENCE)
		note_sequence(NOTE_ALTERED, object);
	else if (access == OAT_POST_ALTER && class == NamespaceRelationId)
		note_schema(object);
	else if (access == OAT_TRUNCATE && noting && restarting)
		note(NOTE_TRUNCATED, object, "", "");
}

/* ---- what follows ---- */

/* The cluster's sequence stands where the command has put the local one. */
static void
place_where_local(const SequenceInfo *info)
{
	int64		value;
	bool		called;

	row_local_position(info, &value, &called);
	row_place(info, value, called);
}

static void
finish_truncated(Oid table)
{
	ListCell   *lc;

	foreach(lc, getOwnedSequences(table))
	{
		SequenceInfo *info = info_get(lfirst_oid(lc));

		if (info != NULL && info->replicated)
			place_where_local(info);
	}
}

static void
finish_note(const Note *n)
{
	SequenceInfo *info;
	char	   *schema;

	switch (n->kind)
	{
		case NOTE_DROPPED:
			row_delete(n->schema, n->name);
			break;
		case NOTE_ALTERED:
			info = info_get(n->oid);
			if (info == NULL || (strcmp(info->schema, n->schema) == 0 && strcmp(info->name, n->name) == 0))
				break;
			if (ordered_applies(info))
				ordered_reclaim(n->oid, n->schema, n->name);
			row_rename(n->schema, n->name, info->schema, info->name);
			break;
		case NOTE_SCHEMA_ALTERED:
			schema = get_namespace_name(n->oid);
			if (schema != NULL && strcmp(schema, n->schema) != 0)
				row_rename_schema(n->schema, schema);
			break;
		case NOTE_TRUNCATED:
			finish_truncated(n->oid);
			break;
	}
}

static bool
has_option(List *options, const char *name, bool other_than)
{
	ListCell   *lc;

	foreach(lc, options)
		if ((strcmp(lfirst_node(DefElem, lc)->defname, name) == 0) != other_than)
			return true;
	return false;
}

static SequenceInfo *
replicated(RangeVar *name)
{
	Oid			sequence = RangeVarGetRelid(name, NoLock, true);
	SequenceInfo *info = OidIsValid(sequence) ? info_get(sequence) : NULL;

	return info != NULL && info->replicated ? info : NULL;
}

static void
finish_create(CreateSeqStmt *stmt)
{
	SequenceInfo *info = replicated(stmt->sequence);

	/* Only ALTER TABLE names an owner. Its OWNED BY follows after it has filled the new column. */
	if (info != NULL)
		info->awaits_column = OidIsValid(stmt->ownerId);
	/* Whose the sequence of a column is, is not known yet: nextval() would refuse. */
	if (info != NULL && !stmt->for_identity)
		row_check_cycle(info);
}

static bool
changes_bounds(const AlterSeqStmt *stmt)
{
	return !has_option(stmt->options, "restart", false) &&
		(has_option(stmt->options, "minvalue", false) || has_option(stmt->options, "maxvalue", false) || has_option(stmt->options, "as", false));
}

/*
 * An ordered sequence continues from its last value. PostgreSQL checks new bounds against the local sequence, which may not have followed the row
 * yet.
 */
static void
prepare_alter(AlterSeqStmt *stmt)
{
	Oid			sequence;
	SequenceInfo *info;
	SequencePosition position;

	if (!noting || !has_option(stmt->options, "owned_by", true) || has_option(stmt->options, "restart", false))
		return;
	info = replicated(stmt->sequence);
	if (info == NULL || !(ordered_applies(info) || changes_bounds(stmt)))
		return;
	sequence = RangeVarGetRelidExtended(stmt->sequence, ShareRowExclusiveLock, RVR_MISSING_OK, RangeVarCallbackOwnsRelation, NULL);
	if (sequence != info->oid || info_get(sequence) == NULL)
		return;
	if (ordered_applies(info))
		ordered_reclaim(sequence, info->schema, info->name);
	if (changes_bounds(stmt) && row_position(info->schema, info->name, &position, NULL) && position.last >= info->min && position.last <= info->max)
		row_set_local(sequence, position);
}

static void
finish_alter(AlterSeqStmt *stmt)
{
	SequenceInfo *info = replicated(stmt->sequence);

	if (info != NULL)
		info->awaits_column = false;
	if (info == NULL || !has_option(stmt->options, "owned_by", true))
		return;
	if (has_option(stmt->options, "cycle", false))
		row_check_cycle(info);
	if (!noting)
		return;
	if (has_option(stmt->options, "restart", false))
		place_where_local(info);
	else
		row_new_generation(info);
}

static void
finish(void)
{
	Node	   *stmt = unfinished;
	List	   *noted = notes;
	ListCell   *lc;

	unfinished = NULL;
	notes = NIL;
	if (noted != NIL || IsA(stmt, AlterSeqStmt) || IsA(stmt, CreateSeqStmt))
		CommandCounterIncrement();
	foreach(lc, noted)
		finish_note(lfirst(lc));
	if (IsA(stmt, CreateSeqStmt))
		finish_create((CreateSeqStmt *) stmt);
	else if (IsA(stmt, AlterSeqStmt))
		finish_alter((AlterSeqStmt *) stmt);
	else if (IsA(stmt, DiscardStmt) && (((DiscardStmt *) stmt)->target == DISCARD_ALL || ((DiscardStmt *) stmt)->target == DISCARD_SEQUENCES))
	{
		info_forget_drawn();
		draw_forget_last();
	}
}

void
sequence_was_used_alone(Oid sequence)
{
	SequenceInfo *info = info_get(sequence);

	if (info != NULL && info->replicated)
		(void) row_adopt(info);
}

/* ---- triggers that may draw from a sequence which the command has just changed ---- */

bool
sequence_wants_call(Oid function)
{
	return unfinished != NULL && (notes != NIL || IsA(unfinished, AlterSeqStmt)) &&
		(get_func_rettype(function) == EVENT_TRIGGEROID || (restarting && get_func_rettype(function) == TRIGGEROID));
}

static bool
follows_work_of_command(FunctionCallInfo fcinfo)
{
	const TriggerData *trigger = (TriggerData *) fcinfo->context;
	const EventTriggerData *event = (EventTriggerData *) fcinfo->context;

	if (CALLED_AS_TRIGGER(fcinfo))
		return TRIGGER_FIRED_BY_TRUNCATE(trigger->tg_event) && TRIGGER_FIRED_AFTER(trigger->tg_event);
	return CALLED_AS_EVENT_TRIGGER(fcinfo) && (strcmp(event->event, "sql_drop") == 0 || strcmp(event->event, "ddl_command_end") == 0);
}

Datum
sequence_wrap_call(WatchedCall *call)
{
	if (unfinished != NULL && follows_work_of_command(call->fcinfo) && sequence_wants_call(call->function))
		finish();
	return function_calls_continue(call);
}

/* ---- the hook ---- */

static void
run(UtilityCall *call)
{
	Node	   *stmt = call->pstmt->utilityStmt;
	uint64		processed;

	if (IsA(stmt, CopyStmt) && copy_with_leases(call->pstmt, call->source, call->env, &processed))
	{
		if (call->qc)
			SetQueryCompletion(call->qc, CMDTAG_COPY, processed);
		return;
	}
	utility_next(call);
}

static bool
is_concerned(Node *stmt)
{
	return !IsA(stmt, TransactionStmt) && !IsAbortedTransactionBlockState() && !IsParallelWorker() && IsNormalProcessingMode() &&
		(sequences_active() || (sequence_was_replicated && !apply_active && (IsA(stmt, CopyStmt) || IsA(stmt, DiscardStmt))));
}

/* Run it, with what it touches noted down and worked off. */
static void
run_noted(UtilityCall *call)
{
	PlannedStmt *pstmt = call->pstmt;
	List	   *outer_notes = notes;
	bool		outer_noting = noting;
	bool		outer_restarting = restarting;
	Node	   *outer_unfinished = unfinished;

	notes = NIL;
	unfinished = pstmt->utilityStmt;
	noting = nodedb_replicate_ddl && pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING && OidIsValid(row_table());
	restarting = IsA(pstmt->utilityStmt, TruncateStmt) && ((TruncateStmt *) pstmt->utilityStmt)->restart_seqs;
	ordered_enter_statement();
	PG_TRY();
	{
		if (IsA(pstmt->utilityStmt, AlterSeqStmt))
			prepare_alter((AlterSeqStmt *) pstmt->utilityStmt);
		if (IsA(pstmt->utilityStmt, RenameStmt) && ((RenameStmt *) pstmt->utilityStmt)->renameType == OBJECT_SCHEMA)
			info_note_schema_rename();
		run(call);
		/* CALL and DO may have ended the transaction; commands that concern sequences do not. */
		if (IsTransactionState() && unfinished != NULL)
			finish();
	}
	PG_FINALLY();
	{
		notes = outer_notes;
		noting = outer_noting;
		restarting = outer_restarting;
		unfinished = outer_unfinished;
		ordered_leave_statement();
	}
	PG_END_TRY();
	ordered_statement_done();
}

/*
 * The origin has checked the new bounds. This node's local sequence may stand elsewhere, because it follows the row with a delay, so RESTART makes
 * PostgreSQL skip that check. The local sequence then returns to its position, as far as the bounds allow.
 */
static void
replay_new_bounds(UtilityCall *call)
{
	PlannedStmt *copy = copyObject(call->pstmt);
	AlterSeqStmt *stmt = (AlterSeqStmt *) copy->utilityStmt;
	SequenceInfo *info = replicated(stmt->sequence);
	SequencePosition position;

	if (info != NULL)
	{
		row_local_position(info, &position.last, &position.called);
		stmt->options = lappend(stmt->options, makeDefElem("restart", NULL, -1));
	}
	call->pstmt = copy;
	call->read_only_tree = false;
	utility_next(call);
	CommandCounterIncrement();
	if (info == NULL || info_get(info->oid) == NULL)
		return;
	position.last = Max(info->min, Min(info->max, position.last));
	row_set_local(info->oid, position);
}

void
sequence_utility(UtilityCall *call)
{
	if (is_concerned(call->pstmt->utilityStmt))
		run_noted(call);
	else if (apply_active && IsA(call->pstmt->utilityStmt, AlterSeqStmt) && changes_bounds((AlterSeqStmt *) call->pstmt->utilityStmt))
		replay_new_bounds(call);
	else
		utility_next(call);
}
