# Makefile: builds and installs nodedb. `make help` lists the targets. The rules for tests and
# benchmarks are in test/tests.mk.
#
# What is built:
#   build/obj/libnodedb.a    the core: src/core, src/store, src/node and the transport's logic
#   nodedb.so                src/pg except raft_worker, http and check; it is preloaded
#   nodedb_worker.so         src/pg/raft_worker, the network code and all of libnodedb.a; only the
#                            Raft worker and processes with channels load it
#   nodedb_grpc.so           src/transport/grpc*.c, with gRPC; nodedb_worker.so loads it on demand
#   nodedb_http.so           src/pg/operate/http, with libmicrohttpd; only the HTTP worker loads it
#   nodedb_check.so          src/pg/operate/check, with OpenSSL; only "nodedb check" loads it
#   nodedb                   the command-line tool; needs only libpq
#   nodedb_logdump           prints the Raft log of a node
#
# Invariants:
# 1. Only src/pg is compiled with PostgreSQL's include path.
# 2. The libraries hide the symbols of libnodedb.a and bind their own symbols first, so that
#    none uses another's copy.
# 3. All output is in build/. Objects for a PostgreSQL version other than 15 are in a subdirectory
#    such as build/18.

.DEFAULT_GOAL := all

major_of = $(shell $(1) --version 2>/dev/null | sed -E 's/[^0-9]*([0-9]+).*/\1/')

# PG_CONFIG selects an installation and PG a major version. The default is pg_config on the PATH.
ifeq ($(PG),)
PG_CONFIG  ?= pg_config
else
PG_PLACES  := $(foreach folder,/usr/lib /opt,$(folder)/postgresql/$(PG)/bin/pg_config)
PG_ON_PATH  = $(if $(filter $(PG),$(call major_of,pg_config)),pg_config)
PG_CONFIG  ?= $(firstword $(or $(wildcard $(PG_PLACES)),$(PG_ON_PATH),$(PG_PLACES)))
endif
PG_MAJOR   := $(or $(call major_of,$(PG_CONFIG)),$(PG),15)
# Debian's client packages have pg_config and PGXS, but not the server's headers.
PG_HEADER  := $(wildcard $(shell $(PG_CONFIG) --includedir-server 2>/dev/null)/postgres.h)
PGXS       := $(if $(PG_HEADER),$(shell $(PG_CONFIG) --pgxs))
# PGXS replaces CC with the compiler that built the server, which may not be installed.
CHOSEN_CC  := $(if $(filter default undefined,$(origin CC)),$(if $(shell command -v gcc-16),gcc-16,gcc),$(CC))
JOBS       ?= $(shell nproc)
SUDO       := $(if $(filter 0,$(shell id -u)),,sudo)
B          := build
# SANITIZE=1 builds the libraries with the sanitizers, for the server of `make test-assert`.
# A process continues after a report, so that one fault does not hide the next; the test fails because of the server log.
SANITIZERS := -O1 -fno-omit-frame-pointer -fsanitize=address,undefined -fsanitize-recover=all
SO_SAN     := $(if $(SANITIZE),$(SANITIZERS))
P          := $(B)$(if $(filter-out 15,$(PG_MAJOR)),/$(PG_MAJOR))

EXTENSION  = nodedb
EXTVERSION := $(shell sed -n "s/^default_version = '\(.*\)'/\1/p" nodedb.control)
DATA       = $(wildcard sql/nodedb--*.sql)
DATA_built = $(B)/nodedb--$(EXTVERSION).sql

# `make installcheck` runs sql/NAME.sql on a running server that has loaded nodedb, and compares the
# output with expected/NAME.out. It uses the existing database, because only that one is replicated.
REGRESS      = member tables transactions consistency locks arrays sharding large_objects \
	administration monitoring privileges schema_changes
REGRESS_OPTS = --outputdir=$(P)/installcheck --use-existing

# PGXS defines a target "check" that only prints an error, so it is left out for `make check`.
ifneq ($(filter check,$(MAKECMDGOALS)),)
check:
	@test/deps
	@mkdir -p $(B)/test-logs
	@test/run unit corpus trace
else ifneq ($(wildcard $(PGXS)),)
include $(PGXS)
CONTRIB_TESTDB = nodedb
installcheck: | $(P)/installcheck
$(P)/installcheck:
	@mkdir -p $@
endif
export CC := $(CHOSEN_CC)

# ---- sources ----

NET_SRC    := $(wildcard $(addprefix src/transport/,tcp*.c tls*.c))
GRPC_SRC   := $(wildcard src/transport/grpc*.c)
CORE_SRC   := $(filter-out $(NET_SRC) $(GRPC_SRC),$(wildcard src/core/*/*.c src/store/*.c src/node/*.c src/node/*/*.c src/transport/*.c))
WORKER_SRC := $(wildcard src/pg/raft_worker/*.c)
HTTP_SRC   := $(wildcard src/pg/operate/http/*.c)
CHECK_SRC  := $(wildcard src/pg/operate/check/*.c)
PG_SRC     := $(filter-out $(WORKER_SRC) $(HTTP_SRC) $(CHECK_SRC),$(wildcard src/pg/*.c src/pg/*/*.c src/pg/*/*/*.c))
PROTO      := $(wildcard src/core/wire/*.proto src/transport/*.proto)
PB         := $(patsubst %.proto,$(B)/gen/%.pb-c,$(notdir $(PROTO)))
PB_C       := $(addsuffix .c,$(PB))
PB_H       := $(addsuffix .h,$(PB))

# ---- flags ----

STD        := -std=c23 -D_GNU_SOURCE -pthread -fPIC -g -Wall -Wextra -Wno-format-truncation $(WERROR) -Isrc -I$(B)/gen -MMD -MP
# Without this flag, GCC leaves padding and the rest of a union undefined after `= {0}`.
ZERO_INIT  := -fzero-init-padding-bits=all
FLAGS_obj  := $(or $(SO_SAN),-O2)
CC_obj     := $(CC) $(ZERO_INIT)
CORE_LIBS  := -lprotobuf-c -lxxhash -pthread
NET_LIBS   := -lssl -lcrypto -ldl
GRPC_LIBS  := -lgrpc -lgpr
# PostgreSQL's own headers do not pass -Wextra without these three.
PG_FLAGS   := $(CPPFLAGS) $(CFLAGS) -std=gnu23 $(ZERO_INIT) -fPIC -Wextra -Wno-unused-parameter -Wno-sign-compare -Wno-missing-field-initializers \
	-Wno-declaration-after-statement -Wno-shadow=compatible-local $(WERROR) -Isrc -Isrc/pg -I$(B)/gen -MMD -MP $(if $(SANITIZE),-g $(SO_SAN))
SO_FLAGS   := $(SO_SAN) -shared -Wl,-Bsymbolic -Wl,--exclude-libs,libnodedb.a -Wl,--as-needed -Wl,-z,relro -Wl,-z,now

# ---- rules ----

# Each build command prints only its target. V=1 prints the commands.
say = $(if $(V),,@echo "  $@";)

# $(call objects,FLAVOUR,SOURCES): sources below the repository or already in build/gen
objects = $(patsubst %.c,$(B)/$(1)/%.o,$(patsubst $(B)/%,%,$(2)))

define flavour
$(B)/$(1)/%.o: %.c | $(PB_H)
	@mkdir -p $$(@D)
	$$(say)$$(CC_$(1)) $(STD) $$(FLAGS_$(1)) -c -o $$@ $$<

$(B)/$(1)/gen/%.o: $(B)/gen/%.c
	@mkdir -p $$(@D)
	$$(say)$$(CC_$(1)) $(STD) $$(FLAGS_$(1)) -c -o $$@ $$<

# Use q, not r, because two directories may have files with the same name.
$(B)/$(1)/libnodedb.a: $(call objects,$(1),$(CORE_SRC) $(PB_C))
	@rm -f $$@
	$$(say)ar qcs $$@ $$^
endef
$(eval $(call flavour,obj))

.PHONY: need-gcc
$(PB_H): | need-gcc
need-gcc:
	@[ "$$(echo __GNUC__ | $(CC) -E -P -)" -ge 16 ] 2>/dev/null || \
		{ echo "nodedb needs GCC 16 or later. Run 'make deps', or set CC." >&2; exit 1; }

$(B)/gen/%.pb-c.c $(B)/gen/%.pb-c.h: src/core/wire/%.proto
	@mkdir -p $(B)/gen
	$(say)protoc-c --proto_path=$(<D) --c_out=$(B)/gen $<

$(B)/gen/%.pb-c.c $(B)/gen/%.pb-c.h: src/transport/%.proto
	@mkdir -p $(B)/gen
	$(say)protoc-c --proto_path=$(<D) --c_out=$(B)/gen $<

$(P)/pg/%.o: %.c | $(PB_H)
	@mkdir -p $(@D)
	$(say)$(CC) $(PG_FLAGS) -c -o $@ $<

# The tests install a library with PLANTED_BUGS=1, which differs from a release only in this object.
$(P)/pg/src/pg/guc.o: PG_FLAGS += $(if $(filter 1,$(PLANTED_BUGS)),-DPLANTED_BUGS)
$(P)/pg/src/pg/guc.o: $(P)/planted-bugs
.PHONY: always
$(P)/planted-bugs: always
	@mkdir -p $(@D); echo '$(PLANTED_BUGS)' | cmp -s - $@ || echo '$(PLANTED_BUGS)' >$@

$(P)/nodedb.so: $(patsubst %.c,$(P)/pg/%.o,$(PG_SRC)) $(B)/obj/libnodedb.a
	$(say)$(CC) $(SO_FLAGS) -o $@ $^ -lxxhash -lm

$(P)/nodedb_worker.so: $(patsubst %.c,$(P)/pg/%.o,$(WORKER_SRC)) $(call objects,obj,$(NET_SRC)) $(B)/obj/libnodedb.a
	$(say)$(CC) $(SO_FLAGS) -o $@ $(filter %.o,$^) -Wl,--whole-archive $(B)/obj/libnodedb.a -Wl,--no-whole-archive $(NET_LIBS) $(CORE_LIBS)

$(P)/nodedb_grpc.so: $(call objects,obj,$(GRPC_SRC)) $(B)/obj/libnodedb.a
	$(say)$(CC) $(SO_FLAGS) -o $@ $^ $(GRPC_LIBS) $(CORE_LIBS)

$(P)/nodedb_http.so: $(patsubst %.c,$(P)/pg/%.o,$(HTTP_SRC))
	$(say)$(CC) $(SO_FLAGS) -o $@ $^ -lmicrohttpd -pthread

$(P)/nodedb_check.so: $(patsubst %.c,$(P)/pg/%.o,$(CHECK_SRC)) $(call objects,obj,$(wildcard src/transport/tls*.c)) $(B)/obj/libnodedb.a
	$(say)$(CC) $(SO_FLAGS) -o $@ $^ -lssl -lcrypto $(CORE_LIBS)

$(B)/nodedb_logdump: $(call objects,obj,$(wildcard src/tools/logdump*.c)) $(B)/obj/libnodedb.a
	$(say)$(CC) $(SO_SAN) -o $@ $^ $(CORE_LIBS)

# A new installation runs all scripts as one. The released ones end with a statement that the newest
# one replaces, and whose time is quadratic in the number of tables, so it is left out.
$(DATA_built): $(DATA)
	@mkdir -p $(@D)
	$(say)sed '/^UPDATE pg_catalog.pg_class c SET relrewrite/,/;$$/d' \
		sql/nodedb--0.1.sql $$(ls -v sql/nodedb--*--*.sql) >$@

CLI_MANUAL := src/tools/cli/nodedb.1

$(P)/cli/%.o: src/tools/cli/%.c nodedb.control
	@mkdir -p $(@D)
	$(say)$(CC_obj) $(STD) $(FLAGS_obj) -I$(includedir) -DNODEDB_VERSION='"$(EXTVERSION)"' -c -o $@ $<

$(P)/nodedb: $(patsubst src/tools/%.c,$(P)/%.o,$(wildcard src/tools/cli/*.c)) $(B)/obj/libnodedb.a
	$(say)$(CC) $(SO_SAN) -o $@ $^ -L$(libdir) $(if $(filter yes,$(enable_rpath)),$(rpath)) -lpq $(CORE_LIBS)

PROGRAMS_BUILT := $(B)/nodedb_logdump $(P)/nodedb
SHLIBS := $(if $(PG_SRC),$(P)/nodedb.so) $(if $(WORKER_SRC),$(P)/nodedb_worker.so) $(P)/nodedb_grpc.so $(P)/nodedb_http.so $(P)/nodedb_check.so

.PHONY: help deps all core install-shlibs uninstall-shlibs demo demo-scale demo-stop clean-build
.SECONDARY:
.DELETE_ON_ERROR:

help: help-build help-tests
.PHONY: help-build
help-build:
	@echo "make deps              install the missing packages for building and for the demo (apt-get)"
	@echo "make                   build nodedb for PostgreSQL $(PG_MAJOR); CC=... selects a GCC 16 or later"
	@echo "make install           install it; make uninstall removes it"
	@echo "                       PG=18 or PG_CONFIG=... selects another PostgreSQL, for any target"
	@echo "make installcheck      run the SQL tests on a running server with nodedb (PGHOST, PGPORT)"
	@echo "make demo              run pgbench on three local nodes and kill one; make demo-stop ends it"
	@echo "make demo-scale        grow three local nodes to six under load, and watch the data spread"
	@echo "make clean             remove build/"

deps:
	@PG=$(PG_MAJOR) PG_CONFIG='$(PG_CONFIG)' test/deps build

core: $(B)/obj/libnodedb.a
all: core $(SHLIBS) $(PROGRAMS_BUILT)

SCRIPTS := src/tools/nodedb_clone src/tools/nodedb_node

install: install-shlibs
install-shlibs: $(SHLIBS) $(PROGRAMS_BUILT)
	mkdir -p '$(DESTDIR)$(pkglibdir)' '$(DESTDIR)$(bindir)' '$(DESTDIR)$(mandir)/man1'
	install -m 644 $(CLI_MANUAL) '$(DESTDIR)$(mandir)/man1/'
	install -m 755 $(PROGRAMS_BUILT) $(SCRIPTS) '$(DESTDIR)$(bindir)/'
	install -m 755 $(SHLIBS) '$(DESTDIR)$(pkglibdir)/'
uninstall: uninstall-shlibs
uninstall-shlibs:
	rm -f '$(DESTDIR)$(mandir)/man1/$(notdir $(CLI_MANUAL))'
	rm -f $(patsubst %,'$(DESTDIR)$(bindir)/%',$(notdir $(PROGRAMS_BUILT) $(SCRIPTS))) $(patsubst %,'$(DESTDIR)$(pkglibdir)/%',$(notdir $(SHLIBS)))

ifeq ($(wildcard $(PGXS)),)
.PHONY: install uninstall clean
all install: need-postgres
need-postgres:
	@echo "The server headers of PostgreSQL $(PG_MAJOR) are missing. Run 'make deps', or set PG_CONFIG." >&2; exit 1
endif

# The demo and the tests run on PostgreSQL 15 unless PG or PG_CONFIG is set (test/lib/postgres.py).
# sudo drops the environment, so the choice is repeated on its command line.
TEST_PG := $(or $(PG),15)
INSTALL_AS_ROOT = $(SUDO) $(MAKE) --no-print-directory install PG=$(TEST_PG) \
	$(if $(filter-out file,$(origin PG_CONFIG)),PG_CONFIG='$(PG_CONFIG)') >/dev/null

demo demo-scale demo-stop: export PG := $(TEST_PG)
demo demo-scale:
	@$(MAKE) --no-print-directory deps
	@$(MAKE) --no-print-directory -j$(JOBS) all
	@$(INSTALL_AS_ROOT)
	@$(if $(filter demo,$@),test/demo/demo.py run,test/demo/scale.py) $(DEMO_ARGS)

demo-stop:
	@test/demo/demo.py stop

clean: clean-build
clean-build:
	rm -rf $(B)

include test/tests.mk

-include $(shell find $(B) -path $(B)/apps -prune -o -path $(B)/containers -prune -o -type f -name '*.d' -print 2>/dev/null)
