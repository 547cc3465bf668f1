/*
 * prometheus.c: formats the metrics (prometheus.h).
 *
 * The unlabeled metrics come from metrics_collect(), like the rows of nodedb.metrics. The series of
 * groups and members have the names, labels and values that contrib/prometheus/queries.yaml
 * derives from nodedb.groups and nodedb.health. test/t/163_http.py compares them.
 *
 * Invariants:
 * 1. The names of members are the only labels that an administrator has chosen. No series contains
 *    an address, an error message, or the name of a database object or role.
 * 2. A value that is unknown is left out.
 */
#include "prometheus.h"

#include <math.h>

#include "admin/metrics.h"
#include "state/commit/commit_latency.h"
#include "state/replica/replica_status.h"
#include "state/member/serving.h"
#include "shmem.h"

#include "lib/stringinfo.h"
#include "mb/pg_wchar.h"

#define US_PER_SECOND 1e6
#define COLUMNS_MAX 16

/* The series of a group or a member. Every row of one kind has the same columns. */
typedef struct Column
{
	const char *name; /* NULL after the last column */
	double value;	  /* NAN: unknown */
	const char *help;
} Column;

typedef struct Row
{
	const char *labels;
	Column columns[COLUMNS_MAX];
} Row;

static void put_header(StringInfo out, const char *name, const char *type, const char *help)
{
	appendStringInfo(out, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, type);
}

static const char *type_of(const char *name)
{
	const char *last_word = strrchr(name, '_');

	return last_word != NULL && strcmp(last_word, "_total") == 0 ? "counter" : "gauge";
}

static void put_metric(void *out, const char *name, uint64 value, const char *help)
{
	put_header(out, name, type_of(name), help);
	appendStringInfo(out, "%s " INT64_FORMAT "\n", name, (int64) value);
}

/* The format requires the samples of one metric to be adjacent. */
static void put_rows(StringInfo out, const Row *rows, uint32 count)
{
	for (int k = 0; count > 0 && k < COLUMNS_MAX && rows[0].columns[k].name != NULL; k++)
	{
		const Column *column = &rows[0].columns[k];

		put_header(out, column->name, type_of(column->name), column->help);
		for (uint32 i = 0; i < count; i++)
			if (!isnan(rows[i].columns[k].value))
				appendStringInfo(out, "%s{%s} %.15g\n", column->name, rows[i].labels,
								 rows[i].columns[k].value);
	}
}

/* ---- groups ---- */

static Row group_row(NdGroupId group, const char *kind, const NodeGroupStatus *status,
					 uint64 applied)
{
	const RaftStatus *raft = &status->raft;
	uint32 state = pg_atomic_read_u32(&nodedb_shared->member_state);
	bool running = state == MEMBER_RUNNING || state == MEMBER_WITNESS;

	return (Row){psprintf("group_id=\"%d\",kind=\"%s\"", (int32) group, kind),
				 {
					 {"nodedb_group_has_leader", raft->leader != 0,
					  "1 if this node knows the group's leader"},
					 {"nodedb_group_leads", raft->state == RAFT_LEADER,
					  "1 if this node is the group's leader"},
					 {"nodedb_group_ok",
					  running && serving_check().reason != SERVING_NOT_APPLYING &&
						  status->frozen == NULL && status->alarm == NULL,
					  "0 if this node does not apply the group or the group has raised an alarm; "
					  "see nodedb.status()"},
					 {"nodedb_group_term", (double) raft->term,
					  "Raft term, which increases with each election"},
					 {"nodedb_group_commit_index", (double) raft->commit,
					  "entries that a majority has stored"},
					 {"nodedb_group_lag", (double) (raft->commit - Min(applied, raft->commit)),
					  "committed entries not yet applied on this node"},
				 }};
}

static NodeGroupStatus copy_status(const NodeGroupStatus *shared)
{
	NodeGroupStatus status;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	status = *shared;
	LWLockRelease(nodedb_shared->status_lock);
	return status;
}

static void put_groups(StringInfo out)
{
	uint32 groups = pg_atomic_read_u32(&nodedb_shared->n_groups);
	Row *rows = palloc(sizeof(Row) * (groups + 1));
	uint32 count = 0;
	NodeGroupStatus status;

	for (NdGroupId group = 0; group < groups; group++)
	{
		if (!replica_status_has_log(group))
			continue;
		status = copy_status(&nodedb_groups[group].status);
		rows[count++] = group_row(group, group == ND_GROUP_META ? "metadata" : "data", &status,
								  nodedb_watermark(group));
	}
	if (nodedb_shared->has_sequencer)
	{
		status = copy_status(&nodedb_shared->sequencer);
		rows[count++] = group_row(ND_GROUP_SEQUENCER, "sequencer", &status, status.delivered);
	}
	put_rows(out, rows, count);
}

/* ---- members ---- */

/* One invalid label would make Prometheus reject all metrics, and it accepts only UTF-8. */
static char *name_label(const char *name)
{
	bool is_utf8 = pg_verify_mbstr(PG_UTF8, name, (int) strlen(name), true);
	StringInfoData label;

	initStringInfo(&label);
	appendStringInfoString(&label, "name=\"");
	for (const char *c = name; *c != '\0'; c++)
	{
		if (*c == '\n')
			appendStringInfoString(&label, "\\n");
		else if (*c == '\\' || *c == '"')
			appendStringInfo(&label, "\\%c", *c);
		else if (!is_utf8 && IS_HIGHBIT_SET(*c))
			appendStringInfo(&label, "%%%02X", (unsigned char) *c);
		else
			appendStringInfoChar(&label, *c);
	}
	appendStringInfoChar(&label, '"');
	return label.data;
}

static double value_if(bool known, double value)
{
	return known ? value : NAN;
}

static Row member_row(const NodeMember *member, const NodedbMemberHealth *health, bool connected)
{
	const MemberHealth *seen = &health->seen;
	bool reported = connected && seen->known;
	bool timed = reported && seen->latency_us != 0;

	return (Row){
		name_label(member->name),
		{
			{"nodedb_member_connected", connected, "1 if this node is connected to the member"},
			{"nodedb_member_flapping", connected && seen->flaps && member->drained == 0,
			 "1 if the connection was lost three times within five minutes"},
			{"nodedb_member_drained", member->drained > 0 || member->leaving,
			 "1 if an administrator has drained the member, or is removing it"},
			{"nodedb_member_may_stop", health->may_stop && serving_doubt_about_members() == NULL,
			 "1 if the cluster stays available without the member"},
			{"nodedb_member_leads", value_if(reported, seen->said.leads),
			 "groups that the member leads"},
			{"nodedb_member_clients", value_if(reported, seen->said.clients),
			 "sessions on the member; on a drained node, the sessions that must still end"},
			{"nodedb_member_lag", value_if(reported, (double) seen->said.lag),
			 "committed changes that the member has not yet applied"},
			{"nodedb_member_latency_seconds", value_if(timed, seen->latency_us / US_PER_SECOND),
			 "round-trip time to the member"},
			{"nodedb_member_clock_difference_seconds",
			 value_if(timed, (double) seen->clock_us / US_PER_SECOND),
			 "the member's clock minus this node's clock"},
			{"nodedb_member_disk_latency_seconds",
			 value_if(reported, seen->said.disk_us / US_PER_SECOND),
			 "time that the member takes to flush its log"},
			{"nodedb_member_connections_lost_total", (double) seen->lost,
			 "connections to the member lost since this node started"},
		}};
}

static void put_members(StringInfo out)
{
	const NodedbShared *s = nodedb_shared;
	Row *rows = palloc(sizeof(Row) * RAFT_MEMBERS_MAX);
	uint32 count;

	LWLockAcquire(s->status_lock, LW_SHARED);
	count = s->n_members;
	for (uint32 i = 0; i < count; i++)
		rows[i] = member_row(&s->members[i], &s->member_health[i], s->member_connected[i]);
	LWLockRelease(s->status_lock);
	put_rows(out, rows, count);
}

/* ---- commit latency ---- */

/* `label` is NULL or has the form name="value". */
static void put_histogram(StringInfo out, const char *name, const char *label, LatencyPhase phase)
{
	LatencyHistogram histogram = commit_latency_read(phase);
	const char *prefix = label != NULL ? psprintf("%s,", label) : "";
	const char *labels = label != NULL ? psprintf("{%s}", label) : "";
	uint64 count = 0;

	for (int i = 0; i <= LATENCY_BOUNDS; i++)
	{
		const char *bound =
			i < LATENCY_BOUNDS
				? psprintf("%g", (double) commit_latency_bounds_us[i] / US_PER_SECOND)
				: "+Inf";

		count += histogram.counts[i];
		appendStringInfo(out, "%s_bucket{%sle=\"%s\"} " UINT64_FORMAT "\n", name, prefix, bound,
						 count);
	}
	appendStringInfo(out, "%s_sum%s %.6f\n", name, labels,
					 (double) histogram.sum_us / US_PER_SECOND);
	appendStringInfo(out, "%s_count%s " UINT64_FORMAT "\n", name, labels, count);
}

static void put_commit_latency(StringInfo out)
{
	const char *whole = "nodedb_commit_duration_seconds";
	const char *phases = "nodedb_commit_phase_duration_seconds";

	put_header(out, whole, "histogram",
			   "time from the proposal of a transaction to its commit on this node");
	put_histogram(out, whole, NULL, LATENCY_TOTAL);
	put_header(out, phases, "histogram",
			   "time that commits spend on replication (log), waiting for earlier transactions "
			   "(turn) and in PostgreSQL (local)");
	put_histogram(out, phases, "phase=\"log\"", LATENCY_LOG);
	put_histogram(out, phases, "phase=\"turn\"", LATENCY_TURN);
	put_histogram(out, phases, "phase=\"local\"", LATENCY_LOCAL);
}

char *prometheus_text(void)
{
	StringInfoData out;

	initStringInfo(&out);
	metrics_collect(put_metric, &out);
	put_groups(&out);
	put_members(&out);
	put_commit_latency(&out);
	return out.data;
}
