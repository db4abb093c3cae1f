# Every target needs only Go, unless its comment lists other requirements.
GO      ?= go
BIN     := bin/holdfast

# Everything compiles with the flags of the release binary, and therefore shares its build cache. That
# binary has no debug information; a debugger needs GOFLAGS=-gcflags=all=-dwarf=true.
RELEASE_FLAGS := -trimpath -gcflags=all=-dwarf=false
export CGO_ENABLED := 0
export GOWORK := off
export GOFLAGS := $(RELEASE_FLAGS) $(filter-out $(RELEASE_FLAGS),$(GOFLAGS))
export PATH := $(PATH):/usr/sbin:/sbin:$(CURDIR)/bin/conda/bin

# A developer's settings for a real cluster must not reach the commands that tests run.
unexport $(filter-out CONSUL_BIN,$(filter ETCD_% ETCDCTL_% CONSUL_% VAULT_% BAO_%,$(.VARIABLES))) \
	$(addprefix HOLDFAST_,ENDPOINTS CACERT CLIENT_CERT CLIENT_KEY JOIN BACKUP_CODE) KUBERNETES_SERVICE_HOST

# The vet target makes the vet pass of go test redundant. Tests that run whole members mostly wait
# for timers, so more of them run in parallel than a small machine has cores.
GOTEST := $(GO) test -vet=off -parallel 8 -timeout 30m

.PHONY: $(shell sed -n 's/^\([a-z][a-z0-9-]*\):.*/\1/p' Makefile)

##@ Build and run

# Only `make install` needs the licenses, but it may run without Go.
build: ## Build bin/holdfast
	$(GO) build -o $(BIN) ./cmd/holdfast
	-@GOOS= GOARCH= $(GO) -C tools run ./licenses -module .. $(abspath $(BIN)) >$(BIN).licenses

run: build ## Start a secured demo server; stop it with Ctrl-C
	$(BIN) demo

# Requires protoc (apt-get install protobuf-compiler).
generate: ## Generate Go code from the .proto files
	GOBIN=$(CURDIR)/bin $(GO) -C tools install tool
	cd internal/etcd/etcdapi/lockpb && $(GO) run imports.go > $(CURDIR)/bin/imports.pb
	cd internal/etcd/etcdapi/lockpb && PATH=$(CURDIR)/bin:$$PATH protoc -I. --descriptor_set_in=$(CURDIR)/bin/imports.pb \
		--go_out=paths=source_relative:. --go-grpc_out=paths=source_relative:. --grpc-gateway_out=paths=source_relative:. *.proto

docs: ## Rewrite the generated documentation pages
	$(GOTEST) -count=1 -run '^Test(Commands|Configuration)Page$$' ./internal/cli -rewrite
	$(GOTEST) -count=1 -run '^TestFlagsPage$$' ./internal/etcd/etcdflags -rewrite
	$(GOTEST) -count=1 -run '^TestSchema' ./internal/cli/applycmd -rewrite
	$(GOTEST) -count=1 -run '^TestPage$$' ./internal/consul/consulconf ./internal/clients/doctor ./internal/base/layout ./internal/api/problem ./internal/store/caspace ./internal/server/failover -rewrite
	cd test && $(GOTEST) -count=1 -run 'Page$$' ./httpapi -rewrite
	cd test && $(GOTEST) -count=1 -run '^TestCopies' ./chart -rewrite

record-api: build ## Rewrite the recorded responses of the HTTP API, and its reference
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) $(GOTEST) -count=1 -run Response ./httpapi -rewrite
	cd test && $(GOTEST) -count=1 -skip Response ./httpapi -rewrite

clean: ## Remove bin and dist
	rm -rf bin dist

help: ## List the targets
	@awk -F ':.*## ' '/^##@ / { printf "%s%s:\n", groups++ ? "\n" : "", substr($$0, 5) } \
		/^[a-z0-9-]+:.*## / { printf "  %-18s %s\n", $$1, $$2 }' Makefile
	@printf '\nThe comments in the Makefile describe the settings.\n'

##@ Checks

# The results in test/ depend on the binary, which Go's test cache does not track, so they need
# -count=1.
test: build ## Run the package tests and a short test of each mode
	$(GOTEST) -p 4 -short ./...
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) $(GOTEST) -count=1 ./smoke

# docs/development/verify.md describes the next three targets. ONLY is a regular expression for the
# names of checks, and LIST=1 lists the checks with the programs that they lack.
VERIFY = $(GO) -C test build -o ../bin/verify ./verify && \
	exec bin/verify -lane='$(LANE)' -only='$(value ONLY)' -list='$(LIST)'
BUILD_UNLESS_LISTING := $(if $(filter 1,$(LIST)),,build)

test-suites: $(BUILD_UNLESS_LISTING) ## Run the short suites of CI
	@$(VERIFY) suites

verify: $(BUILD_UNLESS_LISTING) ## Run the gate (two hours), or one LANE
	@$(VERIFY) gate

search: $(BUILD_UNLESS_LISTING) ## Try new seeds and full sizes for HOURS (default 1)
	@$(VERIFY) -hours='$(HOURS)' -seed='$(SEED)' search

# Every run saves its report in bin/reports, and a complete run also rewrites the figures in
# docs/reference/benchmarks.md. Some workloads require Consul 1.7.3 or kube-apiserver on the PATH, or
# their absolute paths in CONSUL_BIN and KUBE_APISERVER.
#
# ROUNDS=N sets the number of rounds. ROWS=put-16k,idle selects workloads, and a name may contain *.
# BASELINE=PATH compares with another holdfast binary, SERVERS=etcd-mtls,consul,baseline,holdfast
# selects the servers, and PROFILE=DIR saves CPU profiles of the overload workloads.
#
# Two further runs have their own sections of the page. CONFINE=1 runs the overload workloads with one
# CPU and 512 MiB for each member. LONG=1 takes about an hour: it fills a store with KEYS keys (default
# 10000000), and runs the Kubernetes mix for 2.2 times COMPACT_INTERVAL (default 5m).
bench: build ## Benchmark Holdfast against etcd and Consul (about 35 minutes)
	cd test/bench && $(GO) run . -binary $(abspath $(BIN)) $(if $(ROUNDS),-rounds $(ROUNDS)) \
		$(if $(ROWS),-rows '$(ROWS)') $(if $(BASELINE),-baseline $(abspath $(BASELINE))) \
		$(if $(SERVERS),-servers $(SERVERS)) $(if $(CONFINE),-confine) $(if $(PROFILE),-profile $(abspath $(PROFILE))) \
		$(if $(LONG),-long) $(if $(KEYS),-keys $(KEYS)) $(if $(COMPACT_INTERVAL),-compact-interval $(COMPACT_INTERVAL))

vet: ## Run vet in every module
	.ci/each-module $(GO) vet

lint: vet ## Run vet, gofmt and staticcheck in every module
	@! gofmt -l .ci cmd internal test tools | grep -v /node_modules/ | sed "s/^/not gofmt'ed: /" | grep .
	GOBIN=$(CURDIR)/bin $(GO) -C tools install honnef.co/go/tools/cmd/staticcheck
	GOGC=400 GOMEMLIMIT=4GiB .ci/each-module $(CURDIR)/bin/staticcheck

vulncheck: build ## Check the binary against Go's vulnerability database
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 -mode binary $(BIN)

##@ Console

# These targets require Node.js 26 and npm. The tests and the screenshots also require Chromium in
# PATH (apt-get install chromium-headless-shell).
test/console/node_modules: test/console/package-lock.json
	cd test/console && npm ci --ignore-scripts --no-audit --no-fund

lint-console: test/console/node_modules ## Type-check and lint the JavaScript
	test/console/node_modules/.bin/tsc -p test/console
	test/console/node_modules/.bin/eslint --max-warnings 0 -c test/console/eslint.config.js internal/console test/console

# ONLY=keys runs test/console/keys.test.js.
test-console: build test/console/node_modules ## Test the console in headless Chromium
	cd test/console && HOLDFAST_BIN=$(abspath $(BIN)) node --test --test-concurrency=4 --test-reporter=spec $(or $(ONLY),*).test.js

# SCENE is demo (the default), empty, down or large. The demo scene also rewrites the README's
# images. The large scene stores a million keys and 100,000 certificates, and also compares the
# CPU time of pages with that on a small member.
screenshots: build test/console/node_modules ## Save every page of the console in bin/screenshots
	cd test/console && HOLDFAST_BIN=$(abspath $(BIN)) node screenshots.js $(or $(SCENE),demo) $(ONLY)

##@ Packaging

# Installs the binary, licenses, manual, man pages, completions and systemd units. Go is not required after
# `make build`, because root's PATH may not contain it.
install: $(if $(shell command -v $(GO)),build) ## Install under DESTDIR and PREFIX (default /usr/local)
	PREFIX=$(or $(PREFIX),/usr/local) DESTDIR=$(DESTDIR) tools/package/install $(BIN) $(BIN).licenses

# ARCH selects from amd64,arm64,darwin-arm64 (default: all). SIGNING_KEY=FILE signs the checksums.
package: ## Build deb, rpm, tar.gz, OCI and Helm packages in dist/
	cd tools/package && $(GO) run . build $(if $(filter command line,$(origin ARCH)),-arch $(ARCH)) $(if $(SIGNING_KEY),-key $(abspath $(SIGNING_KEY)))

# Requires the report of `make verify` for this commit, and attaches it. SIGNING_KEY=FILE names the
# signing key. SKIP_TESTS=1 releases without the report and the tests.
release: ## Check, test, package, sign and locally tag VERSION=x.y.z
	cd tools/package && $(GO) run . release $(if $(SIGNING_KEY),-key $(abspath $(SIGNING_KEY))) $(if $(SKIP_TESTS),-skip-tests) "$(VERSION)"
