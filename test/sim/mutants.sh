#!/bin/bash
# mutants.sh: the mutation gate: each planted bug (src/core/base/mutant.h) must be caught by a checker of the simulator, or by a named test.
#
#   mutants.sh [quick] [--seeds A..B] [--write] [NAME...]
#
# quick     only the mutants of QUICK, which fall within a few seeds; what `make test` runs
# --write   put the table into test/sim/README.md, between its two marks; without names or quick only
#
# As many at a time as there are cores. A crash counts as caught, because the bug was seen. Mutants that the simulator cannot meet, or too
# seldom, are ELSEWHERE: NAME=program [arguments] below build/mut/test, which must fail with the bug and pass without.
# Each run may use SECONDS_EACH seconds of CPU time, so the machine's load does not change the result. A test that reaches the limit only with the bug
# has caught it. A simulation that reaches the limit is undecided, because it may just need more time for its seeds.
# Last line: "N passed, M failed"; exit 1 when a mutant survives or is undecided.
set -u
cd "$(dirname "$0")/../.."
SIM=${SIM:-build/mut/sim}
TESTS=build/mut/test
SEEDS=${SEEDS:-1..600}
LOCK_SEEDS=${LOCK_SEEDS:-1000000..1000199}		# for LOCKS_*: only seeds from 1000000 on run the lock service
CALL_SEEDS=${CALL_SEEDS:-4000000..4000199}		# for NODE_CALL_*
LASTING_SEEDS=${LASTING_SEEDS:-5000000..5000199}	# for PROGRESS_* and DETOUR_*
SECONDS_EACH=${SECONDS_EACH:-240}
SUBSET_SEEDS=${SUBSET_SEEDS:-2000000..2000199}
ON_SUBSETS=" NODE_REMOTE_UNMADE NODE_READY_TOO_EARLY NODE_SOURCE_DROPPED_EARLY NODE_READ_INDEX_ALONE SNAPSHOTS_INDEX_ALONE SNAPSHOTS_SEQUENCER_FIRST SNAPSHOTS_LEADERS_ONLY "
HEALING_SEEDS=${HEALING_SEEDS:-2900000..2900199}	# for PLACEMENT_* and these:
ON_HEALING=" NODE_LOST_BY_LEADER_ALONE NODE_DOWN_WHILE_CUT_OFF NODE_VOTER_ADDED_FIRST NODE_SOURCE_DEMOTED_EARLY NODE_SWAP_ANY_VOTER NODE_LOST_KEEPS_VOTE "
QUICK="PROGRESS_SICK_NODE_LEADS DETOUR_NEVER_TAKEN NODE_CALL_RUNS_AGAIN LOCKS_RECALL_OMITS_LOCKS LOCKS_RELEASE_WITHOUT_INDEX LOCKS_NEW_LEADER_NO_INDEX LOCKS_LEAVE_WITHOUT_INDEX LOCKS_COARSE_CYCLE_FAILS LOCKS_DEADLOCK_ONE_ROUND NODE_SEND_BEFORE_FLUSH NODE_SKIP_REPLAYED_VERDICT NODE_NEW_ID NODE_LOSE_BUSY NODE_READ_WITHOUT_ROUND RAFT_ACK_UNMATCHED RAFT_ACK_BEFORE_DURABLE RAFT_COUNT_OLD_TERMS RAFT_NO_NOOP RAFT_VOTE_BEFORE_DURABLE RAFT_VOTE_OLD_LOG RAFT_EARLY_CONFIG RAFT_TWO_CONFIGS RAFT_JOINT_LEFT_EARLY RAFT_READ_WITHOUT_ROUND CERTIFIER_BASE_OFF_BY_ONE CERTIFIER_RESERVATION_IGNORED CERTIFIER_DUPLICATE_MISSED CERTIFIER_READS_IGNORED CERTIFIER_QUEUE_HOLDS_OWNER NODE_PARTS_ALONE SEQ_COMMIT_EARLY STORE_DROP_HARD_STATE STORE_RETRY_SYNC"
declare -A ELSEWHERE=(
	[LOCKS_GRANT_DURING_RECOVERY]="unit/test_locks"
	[LOCKS_DEADLOCK_ONE_ROUND]="unit/test_locks_deadlock"
	[LOCKS_DEADLOCK_STALE_EDGES]="unit/test_locks_deadlock"
	[FLOW_WAITS_FOR_SLOWEST]="unit/test_flow"
	[FLOW_WAITS_FOR_STUCK]="unit/test_flow"
	[FLOW_KEEPS_BACKLOG]="unit/test_flow"
	[FLOW_DISTANCE_IS_BACKLOG]="unit/test_flow"
	[NODE_SNAPSHOT_CHECKSUM]="unit/test_node_snapshot"
	[NODE_SNAPSHOT_OFFSET]="unit/test_node_snapshot"
	[NODE_SNAPSHOT_ROWS_BEHIND]="unit/test_node_snapshot"
	[NODE_SNAPSHOT_OLD_MEMBERS]="unit/test_node_snapshot"
	[NODE_SNAPSHOT_LOG_CUT]="unit/test_node_snapshot"
	[NODE_SNAPSHOT_DELIVERS]="unit/test_node_snapshot"
	[NODE_TRUNCATE_CHUNKS]="unit/test_node_snapshot"
	[SNAPSHOTS_NO_QUORUM]="unit/test_node_cluster_snapshots"
	[SNAPSHOTS_IGNORES_OFFERS]="unit/test_node_cluster_snapshots"
	[NODE_READER_UNAWARE]="unit/test_node_routes"
	[NODE_SCHEMA_SKIPS_DETACHED]="unit/test_node_replicas"
	[NODE_SPLIT_TARGET_MOVES]="unit/test_node_replicas"
	[NODE_SPLIT_SOURCE_MOVES]="unit/test_node_replicas"
	[NODE_RECOVERY_NO_FENCE]="unit/test_node_recovery"
	[NODE_RECOVERY_OLD_LOG]="unit/test_node_recovery"
	[NODE_RECOVERY_ANY_SURVIVOR]="unit/test_node_recovery"
	[NODE_RECOVERY_NO_OUTCOME]="unit/test_node_recovery"
	[NODE_VERDICT_LOST]="unit/test_node_routes"
	[NODE_ANY_TERM]="unit/test_node_term"
	[NODE_TERM_LOST_EARLY]="unit/test_node_term"
	[NODE_FLUSH_EACH]="unit/test_node_groups"
	[NODE_REMOVE_UNHEARD]="unit/test_node_member"
	[NODE_CUT_ALONE]="unit/test_node_seed"
	[NODE_WITNESS_CUTS_LAST_COPY]="unit/test_node_witness"
	[NODE_WITNESS_HOLDS_BRIEFLY]="unit/test_node_witness"
	[NODE_WITNESS_DISPUTES]="unit/test_node_witness"
	[NODE_GIVE_UP_ALL]="unit/test_node_seed"
	[NODE_REMOVE_WHOLE]="unit/test_node_seed"
	[NODE_UNVOTE_WHOLE]="unit/test_node_seed"
	[NODE_REUSE_ID]="unit/test_node_member"
	[NODE_OLD_PLACEMENT]="unit/test_node_replicas"
	[NODE_PARTS_UNMADE]="unit/test_node_grow"
	[NODE_VOTE_ONCE]="unit/test_node_several"
	[RELAY_ABORT_UNPROVEN]="unit/test_node_routes"
	[RELAY_MIRROR_STALE]="unit/test_node_routes"
	[RELAY_STALE_VOTE]="unit/test_node_relay"
	[RELAY_NO_TOMBSTONE]="unit/test_node_relay"
	[RELAY_MARKER_ABANDONED]="unit/test_node_relay"
	[RELAY_OUTCOME_ONCE]="unit/test_node_relay"
	[RELAY_COMMIT_FORGOTTEN]="unit/test_node_relay"
	[NODE_SAY_FLOOD]="unit/test_node_several"
	[NODE_SILENT_FOREVER]="unit/test_node_several"
	[NODE_DISPUTE_UNINFORMED]="unit/test_node_dispute"
	[NODE_DISPUTE_FORGOTTEN]="unit/test_node_dispute"
	[NODE_DISPUTE_ELSEWHERE]="unit/test_node_dispute"
	[DEPENDENCIES_NOT_INHERITED]="unit/test_dependencies"
	[DEPENDENCIES_LAST_SHARER_ONLY]="unit/test_dependencies"
	[DEPENDENCIES_DROP_OPEN]="unit/test_dependencies"
	[DISPUTE_ONE_STRIKES]="unit/test_dispute"
	[DISPUTE_VOTE_DISCARDS]="unit/test_node_dispute"
	[DISPUTE_MINORITY_DISCARDS]="unit/test_dispute"
	[DISPUTE_ANY_ORDER]="unit/test_dispute"
	[DISPUTE_SUCCESSORS_STAY]="unit/test_dispute"
	[RAFT_COMMIT_UNMATCHED]="unit/test_raft_traps"
	[RAFT_STALE_PERSISTED]="unit/test_raft_traps"
	[RAFT_READ_TRUST_ASKER]="trace/trace test/trace/frugal_reads_five.txt"
	[RAFT_READ_ANY_ANSWER]="trace/trace test/trace/read_former_life.txt"
	[RAFT_OFFER_BEFORE_COMMIT]="unit/test_raft_rounds"
	[RAFT_OFFER_TAKEN_UNDURABLE]="unit/test_raft_rounds"
	[RAFT_OFFER_OLD_TERM]="unit/test_raft_rounds"
	[RAFT_READ_UNCOMMITTED]="unit/test_raft_rounds"
	[RAFT_COVERS_DURING_TRANSFER]="unit/test_raft_rounds"
	[RAFT_HANDOVER_UNCONFIRMED]="unit/test_raft_rounds"
	[LOCKS_REFUSE_IGNORES_OFFER]="unit/test_locks"
	[RAFT_LEASE_FORGOTTEN]="unit/test_raft_lease"
	[RAFT_LEASE_FROM_ANSWER]="unit/test_raft_lease"
	[RAFT_LEASE_OLD_MEMBERS]="unit/test_raft_lease"
	[RAFT_LEASE_NOT_OWN]="unit/test_raft_lease"
	[RAFT_NO_PRIORITY]="trace/trace test/trace/priority.txt"
	[RAFT_CAMPAIGN_INSTALLING]="unit/test_node_snapshot"
	[RAFT_CAMPAIGN_UNDURABLE]="trace/trace test/trace/campaign_undurable.txt"
	[RAFT_TRANSFER_SECOND_VOTE]="unit/test_raft"
	[RAFT_PREVOTE_DISTURBS]="unit/test_raft"
	[RAFT_NO_CHECK_QUORUM]="unit/test_raft"
	[RAFT_OLD_TERM_REPLY]="trace/trace test/trace/old_term_reply.txt"
	[RAFT_SNAPSHOT_KEEPS_CONFIG]="unit/test_node_snapshot"
	[CERTIFIER_FENCE_IGNORED]="unit/test_certifier"
	[CERTIFIER_OLD_BASE]="unit/test_certifier"
	[CERTIFIER_READ_OLD]="unit/test_certifier"
	[CERTIFIER_LOST_TO_RESERVED]="unit/test_certifier"
	[CERTIFIER_ORDER_WRITERS_FIRST]="unit/test_certifier_order"
	[CERTIFIER_ORDER_MOVES_OTHERS]="unit/test_certifier_order"
	[CERTIFIER_MARKER_GAP]="unit/test_seq_world"
	[CERTIFIER_OUTCOME_ANY_ORDER]="unit/test_seq_world"
	[CERTIFIER_QUEUE_GAIN_UNSEEN]="unit/test_certifier_queue"
	[CERTIFIER_LOCKS_IGNORED]="unit/test_certifier_advisory"
	[CERTIFIER_LOCKS_LEAVE_MARKER]="unit/test_certifier_advisory"
	[SEQ_ANY_EPOCH]="unit/test_seq_world"
	[SEQ_TIME_BACK]="unit/test_seq_world"
	[STORE_FORGET_SUFFIX]="unit/test_store"
	[STORE_STALE_RECORDS]="unit/test_store_faults"
	[STORE_FREE_EARLY]="unit/test_store_random"
	[STORE_SUCCESSOR_UNDURABLE]="unit/test_store_random"
	[STORE_NO_SETTLE]="unit/test_store_faults"
	[STORE_ANY_NODE]="unit/test_store_faults"
	[STORE_SCRUB_STOPS]="unit/test_store_scrub"
	[STORE_SCRUB_SHRUGS]="unit/test_store_scrub"
)

# ---- one mutant: called by this script itself ----

LIMIT_CODE=$((128 + $(kill -l XCPU)))
LIMIT_TEXT="reached the limit of $SECONDS_EACH CPU seconds"

limited() {
	(ulimit -S -c 0 -t "$SECONDS_EACH"; exec "$@")
}

if [ "${1:-}" = --one ]; then
	name=$2
	if [ -n "${ELSEWHERE[$name]:-}" ]; then
		read -r -a command <<< "$TESTS/${ELSEWHERE[$name]}"
		limited "${command[@]}" > /dev/null 2>&1
		case $? in
			0) ;;
			"$LIMIT_CODE") echo "$name | - | $LIMIT_TEXT without the bug: ${ELSEWHERE[$name]}"; exit ;;
			*) echo "$name | - | fails without the bug: ${ELSEWHERE[$name]}"; exit ;;
		esac
		MUTANT=$name limited "${command[@]}" > /dev/null 2>&1
		case $? in
			0) echo "$name | - | **survives** ${ELSEWHERE[$name]}" ;;
			"$LIMIT_CODE") echo "$name | test | ${ELSEWHERE[$name]##*/} $LIMIT_TEXT" ;;
			*) echo "$name | test | ${ELSEWHERE[$name]##*/}" ;;
		esac
		exit
	fi
	[ "${name#LOCKS_}" = "$name" ] || SEEDS=$LOCK_SEEDS
	[[ $name != NODE_CALL_* ]] || SEEDS=$CALL_SEEDS
	[[ $name != PROGRESS_* && $name != DETOUR_* ]] || SEEDS=$LASTING_SEEDS
	[[ $ON_SUBSETS != *" $name "* ]] || SEEDS=$SUBSET_SEEDS
	[[ $ON_HEALING != *" $name "* && $name != PLACEMENT_* ]] || SEEDS=$HEALING_SEEDS
	runs=(--seeds "$SEEDS")
	[[ $name != SURVEY_* ]] || runs=(--assembly)
	output=$(limited "$SIM" --mutant "$name" "${runs[@]}" 2>&1)
	code=$?
	caught=$(printf '%s\n' "$output" | sed -n 's/^caught by \(.*\) after \([0-9]*\) seeds$/\2 | \1/p')
	if [ -n "$caught" ]; then
		echo "$name | $caught"
	elif [ $code -eq "$LIMIT_CODE" ]; then
		echo "$name | - | **undecided**: $LIMIT_TEXT in seeds $SEEDS"
	elif [ $code -gt 1 ]; then
		echo "$name | ? | crash"
	else
		echo "$name | - | **survives** seeds $SEEDS"
	fi
	exit
fi

# ---- all ----

write=
names=
while [ $# -gt 0 ]; do
	case $1 in
		quick | --quick) names="$QUICK" ;;
		--seeds) SEEDS=$2; LOCK_SEEDS=$2; SUBSET_SEEDS=$2; HEALING_SEEDS=$2; LASTING_SEEDS=$2; shift ;;
		--write) write=1 ;;
		*) names="$names $1" ;;
	esac
	shift
done
export LASTING_SEEDS SEEDS LOCK_SEEDS SUBSET_SEEDS HEALING_SEEDS SECONDS_EACH SIM
all=$($SIM --list-mutants) || exit 2
names=${names:-$all}
table=$(mktemp)
trap 'rm -f "$table"' EXIT
printf '%s\n' $names | xargs -P "$(nproc)" -n 1 test/sim/mutants.sh --one | tee "$table"

if [ -n "$write" ]; then
	ordered=$(for name in $all; do grep "^$name |" "$table"; done)
	awk -v table="$ordered" '
		/<!-- mutants end -->/ { skip = 0 }
		!skip { print }
		/<!-- mutants begin -->/ {
			skip = 1
			print "| mutant | seeds to catch | checker or test |"
			print "|---|---|---|"
			n = split(table, lines, "\n")
			for (i = 1; i <= n; i++)
				print "| " lines[i] " |"
		}' test/sim/README.md > test/sim/README.md.new && mv test/sim/README.md.new test/sim/README.md
fi
expected=$(printf '%s\n' $names | wc -l)
failed=$((expected - $(grep -vc -e '| - |' "$table")))
echo "$((expected - failed)) passed, $failed failed"
[ "$failed" -eq 0 ]
