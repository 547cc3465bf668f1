/*
 * mutant.h: planted bugs, to show that the tests would see real ones.
 *
 * Without -DND_MUTANTS every MUTANT(NAME) is the constant false and costs nothing. With it, the bug named by nd_mutant is alive:
 *
 *     if (index > matched && !MUTANT(RAFT_ACK_UNMATCHED))
 *         ...
 *
 * Each line of ND_MUTANT_LIST names one mutant and the rule that it breaks. A module's mutants begin with its name.
 * The simulator's gate (test/sim/mutants.sh) runs each of them until a checker turns red.
 */
#ifndef ND_MUTANT_H
#define ND_MUTANT_H

#define ND_MUTANT_LIST(X) \
	X(LOCKS_CLIENT_IGNORES_GAP, "a lock client continues its session after a lost message") \
	X(LOCKS_LEADER_IGNORES_GAP, "the lock table continues a session after a lost message") \
	X(LOCKS_RECALL_OMITS_LOCKS, "a grant is returned without the locks that were taken under it") \
	X(LOCKS_RECALL_NOT_AWAITED, "a lock is granted before a conflicting grant is returned") \
	X(LOCKS_RETURN_WITHOUT_INDEX, "commits under a returned grant are not covered by later locks' indexes") \
	X(LOCKS_RELEASE_WITHOUT_INDEX, "a commit is not covered by the next holder's index") \
	X(LOCKS_NEW_LEADER_NO_INDEX, "a new leader's locks do not cover earlier terms' commits") \
	X(LOCKS_GRANT_DURING_RECOVERY, "a new leader grants locks before all nodes have listed theirs") \
	X(LOCKS_SILENT_NODE_KEEPS_LOCKS, "a node that has vanished keeps its locks") \
	X(LOCKS_ALL_ROWS_IGNORED, "a lock on all rows does not block requests for single rows") \
	X(LOCKS_BATCH_ANY_NODE, "owners of different nodes hold an exclusive lock together") \
	X(LOCKS_RELEASE_WAKES_NOBODY, "waiters are not served when a lock is released") \
	X(LOCKS_FILTER_OMITS_HOLDERS, "a grant covers keys that other nodes hold") \
	X(LOCKS_LEAVE_WITHOUT_INDEX, "a node unlocks a table before it has applied its owner's commit") \
	X(LOCKS_TABLE_ONE_REPORT, "a table lock is complete when one node has reported") \
	X(LOCKS_DEADLOCK_ONE_ROUND, "a cycle counts after a single collection of waits") \
	X(LOCKS_DEADLOCK_STALE_EDGES, "a lock table that has missed a release contributes to a cycle") \
	X(LOCKS_UPGRADE_WAITS_FOR_BATCH, "a holder that wants a stronger mode waits for those who wait for it in heap") \
	X(LOCKS_DEADLOCK_ALL_FAIL, "every overdue waiter of a cycle becomes a victim") \
	X(LOCKS_COARSE_CYCLE_FAILS, "a cycle that only a coarse lock causes gets a victim") \
	X(NODE_SEND_BEFORE_FLUSH, "votes and acknowledgements leave before the flush that they depend on") \
	X(NODE_DELIVER_UNDURABLE, "committed entries are delivered before they are durable here") \
	X(NODE_SKIP_REPLAYED_VERDICT, "entries that the tables already hold are not certified again after a restart") \
	X(NODE_NEW_ID, "a proposal is proposed again under another transaction id") \
	X(NODE_ANY_TERM, "a proposal that is restricted to one term is sent to a later leader") \
	X(NODE_TERM_LOST_EARLY, "a proposal that is restricted to one term fails while it can still commit") \
	X(NODE_LOSE_BUSY, "an entry that deliver() had no room for is not offered again") \
	X(NODE_READ_INDEX_ALONE, "a read in a partial cluster ignores decided transactions whose OUTCOME is not in the log yet") \
	X(NODE_VERDICT_LOST, "a proposal to a remote group that was made again does not get the verdict of its first copy") \
	X(NODE_READ_WITHOUT_ROUND, "a node answers reads with its own commit index") \
	X(NODE_SNAPSHOT_CHECKSUM, "a snapshot's chunk is taken whatever its checksum says") \
	X(NODE_SNAPSHOT_OFFSET, "a snapshot's chunk is taken whatever its offset") \
	X(NODE_SNAPSHOT_ROWS_BEHIND, "a snapshot is installed though the tables lack what it covers") \
	X(NODE_SNAPSHOT_OLD_MEMBERS, "the configuration before a snapshot stays in effect behind it") \
	X(NODE_SNAPSHOT_LOG_CUT, "the log is cut behind a snapshot that is under way") \
	X(NODE_SNAPSHOT_DELIVERS, "entries are delivered while the log is replaced by a snapshot's") \
	X(NODE_SEED_AHEAD, "a seed's checkpoint covers what the tables do not durably hold") \
	X(NODE_HOLD_NONE, "members cut the log that a copy of tables needs") \
	X(NODE_PLANT_UNSEEN, "a seed is planted next to tables that are not those that it belongs to") \
	X(NODE_PLANT_OVER, "a seed replaces a log that has its entry, and more that was acknowledged") \
	X(NODE_CHECKPOINT_ABOVE_TABLES, "a certifier checkpoint is stored before the tables durably hold what it covers") \
	X(NODE_ANSWER_TWICE, "a proposal that was certified still waits for its deadline") \
	X(NODE_TRUNCATE_NEEDED, "the log is cut above what the tables durably hold and the checkpoint covers") \
	X(NODE_TRUNCATE_CHUNKS, "the log is cut above chunks that a transaction still names") \
	X(NODE_CALL_RUNS_AGAIN, "a repeated request runs again instead of getting the remembered reply") \
	X(NODE_CALL_LATE_REQUEST, "a late copy of a request replaces a newer one from the same slot") \
	X(NODE_CALL_ANY_INCARNATION, "a node runs a request that its earlier incarnation may have run") \
	X(NODE_FLUSH_EACH, "every group's writes are flushed by themselves") \
	X(NODE_RELEASE_GATHER, "a flush that ends releases what the next one will cover") \
	X(NODE_LATE_NOT_SENT, "a proposal that left this node is called not sent at its deadline") \
	X(NODE_REMOVE_UNHEARD, "a voter is removed though those that stay are no majority without it") \
	X(NODE_CUT_ALONE, "a node cuts its log above voters that the cluster has not given up") \
	X(NODE_WITNESS_CUTS_LAST_COPY, "a witness truncates entries that no connected data node has") \
	X(NODE_WITNESS_HOLDS_BRIEFLY, "a witness stops retaining its log for a data node that is absent for long") \
	X(NODE_WITNESS_DISPUTES, "a witness counts in the vote on an entry that cannot be applied") \
	X(NODE_GIVE_UP_ALL, "a log is given up for voters that others were to be copied from") \
	X(NODE_REMOVE_WHOLE, "a voter that has everything is removed though those that stay wait for copies") \
	X(NODE_UNVOTE_WHOLE, "a voter that has everything loses its vote though those that keep theirs wait for copies") \
	X(NODE_REUSE_ID, "a node id is given twice") \
	X(NODE_LEAVE_META_FIRST, "a member leaves group 0 while data groups still count it") \
	X(NODE_PARTS_ALONE, "a part of a transaction over several groups is delivered without the others") \
	X(NODE_REMOTE_UNMADE, "a part in a data group whose rows are on other nodes is taken for one in a group that is not made yet") \
	X(NODE_READY_TOO_EARLY, "a loaded replica is ready before it is in step with the node's other groups") \
	X(NODE_SOURCE_DROPPED_EARLY, "a replica is dropped before its replacement is ready") \
	X(NODE_LOST_BY_LEADER_ALONE, "the leader of group 0 replaces a node that only it cannot reach") \
	X(NODE_DOWN_WHILE_CUT_OFF, "a node counts the others' downtime while it is cut off itself") \
	X(NODE_VOTER_ADDED_FIRST, "a move promotes its target before it demotes its source") \
	X(NODE_SOURCE_DEMOTED_EARLY, "a move takes its source's vote before its target is ready") \
	X(NODE_SWAP_ANY_VOTER, "a move takes the vote of a replica that stays") \
	X(NODE_LOST_KEEPS_VOTE, "a node that stays down keeps its vote in groups 0 and 1") \
	X(PLACEMENT_EVENS_OUT_ONE, "a replica moves between nodes whose loads differ by one") \
	X(PLACEMENT_LOAD_BEFORE_ZONES, "a move evens out the load at the expense of the zones") \
	X(PLACEMENT_IGNORES_PINS, "a replica that an administrator has moved is moved again") \
	X(PLACEMENT_ALL_AT_ONCE, "a node gets any number of automatic moves at a time") \
	X(NODE_OLD_PLACEMENT, "a leader follows a placement that is older than its group's configuration") \
	X(NODE_SPLIT_TARGET_MOVES, "a group that is being split off leaves its first nodes before it has its tables") \
	X(NODE_SPLIT_SOURCE_MOVES, "a group leaves its nodes while it is being split") \
	X(NODE_RECOVERY_NO_FENCE, "a node that does not know of a recovery is listened to") \
	X(NODE_RECOVERY_OLD_LOG, "an evicted node keeps its log and its rows of a recovered group") \
	X(NODE_RECOVERY_ANY_SURVIVOR, "a group is recovered from the first replica instead of the most advanced one") \
	X(NODE_RECOVERY_NO_OUTCOME, "a recovery does not finish the committed transactions whose MARKER it has") \
	X(NODE_SCHEMA_SKIPS_DETACHED, "a schema change is delivered without a detached group, which has older entries to apply") \
	X(NODE_READER_UNAWARE, "a replica that has not learned of the replication factor reads by its read index alone") \
	X(SNAPSHOTS_INDEX_ALONE, "a cluster snapshot consists of read indexes alone") \
	X(SNAPSHOTS_SEQUENCER_FIRST, "a cluster snapshot asks the sequencer before the data groups") \
	X(SNAPSHOTS_LEADERS_ONLY, "a cluster snapshot ignores the commit indexes of followers") \
	X(SNAPSHOTS_NO_QUORUM, "a cluster snapshot believes a leader without a majority") \
	X(SNAPSHOTS_IGNORES_OFFERS, "a cluster snapshot ignores what a leader has offered") \
	X(NODE_PARTS_UNMADE, "a part in a data group that is not made here yet is taken for one that this node has not got") \
	X(NODE_GROW_ALONE, "a group that is added begins on each node with that node as the only voter") \
	X(NODE_MARKER_CUT, "the log is cut above the marker of an outcome that the tables do not durably hold") \
	X(NODE_EPOCH_CUT, "the sequencer's log is cut above an epoch whose transactions are not finished") \
	X(NODE_VOTE_ONCE, "a vote that is lost is not said again") \
	X(NODE_SAY_FLOOD, "votes and acknowledgements that do not show are said again at one pace, however slow the sequencer's log is") \
	X(NODE_SILENT_FOREVER, "a group that does not vote is waited for") \
	X(NODE_RECALL_LATE, "a node takes part before others have said what they remember of it") \
	X(NODE_RECALL_FORGOTTEN, "what others told is forgotten at a restart") \
	X(NODE_DISPUTE_UNINFORMED, "a node that was away applies what was voided meanwhile, if it can") \
	X(NODE_DISPUTE_FORGOTTEN, "a node that restarts applies what it has said that it cannot") \
	X(NODE_DISPUTE_ELSEWHERE, "nodes that stand at different entries wait for each other") \
	X(DEPENDENCIES_NOT_INHERITED, "a transaction overtakes a conflicting one of its run that has to wait") \
	X(DEPENDENCIES_LAST_SHARER_ONLY, "a writer follows only the last holder of a shared key") \
	X(DEPENDENCIES_DROP_OPEN, "the keys of the oldest uncommitted transaction are forgotten") \
	X(DISPUTE_ONE_STRIKES, "an entry is voided when one node cannot apply it") \
	X(DISPUTE_VOTE_DISCARDS, "a vote voids an entry although all members run 0.7") \
	X(DISPUTE_MINORITY_DISCARDS, "an administrator can discard an entry that most nodes have applied") \
	X(DISPUTE_ANY_ORDER, "what a node said earlier counts when it comes later") \
	X(DISPUTE_SUCCESSORS_STAY, "what was built on a voided entry is applied") \
	X(RAFT_ACK_UNMATCHED, "a follower acknowledges what it stores, matched with this leader or not") \
	X(RAFT_ACK_BEFORE_DURABLE, "a follower acknowledges entries that are not durable yet") \
	X(RAFT_COUNT_OLD_TERMS, "a leader commits entries of old terms by counting") \
	X(RAFT_NO_NOOP, "a new leader appends no entry of its own term") \
	X(RAFT_COUNT_OWN_UNDURABLE, "a leader counts its own disk before its own flush") \
	X(RAFT_COUNT_LEARNERS, "a leader counts learners for a quorum") \
	X(RAFT_VOTE_TWICE, "a voter votes for two candidates of one term") \
	X(RAFT_VOTE_BEFORE_DURABLE, "messages leave before the term and vote that they depend on are durable") \
	X(RAFT_VOTE_OLD_LOG, "a voter votes for a candidate whose log is behind its own") \
	X(RAFT_OWN_VOTE_UNDURABLE, "a candidate counts its own vote before it is durable") \
	X(RAFT_NO_LOG_MATCHING, "a follower appends without comparing the term of the entry before") \
	X(RAFT_COMMIT_UNMATCHED, "a follower takes the leader's commit beyond what it matched") \
	X(RAFT_EARLY_CONFIG, "a leader changes the configuration before it has committed in its own term") \
	X(RAFT_TWO_CONFIGS, "a leader changes the configuration while another change is uncommitted") \
	X(RAFT_NO_JOINT, "several voters come and go in one step") \
	X(RAFT_JOINT_ONE_MAJORITY, "a joint configuration decides by the incoming majority alone") \
	X(RAFT_JOINT_LEFT_EARLY, "a joint configuration is left before it is committed") \
	X(RAFT_CONFIG_NOT_ROLLED_BACK, "a truncated configuration stays in effect") \
	X(RAFT_STALE_PERSISTED, "a storage completion counts for another entry at the same index") \
	X(RAFT_READ_WITHOUT_ROUND, "a leader answers reads without asking a quorum") \
	X(RAFT_READ_BEFORE_COMMIT, "a leader answers reads before it has committed in its own term") \
	X(RAFT_READ_OLD_ROUND, "a leader answers reads by a round that began before the request") \
	X(RAFT_READ_TRUST_ASKER, "a leader answers a follower's read at once though the two are no quorum") \
	X(RAFT_READ_ANY_ANSWER, "a follower takes whatever answer comes for the oldest of its reads") \
	X(RAFT_OFFER_UNDURABLE, "a leader offers entries before its own flush") \
	X(RAFT_OFFER_BEFORE_COMMIT, "a leader makes offers before it has committed in its own term") \
	X(RAFT_OFFER_NO_QUORUM, "a leader makes an offer to a follower with which it forms no quorum") \
	X(RAFT_OFFER_TAKEN_UNDURABLE, "a follower commits offered entries before its own flush") \
	X(RAFT_OFFER_OLD_TERM, "a follower keeps an offer in a later term") \
	X(RAFT_READ_IGNORES_OFFER, "a read index does not cover what followers may have committed") \
	X(RAFT_READ_UNCOMMITTED, "a read gets an index that the next leader may discard") \
	X(RAFT_LEASE_IGNORES_OFFER, "a lease holds while a follower may have committed more than the leader") \
	X(RAFT_COVERS_IGNORES_OFFER, "a leader reads without a round while a follower may have committed more") \
	X(RAFT_COVERS_DURING_TRANSFER, "a leader reads without a round after the last round of a transfer") \
	X(RAFT_HANDOVER_UNCONFIRMED, "a term counts as handed over without a last round") \
	X(LOCKS_REFUSE_IGNORES_OFFER, "NOWAIT fails because of a holder that has committed on a follower") \
	X(RAFT_LEASE_FORGOTTEN, "a voter that starts knows of no promise") \
	X(RAFT_LEASE_UNTOLD, "a vote does not tell what is left of the voter's promise") \
	X(RAFT_LEASE_FROM_ANSWER, "a lease counts from the answers to its question") \
	X(RAFT_LEASE_OLD_MEMBERS, "a lease outlives a change of the configuration") \
	X(NODE_LEASE_LATE, "others hear of a commit before those who read by the lease") \
	X(RAFT_LEASE_NOT_OWN, "a leader that asks for promises gives none itself") \
	X(HOST_CLOCK_STANDS, "a clock stands still while others run, and leases are given all the same") \
	X(RAFT_NO_PRIORITY, "a replica of high priority waits as long for its election as any other") \
	X(RAFT_CAMPAIGN_INSTALLING, "a replica stands for election while a snapshot comes in") \
	X(RAFT_CAMPAIGN_UNDURABLE, "a candidate names entries that are not durable on its disk") \
	X(RAFT_TRANSFER_SECOND_VOTE, "a voter votes a second time in a term for the target of a transfer") \
	X(RAFT_PREVOTE_DISTURBS, "a replica that hears its leader says yes to a pre-vote") \
	X(RAFT_NO_CHECK_QUORUM, "a leader that no quorum hears continues to lead") \
	X(RAFT_OLD_TERM_REPLY, "an acknowledgement of an older term counts in this one") \
	X(RAFT_SNAPSHOT_KEEPS_CONFIG, "a snapshot leaves the configuration as it was") \
	X(RAFT_INFLIGHT_UNBOUNDED, "a leader sends on whatever is in flight") \
	X(RAFT_APPEND_UNBOUNDED, "one APPEND carries everything that a peer lacks") \
	X(RAFT_UNCOMMITTED_UNBOUNDED, "a leader takes proposals however much is uncommitted") \
	X(NODE_GRANT_UNTOLD, "nobody is told that its turn in the queue of reservations has come") \
	X(CERTIFIER_BASE_OFF_BY_ONE, "a change at base + 1 is taken for seen") \
	X(CERTIFIER_KEY_SHARE_MISSED, "FOR KEY SHARE and an update of the key do not conflict") \
	X(CERTIFIER_RESERVATION_IGNORED, "keys reserved by another id do not abort") \
	X(CERTIFIER_READS_IGNORED, "what a serializable transaction read is not judged") \
	X(CERTIFIER_READ_BASE, "reads are judged from the base on, not from the snapshot on") \
	X(CERTIFIER_READ_OLD, "a read base below the window is judged") \
	X(CERTIFIER_ORDER_WRITERS_FIRST, "a leader appends those first whose changes most of the others have read") \
	X(CERTIFIER_ORDER_MOVES_OTHERS, "a leader moves transactions past a RESERVE or CANCEL") \
	X(CERTIFIER_LOST_TO_RESERVED, "who wants what others have reserved is told that it is lost") \
	X(CERTIFIER_LOST_READ_BASE, "who read what was changed before its snapshot is told that it is lost") \
	X(CERTIFIER_EVICT_NEWER, "evicting an entry takes newer records of its keys along") \
	X(CERTIFIER_OLD_BASE, "a base just below the window is judged") \
	X(CERTIFIER_DUPLICATE_MISSED, "a second copy of a transaction gets a verdict of its own") \
	X(CERTIFIER_FENCE_IGNORED, "an entry of a process that is gone is judged as if it lived") \
	X(CERTIFIER_TOMBSTONE_IGNORED, "a transaction commits after its cancel") \
	X(CERTIFIER_SAVE_FORGETS, "a checkpoint leaves reservations out") \
	X(CERTIFIER_MARKER_TWICE, "a marker that comes again counts again") \
	X(CERTIFIER_MARKER_GAP, "a marker counts though one before it is missing") \
	X(CERTIFIER_MARKER_NOT_RESERVED, "what an open marker owns does not abort others") \
	X(CERTIFIER_MARKER_READS, "what a part read is free between its marker and its outcome") \
	X(CERTIFIER_OUTCOME_ANY_ORDER, "an outcome counts though one that was decided before it is missing") \
	X(CERTIFIER_FENCE_FREES_MARKER, "a fence frees what an open marker owns") \
	X(CERTIFIER_CANCEL_FREES_MARKER, "a cancel frees what an open marker owns, and its id is a tombstone") \
	X(CERTIFIER_SAVE_NO_MARKERS, "a checkpoint leaves open markers out") \
	X(CERTIFIER_SAVE_NO_QUEUE, "a checkpoint leaves out who waits for keys") \
	X(CERTIFIER_QUEUE_OVERTAKES, "who comes later gets keys that another transaction waits for") \
	X(CERTIFIER_QUEUE_EARLY, "who waits for keys gets them while others own them") \
	X(CERTIFIER_QUEUE_LOST, "a fence leaves those of earlier lives in the line") \
	X(CERTIFIER_QUEUE_MARKER_PASSES, "a marker gets keys that another transaction waits for") \
	X(CERTIFIER_QUEUE_HOLDS_OWNER, "an owner that asks for more is held up by those who came after it") \
	X(CERTIFIER_QUEUE_GAIN_UNSEEN, "who waits does not wait for what an earlier owner got meanwhile") \
	X(CERTIFIER_QUEUE_STAYS, "who asks again keeps its old place in the line, too") \
	X(CERTIFIER_AGE_OF_RESERVE, "the age of a reservation that had to wait counts from its RESERVE") \
	X(CERTIFIER_AGE_IGNORED, "a reservation does not end by its age") \
	X(CERTIFIER_LOCKS_IGNORED, "what was made under advisory locks commits after they were lost") \
	X(CERTIFIER_LOCKS_LEAVE_MARKER, "the locks of a session that has ended are free though a marker made under them is open") \
	X(RELAY_NO_TOMBSTONE, "a marker that follows the outcome that aborted it can still pass") \
	X(RELAY_STALE_VOTE, "a yes vote counts although its transaction may have been decided and forgotten since") \
	X(RELAY_MARKER_ABANDONED, "a marker that an earlier leader of the sequencer has relayed gets no decision") \
	X(RELAY_OUTCOME_ONCE, "an outcome that was lost is not sent again") \
	X(RELAY_COMMIT_FORGOTTEN, "the late copy of a committed request is reported as aborted") \
	X(RELAY_ABORT_UNPROVEN, "the abort of a late copy is reported although the groups may have forgotten a commit") \
	X(RELAY_MIRROR_STALE, "a node without the sequencer's log uses its copy of the state without bringing it up to date") \
	X(SEQ_ANY_EPOCH, "an epoch that was made of an old state counts") \
	X(SEQ_TIME_BACK, "a new leader's epoch has an earlier time than the last one") \
	X(SEQ_REQUEST_TWICE, "a copy of a request gets a position of its own") \
	X(SEQ_COMMIT_EARLY, "the first yes decides") \
	X(SEQ_ABORT_LATE, "an abort entry undoes what was decided") \
	X(SEQ_FORGET_EARLY, "a transaction is forgotten when one of its groups has its outcome") \
	X(SEQ_VOTE_EARLY, "a group votes yes before its marker is certified") \
	X(SEQ_OUTCOME_UNORDERED, "outcomes are appended though one decided before is missing") \
	X(PROGRESS_SICK_NODE_LEADS, "a node with a slow disk or a stalled applier keeps its leaderships") \
	X(PROGRESS_IGNORES_PEER_BACKLOG, "a peer counts as ahead although it has the same trouble") \
	X(PROGRESS_RETURNS_AT_ONCE, "a sick node is ready again at its first progress") \
	X(DETOUR_NEVER_TAKEN, "no third node is tried when a link fails") \
	X(FLOW_WAITS_FOR_SLOWEST, "commits are throttled for the slowest voter instead of the best one") \
	X(FLOW_WAITS_FOR_STUCK, "commits stay throttled for a voter that applies nothing") \
	X(FLOW_KEEPS_BACKLOG, "the pace equals the voter's rate, so its backlog never shrinks") \
	X(FLOW_DISTANCE_IS_BACKLOG, "the round trip to a voter counts as its backlog") \
	X(STORE_CUT_DAMAGE, "recovery cuts at a bad checksum, whatever stands behind it") \
	X(STORE_ACK_BEFORE_SYNC, "a flush is called durable before its fdatasync has finished") \
	X(SURVEY_SILENT_IS_EMPTY, "a peer that does not answer counts as having no cluster") \
	X(SURVEY_ANY_LIST, "a server creates a cluster although a peer has another list") \
	X(SURVEY_ANY_PEER_CREATES, "a server that is not the first of the list creates a cluster") \
	X(SURVEY_ONE_ROUND, "one round of answers is enough to create a cluster") \
	X(SURVEY_IGNORES_RESTART, "a peer may restart between the two rounds that create a cluster") \
	X(STORE_FORGET_SUFFIX, "a truncated suffix comes back at recovery") \
	X(STORE_DROP_HARD_STATE, "hard states are not written again at the beginning of a segment") \
	X(STORE_STALE_RECORDS, "old bytes of a recycled segment are taken for new ones") \
	X(STORE_RETRY_SYNC, "a failed fsync is tried again") \
	X(STORE_RECYCLE_LIVE, "a segment goes though live entries stand in it") \
	X(STORE_FREE_EARLY, "a segment goes before the record that freed it is durable") \
	X(STORE_SUCCESSOR_UNDURABLE, "a segment goes before its successor's small state is durable") \
	X(STORE_NAME_FIRST, "a segment file gets its name before its header is durable") \
	X(STORE_STATE_NOT_REWRITTEN, "a segment begins without the small state of the groups") \
	X(STORE_NO_BEGIN, "a start does not end the log behind the torn flush") \
	X(STORE_BODY_UNCHECKED, "recovery takes a batch whose body never reached the disk") \
	X(STORE_NO_SETTLE, "recovery does not make durable what it could only read") \
	X(STORE_ANY_NODE, "files of another node or cluster are taken for one's own") \
	X(STORE_READ_UNVERIFIED, "a record is served without a look at its checksum") \
	X(STORE_SCRUB_NO_SUM, "the scrub looks at headers only") \
	X(STORE_SCRUB_STOPS, "the scrub takes what it cannot read for the end of a segment") \
	X(STORE_SCRUB_SHRUGS, "the scrub tells of damage where live entries stand, and continues")

enum
{
	MUTANT_NONE = 0,
#define ND_MUTANT_ENUM(name, rule) MUTANT_##name,
	ND_MUTANT_LIST(ND_MUTANT_ENUM)
#undef ND_MUTANT_ENUM
	MUTANT_COUNT
};

#ifdef ND_MUTANTS
#define MUTANT(name) (nd_mutant == MUTANT_##name)
#else
#define MUTANT(name) 0
#endif

extern int	nd_mutant;		/* the one that is alive; MUTANT_NONE at start */

const char *nd_mutant_name(int mutant);		/* NULL out of range */
const char *nd_mutant_rule(int mutant);		/* NULL out of range */
int			nd_mutant_by_name(const char *name);	/* MUTANT_NONE when there is none */

#endif
