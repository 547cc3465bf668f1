/*
 * metrics.c: collects this node's metrics (metrics.h), and shows them as nodedb.metrics.
 */
#include "metrics.h"

#include "operate/copy/copy.h"
#include "state/member/serving.h"
#include "state/commit/throttle.h"
#include "views.h"

#include "fmgr.h"
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/tuplestore.h"

PG_FUNCTION_INFO_V1(nodedb_show_metrics);

static bool is_in_progress(const CopyProgress *copy)
{
	return copy->step != COPY_NONE && copy->step != COPY_FAILED && copy->ended == 0;
}

static void copy_metrics(MetricSink sink, void *arg)
{
	CopyProgress in;
	CopyProgress out;

	SpinLockAcquire(&copy_shared->lock);
	in = copy_shared->in;
	out = copy_shared->out;
	SpinLockRelease(&copy_shared->lock);
	sink(arg, "nodedb_copy_receiving", is_in_progress(&in),
		 "1 if this node is getting a copy of another node");
	sink(arg, "nodedb_copy_received_bytes", in.bytes,
		 "bytes received in the current or last attempt to get a copy");
	sink(arg, "nodedb_copy_expected_bytes", in.total,
		 "expected size of the copy that this node receives; 0 if unknown");
	sink(arg, "nodedb_copy_sending", is_in_progress(&out),
		 "1 if this node is sending a copy to another node");
	sink(arg, "nodedb_copy_sent_bytes", out.bytes,
		 "bytes sent of the current or last copy for another node");
}

static void flow_control_metrics(MetricSink sink, void *arg)
{
	ThrottleStatus status = throttle_status();

	sink(arg, "nodedb_throttled_by_node", status.waits_for,
		 "ID of the node for which this node throttles its commits; 0 if it does not");
	sink(arg, "nodedb_throttled_commits_total", status.commits,
		 "commits whose result was delayed so that other nodes could catch up");
	sink(arg, "nodedb_throttled_milliseconds_total", status.delay_us / 1000,
		 "total delay of throttled commits");
	sink(arg, "nodedb_catch_up_milliseconds", status.own_catch_up_ms,
		 "estimated time that this node needs to apply the committed entries");
}

void metrics_collect(MetricSink sink, void *arg)
{
	Serving serving = serving_check();

	sink(arg, "nodedb_ready", serving.ready, "1 if this node can serve clients");
	sink(arg, "nodedb_not_ready_reason", serving.reason,
		 "code of the reason why this node cannot serve clients; 0 if it can");
	activity_metrics(sink, arg);
	health_metrics(sink, arg);
	copy_metrics(sink, arg);
	flow_control_metrics(sink, arg);
	replica_metrics(sink, arg);
}

static void put_row(void *arg, const char *name, uint64 value, const char *help)
{
	ReturnSetInfo *rsinfo = arg;
	Datum values[3] = {CStringGetTextDatum(name), Int64GetDatum((int64) value),
					   CStringGetTextDatum(help)};
	bool nulls[3] = {false};

	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

Datum nodedb_show_metrics(PG_FUNCTION_ARGS)
{
	require_loaded();
	InitMaterializedSRF(fcinfo, 0);
	metrics_collect(put_row, fcinfo->resultinfo);
	return (Datum) 0;
}
