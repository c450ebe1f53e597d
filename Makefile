# These do everything on a fresh Debian machine with Go:
#   make demo    a cluster of three nodes on an etcd, to play with
#   make test    installs what is missing and runs what matters most, in minutes
#   make test-all  the same with every test, on every version of every server
# "make help" lists the others.

SHELL := /bin/bash
.DEFAULT_GOAL := help

# The version that the programs report: the tag, the commit since it, and whether the tree was changed.
VERSION ?= $(shell git describe --tags --match 'v*' --dirty 2>/dev/null || \
	{ h=$$(git describe --always --dirty 2>/dev/null) && echo "0.1.0-dev+$$h"; } || echo 0.1.0-dev)
LDFLAGS := -s -w -X main.version=$(patsubst v%,%,$(VERSION))
# Without gRPC's pages for browsers the linker can tell what is never called: the daemon is a quarter smaller.
GOBUILD := CGO_ENABLED=0 go build -tags grpcnotrace -trimpath -ldflags '$(LDFLAGS)'

# full: as many seeds as the promise names, minutes; short: what continuous integration can afford.
PROVE ?= full
PROVE_CMD ?= .ci/gotest -timeout 90m ./internal/agent ./internal/lease ./internal/fencerules ./internal/syncrep ./ha/policy ./internal/sim/...
# On real servers, after the simulation. Its short form is part of "make test-all".
PROVE_REAL ?= CI=true .ci/gotest -p 1 -timeout 90m ./test/e2e/onewriter ./test/e2e/durable ./test/e2e/settings

# More arguments for the measuring programs, such as BENCH='-run switchover -n 20': see docs/performance.md.
BENCH ?=
SCALE ?=

.PHONY: help
help: ## list the targets
	@sed -n 's/^\([a-z-]*\):.*## /  make \1\t/p' $(MAKEFILE_LIST) | expand -t 18

.PHONY: demo
demo: ## a cluster of three nodes, live; without a terminal a tour that checks itself
	@.ci/deps demo
	@$(GOBUILD) -o bin/ ./cmd/pgregent ./cmd/pgregent-guard ./test/demo
	@eval "$$(.ci/env)"; bin/demo -bin bin

.PHONY: test
test: ## install what is missing and run what matters most of every part, in minutes
	@.ci/deps test
	@.ci/test quick

# all: everything; rest: what continuous integration runs after "make test"; see .ci/test.
ALL ?= all

.PHONY: test-all
test-all: ## install what is missing and run every test, on every version of every server
	@.ci/deps all
	@.ci/test $(ALL)

.PHONY: build
build: ## bin/pgregent and bin/pgregent-guard
	$(GOBUILD) -o bin/ ./cmd/pgregent ./cmd/pgregent-guard

.PHONY: man
man: ## man pages in bin/man; "pgregent completion bash" writes what the shells complete by
	@CGO_ENABLED=0 go run -tags man,grpcnotrace -trimpath -ldflags '$(LDFLAGS)' ./cmd/pgregent man bin/man

.PHONY: packages
packages: ## deb, rpm and what they are made of in bin/packages: make packages VERSION=v0.2.0
	@.ci/packages '$(VERSION)'

.PHONY: prove
prove: ## the simulation, then one writer, durable commits and changing settings on real servers, at length (PROVE=full or short)
	export PROVE='$(PROVE)' GOTESTSUM_FORMAT=standard-verbose; $(PROVE_CMD)
ifeq ($(PROVE),full)
	@.ci/deps all
	@eval "$$(.ci/env)"; export PROVE='$(PROVE)' GOTESTSUM_FORMAT=standard-verbose PGREGENT_REQUIRE=1; $(PROVE_REAL)
endif

ifneq ($(wildcard test/bench/*.go),)
.PHONY: bench
bench: build ## measure against the bare PostgreSQL commands of the same machine
	@.ci/deps all
	@go build -o bin/pgregent-bench ./test/bench
	@eval "$$(.ci/env)"; bin/pgregent-bench -bin bin $(BENCH)

.PHONY: scale
scale: ## how many clusters one etcd carries
	@.ci/deps all
	@eval "$$(.ci/env)"; go run ./test/scale $(SCALE)
endif

.PHONY: lint
lint: ## golangci-lint, API compatibility, tidy go.mod files
	.ci/tool golangci-lint run $$(go list -m -f '{{.Dir}}/...')
	.ci/api
	.ci/tidy -check

.PHONY: tidy
tidy: ## go mod tidy for every module of the workspace
	.ci/tidy

.PHONY: acceptance
acceptance: build ## Patroni's own acceptance suite against our daemon: PATRONI=CHECKOUT, FEATURES='features/recovery.feature'
	@.ci/deps all
	@.ci/acceptance '$(PATRONI)' $(FEATURES)

.PHONY: release
release: ## tag every module: make release VERSION=v0.2.0; tried from outside first, and nothing is pushed
	@.ci/release '$(VERSION)'

.PHONY: deps
deps: ## install what all tests need, and nothing else
	@.ci/deps all

.PHONY: clean
clean: ## remove bin/; the cache outside the tree stays
	rm -rf bin
