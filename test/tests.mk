# tests.mk: the rules for tests, benchmarks and lint. The top-level Makefile includes this file.
#
# The tests compile the core again in several flavors: build/san (sanitizers), build/mut (planted
# bugs), build/exp (a small Raft core for test/explore), build/fuzz (clang) and build/cov (coverage).

TEST_GOALS := check test test-wide test-release test-pg test-clients test-apps test-packages test-containers test-assert test-long \
	test-majors test-build workload history sim sim-scale sim-capacity mutants explore explore-mutants spin fuzz fuzz-merge coverage \
	bench bench-all bench-galera bench-report bench-account bench-arrays bench-copies bench-locks \
	bench-contention bench-adoption bench-hot bench-large bench-migrations bench-rebalance bench-remote bench-scale bench-several bench-sick bench-core format lint
.PHONY: help-tests $(TEST_GOALS)
# Build for the PostgreSQL that the tests run on, whichever pg_config is on the PATH.
$(TEST_GOALS): export PG := $(TEST_PG)

help-tests: help-build
	@echo "make test              install the test dependencies and nodedb, then run lint and the quick tests"
	@echo "                       ONLY='unit trace' selects parts: lint unit corpus transport trace explore"
	@echo "                       sim mutants pg isolation cluster upgrade suites newer"
	@echo "                       T=store selects the tests with that text in their name"
	@echo "make test-wide         the other short tests; CI runs them after make test"
	@echo "make test-release      every test, resumably (many hours); STEPS='long spin' or STEPS=--status"
	@echo "make check             test the core, without a server"
	@echo "make test-long         make test and test-wide with the slow tests, a short test-assert and test-majors (hours)"
	@echo "make test-majors       the cluster tests on PostgreSQL 16, 17 and 18; MAJORS=17 selects"
	@echo "make test-assert       cluster tests with assertions and sanitizers; T='010 030' selects some"
	@echo "make test-pg           PostgreSQL's regression and isolation suites, compared with heap tables"
	@echo "make test-clients      client drivers with node failures; CLIENTS='jdbc node' selects some"
	@echo "make test-apps         real applications through HAProxy; APPS='gitea redmine' selects some"
	@echo "make test-packages     install the package, a clone and a tarball on fresh systems (needs root)"
	@echo "make test-containers   build and run the container image, and check the Helm chart (needs root)"
	@echo "make workload          random transactions with kills; SECONDS (60), SEED, GROUPS"
	@echo "make history           check histories over eight data groups with faults; SECONDS (60), SEED"
	@echo "make sim               simulate clusters for SIM_SECONDS (60); SEEDS=a..b, or SEED=n with a trace"
	@echo "make sim-scale         simulate 50 nodes and 256 groups, and count their messages"
	@echo "make sim-capacity      messages per transaction and node for 3 to 50 nodes, as JSON; SIM_NODES"
	@echo "make mutants           check that every planted bug is caught"
	@echo "make explore           all interleavings of a small Raft group; EXPLORE_SECONDS (120), BOUND"
	@echo "make explore-mutants   check which planted Raft bugs the explorer finds"
	@echo "make spin              check the Spin models of the commit path and the sequencer"
	@echo "make fuzz              run each fuzz target for FUZZ_SECONDS (30)"
	@echo "make fuzz-merge        add the useful inputs that it found to test/fuzz/corpus"
	@echo "make coverage          line and branch coverage of the core, in build/coverage"
	@echo "make lint              run the checks of test/lint; make format runs clang-format on FILES"
	@echo "make bench             compare with synchronous streaming replication on the main workloads"
	@echo "make bench-all         all workloads, also compared with MariaDB Galera and one server"
	@echo "make bench-galera      the main workloads, also compared with MariaDB Galera"
	@echo "make bench-report      put the last results in docs/performance.md and test/bench/README.md"
	@echo "make bench-account     CPU time, wake-ups and system calls of a commit and of a strong read"
	@echo "make bench-arrays      slices and loads of an array, compared with a plain table"
	@echo "make bench-copies      node copies, compared with pg_basebackup"
	@echo "make bench-adoption    how long clients wait while a server is adopted"
	@echo "make bench-locks       advisory lock throughput"
	@echo "make bench-contention  serialization failures and row lock waits under contention"
	@echo "make bench-large       pauses and memory use caused by large transactions"
	@echo "make bench-migrations  pauses caused by schema changes and maintenance, and their concurrency"
	@echo "make bench-hot         one contended row: nodedb.submit() compared with client retries"
	@echo "make bench-rebalance   the latency of writers while a new node fills"
	@echo "make bench-remote      requests, round trips and CPU time of statements on remote shards"
	@echo "make bench-several     multi-group transactions, compared with one group and two-phase commit"
	@echo "make bench-sick        what clients notice of a sick node or a broken link; needs root"
	@echo "make bench-core        the core, without a server"

CLANG_FUZZ ?= clang-22
FLAGS_san  := -O1 -fno-omit-frame-pointer -fsanitize=address,undefined -fno-sanitize-recover=undefined
FLAGS_mut  := -O2 -DND_MUTANTS
FLAGS_exp  := -O2 -DND_MUTANTS -DRAFT_MEMBERS_MAX=4 -DRAFT_CONTEXT_MAX=1
FLAGS_cov  := -O0 --coverage -fprofile-update=atomic
FLAGS_fuzz := -O1 -Wno-unknown-warning-option -fno-omit-frame-pointer -fsanitize=fuzzer-no-link,address,undefined -fno-sanitize-recover=undefined
CC_san     := $(CC_obj)
CC_mut     := $(CC_obj)
CC_exp     := $(CC_obj)
CC_cov     := $(CC_obj)
CC_fuzz    := $(CLANG_FUZZ)

define test_library
# Code that many test programs share: the in-memory disk and the failing allocator.
$(B)/$(1)/libtest.a: $(call objects,$(1),$(wildcard test/sim/memvfs*.c test/sim/lock_model*.c) test/unit/nomem_kit.c test/unit/count_kit.c)
	@rm -f $$@
	$$(say)ar qcs $$@ $$^
endef
$(foreach f,san mut exp cov fuzz,$(eval $(call flavour,$(f))))
$(foreach f,obj san mut exp cov fuzz,$(eval $(call test_library,$(f))))

UNIT_BIN      := $(patsubst %.c,$(B)/san/%,$(wildcard test/unit/test_*.c))
TRANSPORT_BIN := $(patsubst %.c,$(B)/san/%,$(wildcard test/transport/test_*.c))
TRACE_BIN     := $(if $(wildcard test/trace/trace.c),$(B)/san/test/trace/trace)
SIM_SRC       := $(filter-out test/sim/memvfs% test/sim/lock_model%,$(wildcard test/sim/*.c))
SIM_BIN       := $(if $(SIM_SRC),$(B)/obj/sim)
MUT_BIN       := $(if $(SIM_SRC),$(B)/mut/sim $(B)/mut/test/trace/trace $(addprefix $(B)/mut/test/unit/,test_store test_store_faults \
	test_store_random test_store_scrub test_raft test_raft_lease test_raft_rounds test_raft_traps test_raft_members test_raft_random test_node test_node_member test_node_groups test_node_snapshot test_certifier test_certifier_order test_certifier_queue test_certifier_advisory \
	test_node_seed test_node_term test_node_replicas test_node_recovery test_node_routes test_node_cluster_snapshots test_node_relay test_flow test_node_grow test_node_several test_node_dispute test_node_witness test_dispute test_dependencies test_seq_world test_locks test_locks_deadlock))
EXPLORE_SRC   := $(wildcard test/explore/*.c)
EXPLORE_BIN   := $(if $(EXPLORE_SRC),$(B)/exp/explore)
FUZZ_BIN      := $(patsubst test/fuzz/%.c,$(B)/fuzz/%,$(wildcard test/fuzz/fuzz_*.c))
REPLAY_BIN    := $(patsubst %.c,$(B)/san/%,$(wildcard test/fuzz/fuzz_*.c))
BENCH_BIN     := $(patsubst test/bench/%.c,$(B)/obj/%,$(wildcard test/bench/bench_*.c))

# test/unit/node_kit.c is shared by test_node.c and all test_node_*.c, and so on
.SECONDEXPANSION:
$(B)/san/test/unit/test_%: $(B)/san/test/unit/test_%.o $$(call objects,san,$$(wildcard test/unit/$$(firstword $$(subst _, ,$$*))_kit.c)) \
	$(B)/san/libtest.a $(B)/san/libnodedb.a
	$(say)$(CC) $(FLAGS_san) -o $@ $^ -lcmocka $(CORE_LIBS)

# the same with planted bugs, for the mutation gate: MUTANT=NAME build/mut/test/unit/test_x
$(B)/mut/test/unit/test_%: $(B)/mut/test/unit/test_%.o $$(call objects,mut,$$(wildcard test/unit/$$(firstword $$(subst _, ,$$*))_kit.c)) \
	$(B)/mut/test/unit/mutant_env.o $(B)/mut/libtest.a $(B)/mut/libnodedb.a
	$(say)$(CC) -o $@ $^ -lcmocka $(CORE_LIBS)

$(B)/mut/test/trace/trace: $(call objects,mut,$(wildcard test/trace/*.c)) $(B)/mut/test/unit/mutant_env.o $(B)/mut/libtest.a $(B)/mut/libnodedb.a
	$(say)$(CC) -o $@ $^ $(CORE_LIBS)

$(B)/san/test/transport/test_%: $(B)/san/test/transport/test_%.o $(call objects,san,$(NET_SRC)) $(B)/san/libtest.a $(B)/san/libnodedb.a \
	| $(B)/san/test/transport/nodedb_grpc.so
	$(say)$(CC) $(FLAGS_san) -o $@ $^ -lcmocka $(NET_LIBS) $(GRPC_LIBS) $(CORE_LIBS)

$(B)/san/test/transport/nodedb_grpc.so: $(call objects,san,$(GRPC_SRC)) $(B)/san/libnodedb.a
	@mkdir -p $(@D)
	$(say)$(CC) $(FLAGS_san) $(SO_FLAGS) -o $@ $^ $(GRPC_LIBS) $(CORE_LIBS)

$(B)/san/test/trace/trace: $(call objects,san,$(wildcard test/trace/*.c)) $(B)/san/libtest.a $(B)/san/libnodedb.a
	$(say)$(CC) $(FLAGS_san) -o $@ $^ $(CORE_LIBS)

$(B)/obj/sim: $(call objects,obj,$(SIM_SRC)) $(B)/obj/libtest.a $(B)/obj/libnodedb.a
	$(say)$(CC) -o $@ $^ $(CORE_LIBS)

# under the sanitizers: build/san/sim --seeds A..B, after changes of the simulator itself
$(B)/san/sim: $(call objects,san,$(SIM_SRC)) $(B)/san/libtest.a $(B)/san/libnodedb.a
	$(say)$(CC) $(FLAGS_san) -o $@ $^ $(CORE_LIBS)

$(B)/mut/sim: $(call objects,mut,$(SIM_SRC)) $(B)/mut/libtest.a $(B)/mut/libnodedb.a
	$(say)$(CC) -o $@ $^ $(CORE_LIBS)

$(B)/exp/explore: $(call objects,exp,$(EXPLORE_SRC) $(wildcard src/core/raft/*.c src/core/base/*.c))
	$(say)$(CC) -o $@ $^ $(CORE_LIBS)

# Sources that a fuzz target needs in addition to libnodedb.a
FUZZ_SRC_cli_text := src/tools/cli/text.c
FUZZ_SRC_logdump_body := src/tools/logdump_body.c

$(B)/fuzz/fuzz_%: $(B)/fuzz/test/fuzz/fuzz_%.o $$(call objects,fuzz,$$(FUZZ_SRC_$$*)) $(B)/fuzz/libtest.a $(B)/fuzz/libnodedb.a
	$(say)$(CC_fuzz) $(FLAGS_fuzz) -fsanitize=fuzzer -o $@ $^ $(CORE_LIBS)

# the same target without libFuzzer: runs the files that it is given
$(B)/san/test/fuzz/fuzz_%: $(B)/san/test/fuzz/fuzz_%.o $(B)/san/test/fuzz/replay.o $$(call objects,san,$$(FUZZ_SRC_$$*)) $(B)/san/libtest.a \
	$(B)/san/libnodedb.a
	$(say)$(CC) $(FLAGS_san) -o $@ $^ $(CORE_LIBS)

$(B)/fuzz/seeds: $(B)/fuzz/test/fuzz/seeds.o $(B)/fuzz/libtest.a $(B)/fuzz/libnodedb.a
	$(say)$(CC_fuzz) $(FLAGS_fuzz) -fsanitize=address,undefined -o $@ $^ $(CORE_LIBS)

# everything that runs without a server and in seconds, with its lines counted
COV_BIN := $(patsubst %.c,$(B)/cov/%,$(wildcard test/unit/test_*.c test/fuzz/fuzz_*.c) test/trace/trace.c) $(B)/cov/sim
$(B)/cov/test/unit/test_%: $(B)/cov/test/unit/test_%.o $$(call objects,cov,$$(wildcard test/unit/$$(firstword $$(subst _, ,$$*))_kit.c)) \
	$(B)/cov/libtest.a $(B)/cov/libnodedb.a
	$(say)$(CC) $(FLAGS_cov) -o $@ $^ -lcmocka $(CORE_LIBS)

$(B)/cov/test/fuzz/fuzz_%: $(B)/cov/test/fuzz/fuzz_%.o $(B)/cov/test/fuzz/replay.o $$(call objects,cov,$$(FUZZ_SRC_$$*)) $(B)/cov/libtest.a \
	$(B)/cov/libnodedb.a
	$(say)$(CC) $(FLAGS_cov) -o $@ $^ $(CORE_LIBS)

$(B)/cov/test/trace/trace: $(call objects,cov,$(wildcard test/trace/*.c)) $(B)/cov/libtest.a $(B)/cov/libnodedb.a
	$(say)$(CC) $(FLAGS_cov) -o $@ $^ $(CORE_LIBS)

$(B)/cov/sim: $(call objects,cov,$(SIM_SRC)) $(B)/cov/libtest.a $(B)/cov/libnodedb.a
	$(say)$(CC) $(FLAGS_cov) -o $@ $^ $(CORE_LIBS)

$(B)/obj/bench_%: $(B)/obj/test/bench/bench_%.o $(B)/obj/libtest.a $(B)/obj/libnodedb.a
	$(say)$(CC) -o $@ $^ $(CORE_LIBS)

# Errors are ignored here, so that a program that does not build fails only its own test.
test-build:
	-@$(MAKE) --no-print-directory -k -j$(JOBS) test-programs
.PHONY: test-programs
test-programs: $(UNIT_BIN) $(TRANSPORT_BIN) $(TRACE_BIN) $(EXPLORE_BIN) $(SIM_BIN) $(MUT_BIN) $(REPLAY_BIN)

test test-wide: export WERROR ?= -Werror
test test-wide:
	@test/deps
	@mkdir -p $(B)/test-logs
	@NAME='$(T)' test/run $(if $(filter test,$@),--quick,--wide) $(ONLY)

test-release:
	@test/release $(STEPS)

# The cluster tests on PostgreSQL with assertions, with nodedb under the sanitizers. The first run needs the network and builds the server.
test-assert:
	@test/deps assert
	@test/assert/run $(T)

# PostgreSQL's own tests; needs the network once, for their sources.
test-pg:
	@test/deps
	@$(MAKE) --no-print-directory -j$(JOBS) all
	@$(INSTALL_AS_ROOT)
	@test/pg-suite/run $(PG_SUITE_ARGS)

# Clients of other projects: what they need is not installed for `make test`.
test-clients:
	@test/deps clients
	@$(MAKE) --no-print-directory -j$(JOBS) all
	@$(INSTALL_AS_ROOT)
	@test/clients/run $(CLIENTS)

# Real applications behind a load balancer, compared with one plain server. The first run needs the network.
test-apps:
	@test/deps apps $(APPS)
	@$(MAKE) --no-print-directory -j$(JOBS) all
	@$(INSTALL_AS_ROOT)
	@test/apps/run $(APPS)

# Install on fresh systems, as users do. Needs the network.
test-packages:
	@test/deps packages
	@test/packages/run $(PACKAGES)

test-containers:
	@test/deps containers
	@test/containers/run

# Everything in `make test` and `make test-wide`, with the long tests and the long forms of the others, on every version.
test-long:
	@test/deps long
	@NODEDB_LONG=1 $(MAKE) --no-print-directory test
	@$(MAKE) --no-print-directory sim-scale
	@$(MAKE) --no-print-directory test-assert T=--short
	@NODEDB_LONG=1 $(MAKE) --no-print-directory test-majors
	@NODEDB_LONG=1 $(MAKE) --no-print-directory test PG=18 ONLY=suites

# Debian 12 has no pgvector, so its test runs on these versions, for which conda-forge has it.
MAJORS ?= 16 17 18
test-majors:
	@failed=; for major in $(MAJORS); do \
		echo "PostgreSQL $$major"; \
		PG=$$major test/deps pgvector && $(MAKE) --no-print-directory test PG=$$major ONLY='$(or $(ONLY),pg isolation cluster)' || \
			failed="$$failed $$major"; \
	done; \
	[ -z "$$failed" ] || { echo "The tests failed on PostgreSQL$$failed." >&2; exit 1; }

workload:
	@test/deps
	@$(MAKE) --no-print-directory -j$(JOBS) all
	@$(INSTALL_AS_ROOT) PLANTED_BUGS=1
	@test/workload/run --seconds $(or $(SECONDS),60) $(if $(SEED),--seed $(SEED)) $(if $(GROUPS),--groups $(GROUPS))

history:
	@test/deps
	@$(MAKE) --no-print-directory -j$(JOBS) all
	@$(INSTALL_AS_ROOT) PLANTED_BUGS=1
	@test/history/run --seconds $(or $(SECONDS),60) $(if $(SEED),--seed $(SEED))

SEED        ?=
SEEDS       ?=
SIM_SECONDS ?= 60
# Without SEED or SEEDS, each run uses new seeds.
sim: $(SIM_BIN)
	$(SIM_BIN) $(if $(SEED),--seed $(SEED) --trace,--jobs $(JOBS) $(if $(SEEDS),--seeds $(SEEDS),--seconds $(SIM_SECONDS) --from $(shell date +%s)0000))

sim-scale: $(SIM_BIN)
	$(SIM_BIN) --seed 3000000

SIM_NODES ?= 3 6 9 12 18 24 36 50
sim-capacity: $(SIM_BIN)
	@for nodes in $(SIM_NODES); do $(SIM_BIN) --seed $$((3000100 + nodes)) || exit; done

mutants:
	@test/deps
	@$(MAKE) --no-print-directory -s -j$(JOBS) $(MUT_BIN)
	test/sim/mutants.sh

BOUND           ?= every
EXPLORE_SECONDS ?= 120
EXPLORE_MEMORY  ?= 2048
explore: $(EXPLORE_BIN)
	$(EXPLORE_BIN) --seconds $(EXPLORE_SECONDS) --memory $(EXPLORE_MEMORY) '$(BOUND)'

explore-mutants: $(EXPLORE_BIN)
	test/explore/mutants.sh

spin:
	@test/deps spin
	test/spin/run.sh

bench:
	@test/deps bench
	@test/bench/run.py $(BENCH_ARGS)

bench-all:
	@test/deps bench
	@test/bench/run.py --all $(BENCH_ARGS)

bench-galera:
	@test/deps bench
	@test/bench/run.py --without plain orm tpcc sysbench pgbench-1 pgbench-16 reads $(BENCH_ARGS)

bench-report:
	@test/deps bench
	@test/bench/report.py $(BENCH_ARGS)

bench-account:
	@test/bench/account.py $(BENCH_ARGS)

bench-arrays:
	@test/bench/arrays.py $(BENCH_ARGS)

bench-adoption:
	@test/bench/adoption.py $(BENCH_ARGS)

bench-copies:
	@test/bench/copies.py $(BENCH_ARGS)

bench-locks:
	@test/bench/advisory.py $(BENCH_ARGS)

bench-contention:
	@test/bench/contention.py $(BENCH_ARGS)
	@test/bench/row_locks.py

bench-large:
	@test/bench/large.py $(BENCH_ARGS)

bench-migrations:
	@test/bench/migrations.py $(BENCH_ARGS)

bench-hot:
	@test/bench/hotrow.py $(BENCH_ARGS)

bench-rebalance:
	@test/bench/rebalance.py $(BENCH_ARGS)

bench-remote:
	@test/bench/remote.py $(BENCH_ARGS)

bench-scale:
	@test/deps bench
	@test/bench/capacity.py $(CAPACITY_ARGS)
	@test/bench/run.py --without galera --append pgbench-1 pgbench-16 strong-reads tpcc
	@test/bench/scale.py $(BENCH_ARGS)

bench-several:
	@test/bench/several.py $(BENCH_ARGS)

bench-sick:
	@test/deps sick
	@test/bench/sick_nodes.py $(BENCH_ARGS)

bench-core: $(BENCH_BIN)
	@for p in $(BENCH_BIN); do $$p || exit 1; done

FUZZ_SECONDS ?= 30
fuzz:
	@test/deps
	@$(MAKE) --no-print-directory -s -j$(JOBS) $(FUZZ_BIN) $(B)/fuzz/seeds
	@test/fuzz/run $(FUZZ_SECONDS) $(FUZZ_BIN)

fuzz-merge:
	@test/deps
	@$(MAKE) --no-print-directory -s -j$(JOBS) $(FUZZ_BIN)
	@test/fuzz/run merge $(FUZZ_BIN)

coverage:
	@test/deps coverage
	@$(MAKE) --no-print-directory -j$(JOBS) coverage-programs
	@test/coverage
.PHONY: coverage-programs
coverage-programs: $(COV_BIN)

# Only files added after the first release are formatted. As in test/lint/lint, a renamed file stays old.
FILES ?= $(filter-out $(shell git diff --name-only -M --diff-filter=R e3d79c4 d54317d8), \
	$(shell git diff --name-only -M --diff-filter=A e3d79c4 -- 'src/*.[ch]' 'test/*.[ch]'))
format:
	@command -v clang-format-14 >/dev/null || test/deps
	$(if $(strip $(FILES)),clang-format-14 -i $(FILES),@echo "no new file; name files by FILES=")

lint:
	@test/deps
	@$(MAKE) --no-print-directory -j$(JOBS) all
	@test/lint/lint
